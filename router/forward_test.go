package router

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router/internal/slowconsumer"
)

// counts returns the number of deliveries that each end has received.
func counts(ends []*end) (n []int) {
	for _, e := range ends {
		n = append(n, len(e.got))
	}
	return n
}

func (g *rig) receivers(n int, address string, credit uint32) (list []*end) {
	for range n {
		list = append(list, g.peer(nil).receiver(address, credit))
	}
	return list
}

// A balanced address spreads one sender's messages fairly, however they are settled meanwhile (RT F21, F26, F26a).
func TestBalancedFairness(t *testing.T) {
	tests := []struct {
		name         string
		messages     int
		receivers    int
		read         int // messages in one read of the router
		settle       bool
		least, apart int // the minimum for each receiver, and the largest difference between two
	}{
		{"nine over three, one at a time", 9, 3, 1, true, 3, 0},
		{"nine over three, one at a time, none settled", 9, 3, 1, false, 3, 0},
		{"nine over three in one read", 9, 3, 9, true, 3, 0},
		{"nine over three in one read, none settled", 9, 3, 9, false, 3, 0},
		{"four hundred over four in one read", 400, 4, 400, false, 75, 25},
		{"four hundred over four, one at a time", 400, 4, 1, false, 100, 0},
		{"four hundred over four by sixties", 400, 4, 60, true, 88, 25},
		{"a thousand over two in one read", 1000, 2, 1000, false, 484, 32},
		{"one over three", 1, 3, 1, true, 0, 1},
		{"many receivers", 64, 50, 64, false, 1, 1},
		{"many receivers, in runs of equal shares", 163, 50, 163, false, 3, 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil)
			a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 2000 })
			list := g.receivers(tt.receivers, "q", 2000)
			s := a.sender("q")
			for i := 0; i < tt.messages; i += tt.read {
				for range min(tt.read, tt.messages-i) {
					s.send("x")
				}
				g.run()
				if tt.settle {
					for _, r := range list {
						r.sendDisposition(0, len(r.got)-1, amqp.StateAccepted, true)
					}
				}
			}
			n := counts(list)
			if slices.Min(n) < tt.least || slices.Max(n)-slices.Min(n) > tt.apart {
				t.Errorf("spread %v, want at least %d each, and %d apart", n, tt.least, tt.apart)
			}
		})
	}
}

// The consumer with the fewest undelivered and unsettled deliveries wins, with or without credit. Ties go to the first (RT F21,
// F27).
func TestBalancedTakesTheLeastLoaded(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	list := []*end{g.peer(nil).receiver("q", 100), g.peer(nil).receiver("q", 0), g.peer(nil).receiver("q", 100)}
	s := a.sender("q")
	for range 9 {
		s.send("x")
		g.run()
	}
	if n := counts(list); !slices.Equal(n, []int{3, 0, 3}) || list[1].info().Undelivered != 3 {
		t.Fatalf("distribution %v with %d undelivered at the second consumer, want [3 0 3] and 3", n, list[1].info().Undelivered)
	}
	list[2].sendDisposition(0, 1, amqp.StateAccepted, true) // loads are 3, 3, 1
	for range 3 {
		s.send("x")
		g.run()
	}
	// Two make it 3 everywhere, the third goes to the first in the list.
	if loads := []int32{list[0].out().load.Load(), list[1].out().load.Load(), list[2].out().load.Load()}; loads[0]+loads[1]+loads[2] != 10 || loads[2] != 3 && loads[2] != 4 {
		t.Errorf("loads %v", loads)
	}
}

// If every consumer is at its capacity, the least loaded one gets the message, and nothing is released (RT F24).
func TestBalancedWithoutEligible(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 100 })
	small := func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 5 }
	list := []*end{g.peer(small).receiver("q", 0), g.peer(small).receiver("q", 0), g.peer(small).receiver("q", 0)}
	s := a.sender("q")
	all := s.sendN(30)
	g.run()
	all = append(all, s.sendN(6)...)
	g.run()
	wantDispositions(t, all)
	for _, r := range list {
		if n := r.out().load.Load(); n != 12 {
			t.Errorf("load %d, want 12", n)
		}
	}
}

// A consumer at its capacity ranks below any that is not, whatever their loads (RT F21).
func TestEligibleBeforeLessLoaded(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	capacity := func(n uint32) func(*ConnOptions, *amqp.ConnConfig) {
		return func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = n }
	}
	small, large := g.peer(capacity(2)).receiver("q", 0), g.peer(capacity(50)).receiver("q", 0)
	s := a.sender("q")
	for range 20 {
		s.send("x")
		g.run()
	}
	if n, m := small.out().load.Load(), large.out().load.Load(); n != 2 || m != 18 {
		t.Errorf("loads %d and %d, want 2 and 18", n, m)
	}
}

// A run within one read (RT F26a) applies to one address, even if an anonymous link sends to many.
func TestRunsKeepToTheirAddress(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	ends := map[string][]*end{"p": g.receivers(2, "p", 500), "q": g.receivers(2, "q", 500)}
	s := a.sender("")
	for i := range 200 {
		to := []string{"p", "q"}[i%3%2]
		s.transfer(&amqp.OutDelivery{}, addressed(to, to))
	}
	g.run()
	for address, list := range ends {
		for _, r := range list {
			for _, body := range r.bodies() {
				if body != address {
					t.Fatalf("a message to %q went to a consumer of %q", body, address)
				}
			}
		}
	}
}

// A run does not continue into the next read, or beyond the consumer's credit.
func TestRunsEndWithTheRead(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	list := g.receivers(2, "q", 1000)
	s := a.sender("q")
	s.sendN(20) // runs of 2
	g.run()
	in := s.in()
	if in.runLeft != 0 || in.runTo != nil || in.inRead != 0 {
		t.Errorf("after the read, a run of %d to %v and a count of %d remain; want them reset", in.runLeft, in.runTo, in.inRead)
	}
	if n := counts(list); n[0] != 10 || n[1] != 10 {
		t.Errorf("spread %v", n)
	}
}

// Local consumers take turns, one delivery each, regardless of credit (RT F28, F29). An in-process subscriber takes precedence.
func TestClosest(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "close", Distribution: Closest, Priority: -1})
	a := g.peer(nil)
	list := []*end{g.peer(nil).receiver("close", 100), g.peer(nil).receiver("close", 0), g.peer(nil).receiver("close", 100)}
	s := a.sender("close")
	s.sendN(9)
	g.run()
	if n := counts(list); !slices.Equal(n, []int{3, 0, 3}) || list[1].info().Undelivered != 3 {
		t.Errorf("distribution %v with %d undelivered at the second consumer, want [3 0 3] and 3", n, list[1].info().Undelivered)
	}
	var took []*Request
	cancel := g.r.Subscribe("close", false, func(q *Request) { took = append(took, q) })
	x := s.send("inside")
	g.run()
	if len(took) != 1 || bodyOf(took[0].Message) != "inside" || took[0].Connection != a.c.Number() {
		t.Fatalf("the subscriber took %v", took)
	}
	wantDispositions(t, []*sent{x})
	took[0].Settle(stateRejected)
	took[0].Settle(amqp.StateAccepted) // no effect
	g.run()
	wantDispositions(t, []*sent{x}, `rejected app:bad "no good" settled`)
	cancel()
	s.send("outside")
	g.run()
	if len(took) != 1 {
		t.Error("a cancelled subscriber took a message")
	}
	if i := g.addressInfo("M0close"); i.ToContainer.Load() != 1 || i.Ingress.Load() != 11 || i.Egress.Load() != 10 || i.Distribution != Closest {
		t.Errorf("address %+v", i)
	}
}

// A client that sends to an address and receives from it gets its own messages in order (RT F51), on one connection or two.
func TestOwnMessages(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	r := a.receiver("q", 100)
	s := a.sender("q")
	list := s.sendN(50)
	g.run()
	r.sendDisposition(0, 49, amqp.StateAccepted, true)
	wantDispositions(t, list, "accepted settled")
	for i, body := range r.bodies() {
		if body != fmt.Sprint(i) {
			t.Fatalf("message %d is %s", i, body)
		}
	}
}

// A link's deliveries reach a consumer in order, whether they are sent at once, are queued, or need several frames (RT F61).
func TestOrder(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 1000 })
	b := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.SessionFrames = 8 })
	b.w.maxTryWrite = 700
	r := b.receiver("q", 10)
	s := a.sender("q")
	var want []string
	for i := range 300 {
		body := fmt.Sprint(i)
		switch i % 17 {
		case 3:
			body += string(make([]byte, 20000))
		case 5:
			body += string(make([]byte, 200000))
		}
		want = append(want, body)
		s.transfer(&amqp.OutDelivery{Settled: i%2 == 0}, plain(body))
		if i%29 == 0 {
			g.run()
			r.grant(15)
		}
	}
	r.grant(400)
	if got := r.bodies(); !slices.Equal(got, want) {
		for i := range got {
			if i >= len(want) || got[i] != want[i] {
				t.Fatalf("message %d of %d is %.10s", i, len(want), got[i])
			}
		}
		t.Fatalf("%d messages of %d", len(got), len(want))
	}
	tags := map[string]bool{}
	for _, d := range r.got {
		if len(d.tag) != 8 || tags[d.tag] { // RT F86
			t.Errorf("tag %q", d.tag)
		}
		tags[d.tag] = true
	}
}

// The router's own messages are sent settled to one consumer, and are dropped if there is none (RT X11, X12).
func TestRouterOriginated(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "multi", Distribution: Multicast, Priority: -1})
	a := g.peer(nil)
	r1, r2 := a.receiver("q", 10), a.receiver("q", 10)
	m1, m2 := a.receiver("multi", 10), a.receiver("multi", 10)
	g.r.Send("q", plain("one"))
	g.r.Send("multi", plain("all"))
	g.r.Send("amqp:/_local/q", plain("nowhere"))
	g.r.Send("", plain("nowhere"))
	g.run()
	if len(r1.got)+len(r2.got) != 1 || len(m1.got) != 1 || len(m2.got) != 1 || !m1.got[0].settled {
		t.Errorf("got %v %v, %v %v", r1.bodies(), r2.bodies(), m1.bodies(), m2.bodies())
	}
	if i := g.addressInfo("M0multi"); i.FromContainer.Load() != 1 || i.Egress.Load() != 2 {
		t.Errorf("address %+v", i)
	}
	if n := r1.out().load.Load() + r2.out().load.Load(); n != 0 {
		t.Errorf("the receiver's load is %d, want 0", n)
	}
}

// Each message compares a different sample of many consumers. All get their share, and a free one is found among the full ones (RT
// F26b).
func TestManyConsumers(t *testing.T) {
	const n = 4 * maxSearchedLinks
	r, a := &Router{}, newEntry("", Balanced)
	f := &forwarding{}
	all := make([]*outLink, n)
	for i := range all {
		all[i] = &outLink{link: link{conn: new(Conn)}, capacity: 10}
		f.outs = f.outs.with(all[i])
	}
	m := &message{in: &inLink{inRead: 1}}
	choose := func() *outLink {
		out, _ := r.chooseBalanced(m, a, f)
		out.load.Add(1)
		return out
	}
	for range 3 * n {
		choose()
	}
	for i, out := range all {
		if n := out.load.Load(); n != 3 {
			t.Fatalf("consumer %d has %d messages, want 3", i, n)
		}
	}
	all[7].load.Store(1)
	for i := 0; choose() != all[7]; i++ {
		if i == n/maxComparedLinks {
			t.Fatal("the least loaded consumer was never chosen")
		}
	}
	for _, out := range all {
		out.stall.state.Store(uint32(slowconsumer.Stalled))
	}
	all[9].stall.resume(true)
	for i := 0; choose() != all[9]; i++ {
		if i == n/maxSearchedLinks {
			t.Fatal("the only consumer with free capacity was never chosen")
		}
	}
}

// Of many consumers that all have a backlog, each gets a short run of messages. An idle one gets a single message, and
// before the others get any (RT F26c).
func TestBalancedRunsOnlyAddToABacklog(t *testing.T) {
	g := newRig(t, nil)
	list := g.receivers(2*fewConsumers, "q", 1000)
	s := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 5000 }).sender("q")
	burst := func(messages int) (got []int) {
		before := counts(list)
		for range messages {
			s.send("x")
		}
		g.run()
		got = counts(list)
		for i := range got {
			got[i] -= before[i]
		}
		return got
	}
	if got := burst(len(list)); slices.Min(got) != 1 || slices.Max(got) != 1 {
		t.Errorf("idle consumers got %v, want one each", got)
	}
	for range 19 * len(list) {
		burst(1)
	}
	if got := burst(30); slices.Max(got) != 10 {
		t.Errorf("consumers with 20 unsettled messages each got %v, want runs of 10", got)
	}
	for _, r := range list[29:] {
		r.sendDisposition(0, len(r.got)-1, amqp.StateAccepted, true)
	}
	if got := burst(6); !slices.Equal(got[29:], []int{2, 2, 2}) {
		t.Errorf("with three idle consumers the spread is %v, want two for each of them", got)
	}
}
