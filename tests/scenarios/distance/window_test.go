package distance

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT E46a.

var long = line{400 * time.Millisecond, 20_000}

func TestOneSenderFillsALongLink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address string
		down    bool
		size    int
		share   float64 // of the payload; the rest is the protocol's
	}{
		"to an address":   {"a", false, 1024, 0.85},
		"from an address": {"a", true, 1024, 0.85},
		"short, up":       {"a", false, 200, 0.55},
		"short, down":     {"a", true, 200, 0.55},
		"to a queue":      {"q1", false, 1024, 0.9},
	} {
		forLayouts(t, name, long, func(n *sites) {
			from, to := n.site, n.centre
			if c.down {
				from, to = to, from
			}
			f := n.flood(from, to, c.address, c.size, 4)
			time.Sleep(6 * time.Second)
			if got := rates(2*time.Second, f)[0] / float64(long.bytesPerSecond()); got < c.share {
				n.Errorf("the payload takes %.2f of the link, want %.2f", got, c.share)
			}
		})
	}
}

// QUEUE 3.18. The consumer renews its credit as Qpid JMS does.
func TestConsumerFillsALongLinkAndLeavesTheRest(t *testing.T) {
	t.Parallel()
	forLayouts(t, "prefetch 1000", long, func(n *sites) {
		const stored, prefetch, step, rounds, size = 15_000, 1000, 300, 40, 1024
		out := n.centre.Connect(n.Simulation).Sender(Named, "q1")
		body := func(i int) string { return fmt.Sprintf("%*d", size, i) }
		for i := range stored {
			out.Send(Text(body(i)))
		}
		in := n.site.Connect(n.Simulation).Receiver("q1")
		var half time.Time
		for round := range rounds {
			if round == rounds/2 {
				half = time.Now()
			}
			in.Replenish(prefetch)
			Accept(in.Receive(step)...)
		}
		if got := rounds / 2 * step * size / time.Since(half).Seconds() / float64(long.bytesPerSecond()); got < 0.9 {
			n.Errorf("the payload takes %.2f of the link", got)
		}
		time.Sleep(3 * time.Second)
		ExpectDeliveryCount(n.centre.Connect(n.Simulation).Receiver("q1").Fetch(body(rounds*step+received(in))), 0)
	})
}

// QUEUE 3.18.
func TestDistantSenderGetsNoMoreThanItsQueueTakes(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"maxCount", "flowStopCount"} {
		onLayout(t, limit, "interior", long, func(n *sites) {
			n.centre.Agent(n.Simulation).MustCreate("queue", "small", Attributes{limit: 600})
			n.sink(n.centre, "small")
			if got := sendAll(n.site.Connect(n.Simulation).Sender(Named, "small"), 10_000); got > 600 {
				n.Errorf("the sender has %d credit", got)
			}
		})
	}
}

func TestReplicationOfShortCommitsKeepsUp(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		second := Interior(t, "B", Section("replicationBridge", Attributes{"name": "bridge", "source": "events"}))
		first := Interior(t, "A", Section("replicationSource", Attributes{"name": "events", "bridgeRouter": "B"}),
			Section("queue", Attributes{"name": "q", "generateQueueEvents": 2})).Join(second)
		long.impose(t, simnet.Between("A", "B"))
		Start(first, second)
		second.Agent(t).Await("replicationBridge", "bridge", Attributes{"state": "running"})
		const count = 5000
		out := first.Connect(t).Sender(Named, "q")
		for range count {
			out.Put(Text("m"))
			time.Sleep(500 * time.Microsecond)
		}
		time.Sleep(long.trip)
		if q, _ := second.Process.(*SimProcess).Broker("broker").Queue("q"); q.Count != count {
			t.Errorf("the replica has %d of %d messages", q.Count, count)
		}
	})
}

// sendAll sends short messages as fast as credit allows, and returns the sender's window.
func sendAll(l *Sender, count int) int {
	for range count {
		l.Send(Text("m"))
	}
	l.Put(Text("m"))
	time.Sleep(time.Second)
	return Locked(l.Conn, l.Credit)
}

func TestWhichWindowsStayFixed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		listener    Attributes
		local, slow bool
		grows       bool
	}{
		"default":       {listener: Attributes{}, grows: true},
		"linkCapacity":  {listener: Attributes{"linkCapacity": 250}},
		"same router":   {listener: Attributes{}, local: true},
		"slow consumer": {listener: Attributes{}, slow: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			far := Interior(t, "far")
			near := Interior(t, "near").Join(far)
			port := near.Listen(c.listener)
			Start(far, near)
			t.Network.Delay(simnet.Around("near"), 50*time.Millisecond)
			if c.local {
				far = near
			}
			const count = 3000
			in := far.Connect(t).Receiver("a")
			if c.slow {
				go func() {
					for range count + 1 {
						Accept(in.Fetch("m"))
					}
				}()
			} else {
				in.AcceptAll()
			}
			if got := sendAll(Dial(t, port).Session().Sender(Named, "a"), count); got < 250 || (got > 250) != c.grows {
				t.Errorf("the window is %d", got)
			}
		})
	}
}

func TestEnlargedWindowIsBoundedInBytes(t *testing.T) {
	t.Parallel()
	onLayout(t, "larger messages", "interior", long, func(n *sites) {
		in, out := n.sink(n.centre, "a"), n.site.Connect(n.Simulation).Sender(Named, "a")
		const size = 16_000
		credit := sendAll(out, 40_000)
		in.Conn.Do(func() { in.AutoAccept = false })
		for range credit {
			out.Buffer(Text(LargeBody(size)))
		}
		time.Sleep(2 * time.Second)
		if taken := credit - Locked(out.Conn, out.Credit); credit*size < 100<<20 || taken*size > 65<<20 {
			n.Errorf("the router has taken %d of %d messages", taken, credit)
		}
	})
}
