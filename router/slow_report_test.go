package router

import (
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router/internal/incident"
)

// slowConsumerEvents returns the addresses of the SlowConsumer events, with the number of events for each.
func slowConsumerEvents(r *Router) map[string]uint64 {
	counts := map[string]uint64{}
	events, _ := r.Events()
	for _, e := range events {
		if e.What == incident.SlowConsumer {
			counts[e.Address] += e.Count
		}
	}
	return counts
}

// Each delivery that the router releases on behalf of a blocked consumer is counted, and one event names the address.
func TestReleasesForASlowConsumerAreReported(t *testing.T) {
	g := newRig(t, nil)
	slow := g.peer(nil)
	slow.receiver("q", 1000)
	slow.w.fullAfter(0)
	publisher := g.peer(nil).sender("q")
	var all []*sent
	for publisher.l.Credit() > 0 {
		all = append(all, publisher.send(large))
	}
	g.run()
	if n := g.r.Stats().SlowConsumerSettlements; n != 0 || len(slowConsumerEvents(g.r)) != 0 {
		t.Fatalf("%d settlements and events %v before the consumer counts as slow", n, slowConsumerEvents(g.r))
	}
	slow.later(2 * abandonAfter)
	var released uint64
	for _, d := range all {
		if len(d.dispositions) > 0 {
			released++
		}
	}
	if n := g.r.Stats().SlowConsumerSettlements; released == 0 || n != released {
		t.Errorf("%d settlements were counted, and %d deliveries released", n, released)
	}
	if events := slowConsumerEvents(g.r); events["q"] != 1 {
		t.Errorf("the events are %v, want one for q", events)
	}
}

// So is each copy of a multicast that is settled without the outcome of an unresponsive consumer.
func TestBypassedCopiesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil, sharedAddresses...)
		g.peer(nil).receiver("all", 10000)
		good := g.peer(nil).receiver("all", 10000)
		all := publish(g.peer(nil).sender("all"), good, 1000, 1500*time.Millisecond, "all")
		var settled uint64
		for _, d := range all {
			if len(d.dispositions) > 0 {
				settled++
			}
		}
		if n := g.r.Stats().SlowConsumerSettlements; settled == 0 || n != settled {
			t.Errorf("%d settlements were counted, and %d deliveries settled", n, settled)
		}
		if events := slowConsumerEvents(g.r); events["all"] != 1 {
			t.Errorf("the events are %v, want one for all", events)
		}
	})
}

// The only consumer of an address loses no large presettled message in a short pause. A drop after a longer one is reported (RT F93).
func TestPresettledMessagesDuringAPause(t *testing.T) {
	testsize.Heavy(t)
	const sent = 20
	for _, pause := range []time.Duration{3 * time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, nil)
			slow := g.peer(nil)
			r := slow.receiver("q", 1000)
			slow.w.fullAfter(0)
			for range sent {
				g.peer(nil).sender("q").transfer(&amqp.OutDelivery{Settled: true}, bigMessage(1<<20))
				g.run()
			}
			slow.later(unwritableAfter)
			slow.later(int64(pause))
			slow.w.unblock()
			slow.awaitWriter()
			g.run()
			dropped, events := int(r.info().DroppedPresettled), slowConsumerEvents(g.r)["q"]
			if isLong := int64(pause) > abandonAfter; len(r.got)+dropped != sent || (dropped > 0) != isLong || (events == 1) != isLong {
				t.Errorf("after %v: %d arrived, %d were dropped, with %d events", pause, len(r.got), dropped, events)
			}
		})
	}
}

// The limit of a short pause also applies to multicasts that are streamed during it, and a drop beyond it is reported. The only copy of a
// message outlasts the pause (RT F93).
func TestPresettledStreamsDuringAPause(t *testing.T) {
	testsize.Heavy(t)
	for _, c := range []struct {
		distribution Distribution
		sent         int
		fits         bool
	}{{Multicast, 38, true}, {Multicast, 48, false}, {Balanced, 48, true}} {
		sent, fits := c.sent, c.fits
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, func(o *Options) { o.MessageMemory = 512 << 20 }, AddressConfig{Prefix: "q", Distribution: c.distribution, Priority: -1})
			slow := g.peer(nil)
			r := slow.receiver("q", 1000)
			slow.w.fullAfter(0)
			s := g.peer(nil).sender("q")
			for range sent {
				s.transfer(&amqp.OutDelivery{Settled: true}, bigMessage(1<<20))
				g.run()
				slow.later(unwritableAfter)
			}
			if dropped, events := r.info().DroppedPresettled, slowConsumerEvents(g.r)["q"]; (dropped == 0) != fits || (events == 0) != fits {
				t.Errorf("%d of %d were dropped, with %d events", dropped, sent, events)
			}
			slow.w.unblock()
			slow.awaitWriter()
		})
	}
}
