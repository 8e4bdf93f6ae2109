package autolinks

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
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

// TestStaleRouteBehindAnExchange has the only consumer of an exchange's next hop leave another router (QUEUE 12.4a).
func TestStaleRouteBehindAnExchange(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[2:3], func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Defaults: standin.Settings{DeliveryLimit: 10}})
		n.far.LinkTo(b, "unused", nil)
		n.far.Sections = append(n.far.Sections,
			Section("autoLink", Attributes{"address": "x", "externalAddress": jobs, "direction": "in", "phase": 0, "connection": "X", "mode": "shared"}),
			Section("exchange", Attributes{"name": "x", "address": "x"}), Section("binding", Attributes{"exchangeName": "x", "bindingKey": "#", "nextHopAddress": "hop"}))
		defer n.Network.Delay(simnet.Between(n.far.ID, "X"), time.Millisecond)()
		n.start()
		l, m := n.near.Connect(n).Receiver("hop"), Number(0)
		m.Properties = &amqp.Properties{Subject: amqp.Some("s")}
		l.Grant(10)
		converge()
		l.Conn.Close()
		b.Put(jobs, m)
		time.Sleep(300 * time.Millisecond)
		if s := b.Stats(jobs); s.Returns == 0 || s.Returns > 3 {
			n.Errorf("the message has returned %d times in 300 ms, want 1 to 3", s.Returns)
		}
	})
}
