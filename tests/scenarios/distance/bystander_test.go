package distance

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F90 and F93.

// expectPrompt sends a small message on each link, and fails if an outcome is late.
func (n *sites) expectPrompt(links ...*Sender) {
	n.Helper()
	began := time.Now()
	var sent []*Delivery
	for _, l := range links {
		sent = append(sent, l.Send(Text("m")))
	}
	for _, d := range sent {
		d.Outcome()
	}
	if took := time.Since(began); took > 300*time.Millisecond {
		n.Errorf("a quiet client has waited for %v", took)
	}
}

func TestBulkClientDoesNotBlockASharedLink(t *testing.T) {
	t.Parallel()
	for bulk, size := range map[string]int{"q1": 60_000, "routed.1": 60_000, "streamed": 300_000} {
		forLayouts(t, bulk, narrow, func(n *sites) {
			for _, address := range []string{"status", "quiet", bulk} {
				n.sink(n.centre, address)
			}
			a, b := n.site.Connect(n.Simulation), n.site.Connect(n.Simulation)
			data, status, quiet := a.Sender(Named, bulk), a.Sender(Anonymous, "status"), b.Sender(Anonymous, "quiet")
			time.Sleep(time.Second)
			n.expectPrompt(status, quiet)
			for range 3_000_000 / size {
				data.Send(Text(LargeBody(size)))
			}
			status.Send(Text("done"))
			time.Sleep(100 * time.Millisecond)
			n.expectPrompt(quiet)
		})
	}
}

func TestDroppedMessagesAreNotCharged(t *testing.T) {
	t.Parallel()
	onLayout(t, "burst", "chain", narrow, func(n *sites) {
		in := n.sink(n.centre, "readings")
		n.flood(n.site, n.centre, "bulk", 8000, 4)
		out := n.site.Connect(n.Simulation).Sender(Named, "readings")
		for range 48_500 { // overloads the relay three times
			out.Send(Text(LargeBody(1000)), Presettled)
		}
		for second := range 10 {
			before := received(in)
			out.Send(Text("m"), Presettled)
			time.Sleep(time.Second)
			if received(in) == before {
				n.Fatalf("no message has arrived in second %d", second)
			}
		}
	})
}

func TestManyRoutedClientsBesideBulk(t *testing.T) {
	t.Parallel()
	forLayouts(t, "300", narrow, func(n *sites) {
		var quiet []*Sender
		for range 300 {
			quiet = append(quiet, n.site.Connect(n.Simulation).Sender(Named, "routed.2"))
		}
		n.flood(n.site, n.centre, "routed.1", 60_000, 4)
		time.Sleep(time.Second)
		n.expectPrompt(quiet...)
	})
}

func TestConnectedClientOvertakesOneThatHasLeft(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{{"plain", "interior"}, {"q1", "interior"}, {"q1", "relayed"}} {
		address := c[0]
		onLayout(t, address, c[1], narrow, func(n *sites) {
			n.sink(n.centre, address)
			bulk := n.site.Connect(n.Simulation).Sender(Named, address)
			quiet := n.site.Connect(n.Simulation).Sender(Named, address)
			time.Sleep(2 * time.Second)
			for range 50 {
				bulk.Send(Text(LargeBody(60_000)), Presettled)
			}
			time.Sleep(200 * time.Millisecond)
			bulk.Conn.Cut()
			time.Sleep(200 * time.Millisecond)
			n.expectPrompt(quiet)
		})
	}
}

func TestMulticastBurstReachesAnotherRouter(t *testing.T) {
	t.Parallel()
	for _, layout := range layouts[:2] {
		t.Run(layout, func(t *testing.T) {
			Simulate(t, 100*time.Microsecond, func(t *Simulation) {
				multicast, create := Section("address", Attributes{"prefix": "news", "distribution": "multicast"}), Interior
				if layout == "edge" {
					create = Edge
				}
				n := &sites{Simulation: t, centre: Interior(t, "C", multicast)}
				n.site = create(t, "S", multicast).Join(n.centre)
				narrow.impose(t, simnet.Between("C", "S"))
				Start(n.centre, n.site)
				time.Sleep(10 * time.Second)
				near, far := n.sink(n.centre, "news"), n.sink(n.site, "news")
				time.Sleep(3 * time.Second)
				out := n.centre.Connect(t).Sender(Named, "news")
				for range 1000 {
					out.Send(Text(LargeBody(100)), Presettled)
				}
				near.Receive(1000)
				far.Receive(1000)
			})
		})
	}
}
