package distance

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F94a and F94b for many clients that each stream a message at their own pace.

// upload sends a message of size bytes from each of some new clients of the edge router. A client starts every stagger, and sends
// bytesPerSecond as far as its session window allows.
func (n *chain) upload(clients, size, bytesPerSecond int, stagger time.Duration) (uploads []*Delivery) {
	const part = 32_000
	m := Text(LargeBody(size))
	for i := range clients {
		s := n.edge.Connect(n.Simulation).Sender(Named, "files")
		s.Conn.Patience = time.Hour
		s.AwaitCredit()
		d := s.Prepare(m)
		if i > 0 {
			d.Payload = uploads[0].Payload // saves the test's memory
		}
		uploads = append(uploads, d)
	}
	for i, d := range uploads {
		go func() {
			time.Sleep(time.Duration(i) * stagger)
			for d.Offset < len(d.Payload) && n.Context().Err() == nil {
				d.SendUpTo(min(d.Offset+part, len(d.Payload)))
				time.Sleep(part * time.Second / time.Duration(bytesPerSecond))
			}
		}()
	}
	return uploads
}

func awaitUploads(uploads []*Delivery) {
	for _, d := range uploads {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	time.Sleep(time.Second) // the clients' last pause
}

// Together the uploads are faster than the line or the consumer, so the routers hold most of them back for a long time.
func TestUploadsWaitForTheirTurn(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		kbits, clients, size, bytesPerSecond int
		isSinkSlow                           bool
	}{
		"fast clients, slow line":     {10_000, 40, 3_000_000, 1_000_000, false},
		"slow clients, slow consumer": {1_000_000, 60, 1_500_000, 100_000, true},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				n := startChain(t, line{10 * time.Millisecond, c.kbits})
				if sink := n.centre.Connect(t).Receiver("files"); c.isSinkSlow {
					consumeSteadily(t, sink, 1, 1200*time.Millisecond)
				} else {
					sink.AcceptAll()
				}
				time.Sleep(5 * time.Second)
				awaitUploads(n.upload(c.clients, c.size, c.bytesPerSecond, 400*time.Millisecond))
			})
		})
	}
}

// The uploads have all begun before they fill the edge router. Another message is in flight over the uplink meanwhile.
func TestUploadsToAStoppedConsumerEndWithoutTheUplink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		sink, orders := n.centre.Connect(t).Receiver("files"), n.centre.Connect(t).Receiver("orders")
		time.Sleep(5 * time.Second)
		order := n.edge.Connect(t).Sender(Named, "orders").Send(Text("m"))
		unsettled := orders.Fetch("m")
		uploads := n.upload(24, 3_000_000, 500_000, 0)
		time.Sleep(time.Minute)
		if used := memoryUsed(n.edge.Agent(t)); !Matches(used, AtMost(smallMemory)) {
			t.Errorf("the edge router still uses %v bytes", used)
		}
		Accept(unsettled)
		order.ExpectOutcome(amqp.CodeAccepted)
		uploads[0].ExpectOutcome(amqp.CodeReleased)
		sink.Detach()
		n.centre.Connect(t).Receiver("files").AcceptAll()
		time.Sleep(5 * time.Second)
		awaitUploads(n.upload(4, 3_000_000, 500_000, 0))
	})
}

// The first MiB of all uploads together would exceed every level of RT F94b.
func TestSlowUploadsDoNotPauseAnotherSender(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const clients = 16
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("orders").AcceptAll()
		for range clients {
			n.centre.Connect(t).Receiver("files").AcceptAll()
		}
		time.Sleep(3 * time.Second)
		orders := n.edge.Connect(t).Sender(Named, "orders")
		uploads := n.upload(clients, 1_500_000, 40_000, 0)
		var longest time.Duration
		for range 30 {
			time.Sleep(time.Second)
			began := time.Now()
			orders.Put(Text(LargeBody(50_000)))
			longest = max(longest, time.Since(began))
		}
		if longest > time.Second {
			t.Errorf("the other sender has waited for %v", longest)
		}
		awaitUploads(uploads)
	})
}
