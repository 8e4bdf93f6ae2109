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

// TestConsumersReleaseKeepsTheOrder checks that only a router's own release is paused (QUEUE 12.4a).
func TestConsumersReleaseKeepsTheOrder(t *testing.T) {
	t.Parallel()
	forWays(t, "", phasedWays, func(n *network) {
		b := n.startWith(standin.Settings{}, Attributes{"mode": "shared"})
		l := n.receiver()
		l.Grant(10)
		b.Put(jobs, Number(0))
		Release(l.Expect("0")[0])
		time.Sleep(100 * time.Millisecond)
		b.Put(jobs, Number(1))
		l.Expect("0", "1")
	})
}
