package autolinks

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
)

// TestStaleRouteUsesFewAttempts has a broker deliver on the shared link just after the only consumer has gone (QUEUE 12.4a).
func TestStaleRouteUsesFewAttempts(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*network, *Receiver){
		"the consumer disconnects": func(_ *network, l *Receiver) { l.Conn.Close() },
		"its router crashes":       func(n *network, _ *Receiver) { n.near.Process.Kill() },
	} {
		forWays(t, name, []way{ways[2], ways[3], ways[4], ways[6]}, func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Defaults: standin.Settings{DeliveryLimit: 10}})
			n.far.LinkTo(b, jobs, Attributes{"mode": "shared"})
			defer n.Network.Delay(simnet.Between(n.far.ID, "X"), time.Millisecond)()
			n.start()
			l := n.receiver()
			l.Grant(10)
			converge()
			leave(n, l)
			b.Put(jobs, Number(0))
			converge()
			n.expect("the dropped messages", b.Stats(jobs).Dropped, []string{})
			next := n.far.Connect(n).Receiver(jobs)
			next.Grant(1)
			next.Expect("0")
		})
	}
}

// TestReleaseOnTheSharedLink measures when a consumer gets a message again that it has released (QUEUE 12.4a).
func TestReleaseOnTheSharedLink(t *testing.T) {
	t.Parallel()
	for want, w := range map[time.Duration]way{0: ways[0], 250 * time.Millisecond: ways[2]} {
		forWays(t, "", []way{w}, func(n *network) {
			b := n.startWith(standin.Settings{}, Attributes{"mode": "shared"})
			l := n.receiver()
			l.Grant(10)
			b.Put(jobs, Number(0))
			d := l.Expect("0")[0]
			start := time.Now()
			Release(d)
			l.Expect("0")
			n.expect("the time until the redelivery", time.Since(start).Truncate(50*time.Millisecond), want)
		})
	}
}
