package router

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
)

var multi = AddressConfig{Prefix: "multi", Distribution: Multicast, Priority: -1}

// The sender gets one outcome, the strongest, when every copy has one, and settlement when every copy is settled (RT F35 to F37).
func TestMulticastOutcome(t *testing.T) {
	declared := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x33), Value: amqp.List{[]byte{1}}}))
	private := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(999), Value: amqp.List{}}))
	acc, rel, rej, mod := amqp.StateAccepted, amqp.StateReleased, stateRejected, stateModified
	type word struct {
		receiver int
		state    amqp.Raw
		settled  bool
	}
	tests := []struct {
		name  string
		words []word
		want  []string
	}{
		{"all accepted", []word{{0, acc, true}, {1, acc, true}, {2, acc, true}}, []string{"accepted settled"}},
		{"one rejected", []word{{0, acc, true}, {1, rej, true}, {2, acc, true}}, []string{"rejected settled"}},
		{"accepted, modified, released", []word{{0, rel, true}, {1, mod, true}, {2, acc, true}}, []string{"accepted settled"}},
		{"modified, released", []word{{0, rel, true}, {1, mod, true}, {2, rel, true}}, []string{"modified failed settled"}},
		{"all released", []word{{0, rel, true}, {1, rel, true}, {2, rel, true}}, []string{"released settled"}},
		{"one has no outcome yet", []word{{0, rel, true}, {1, acc, true}}, nil},
		{"decided, then settled", []word{{0, acc, false}, {1, acc, false}, {2, rel, false}, {0, nil, true}, {1, nil, true}, {2, nil, true}}, []string{"accepted", "accepted settled"}},
		{"some settled before all decided", []word{{0, acc, true}, {1, acc, false}, {2, rej, true}, {1, nil, true}}, []string{"rejected", "rejected settled"}},
		{"repeated outcome", []word{{0, acc, false}, {0, acc, false}, {0, rej, false}, {1, acc, true}, {2, acc, true}, {0, rej, true}}, []string{"accepted", "accepted settled"}},
		{"non-terminal states", []word{{0, stateReceived, false}, {1, private, false}, {0, acc, true}, {1, acc, true}, {2, acc, true}}, []string{"accepted settled"}},
		{"declared", []word{{0, declared, true}, {1, acc, true}, {2, acc, true}}, []string{"rejected settled"}},
		{"one settles without a state", []word{{0, nil, true}, {1, acc, true}, {2, rel, true}}, []string{"accepted settled"}},
		{"all settle without a state", []word{{0, nil, true}, {1, nil, true}, {2, nil, true}}, []string{"nothing settled"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil, multi)
			a := g.peer(nil)
			list := g.receivers(3, "multi", 10)
			s := a.sender("multi")
			x := s.send("1")
			g.run()
			for _, w := range tt.words {
				list[w.receiver].sendDisposition(0, 0, w.state, w.settled)
			}
			if !slices.Equal(x.dispositions, tt.want) {
				t.Errorf("the sender got %q, want %q", x.dispositions, tt.want)
			}
			if log := strings.Join(g.log.take("ROUTER_CORE"), " "); (tt.name == "declared") != strings.Contains(log, "Transactions are not supported for multicast messages") {
				t.Errorf("log %q", log)
			}
			if tt.want != nil {
				s.wantCredit(t, 250, false)
			} else {
				s.wantCredit(t, 249, false)
			}
			for _, r := range list {
				if r.got[0].dispositions != nil {
					t.Errorf("a receiver got the dispositions %q, want none", r.got[0].dispositions)
				}
			}
		})
	}
}

// A lost receiver counts as released for an unsent copy and as modified for a sent one (RT F39).
func TestMulticastReceiverGone(t *testing.T) {
	for way, lose := range linkEndings {
		for _, tt := range []struct {
			credit uint32
			other  amqp.Raw
			want   string
		}{
			{1, amqp.StateReleased, "modified failed settled"}, {0, amqp.StateReleased, "released settled"},
			{1, amqp.StateAccepted, "accepted settled"}, {0, stateModified, "modified failed settled"},
		} {
			t.Run(fmt.Sprintf("%s, %d, %s", way, tt.credit, stateText(tt.other)), func(t *testing.T) {
				g := newRig(t, nil, multi)
				a := g.peer(nil)
				r1, r2 := g.peer(nil).receiver("multi", tt.credit), g.peer(nil).receiver("multi", 1)
				s := a.sender("multi")
				x := s.send("1")
				g.run()
				lose(r1)
				wantDispositions(t, []*sent{x})
				r2.sendDisposition(0, 0, tt.other, true)
				wantDispositions(t, []*sent{x}, tt.want)
				s.wantCredit(t, 250, false)
			})
		}
	}
}

// The copies of a lost sender are settled towards the receivers as modified (RT F40).
func TestMulticastSenderGone(t *testing.T) {
	for way, lose := range linkEndings {
		t.Run(way, func(t *testing.T) {
			g := newRig(t, nil, multi)
			a := g.peer(nil)
			r1, r2 := g.peer(nil).receiver("multi", 1), g.peer(nil).receiver("multi", 0)
			s := a.sender("multi")
			s.send("1")
			g.run()
			lose(s)
			if !slices.Equal(r1.got[0].dispositions, []string{"modified failed settled"}) {
				t.Errorf("the receiver got the dispositions %q, want none", r1.got[0].dispositions)
			}
			r2.grant(1)
			if len(r2.got) != 1 || !r2.got[0].settled || stateText(r2.got[0].state) != "modified failed" {
				t.Errorf("the queued copy is %+v, want it settled as modified failed", r2.got)
			}
			r1.sendDisposition(0, 0, amqp.StateAccepted, true) // too late
			for _, r := range []*end{r1, r2} {
				if n := r.out().load.Load(); n != 0 || r.info().Unsettled != 0 {
					t.Errorf("load %d, %d unsettled", n, r.info().Unsettled)
				}
			}
		})
	}
}

// The sender's state and settlement reach every copy, sent or not (RT F38, F71).
func TestMulticastSenderSettles(t *testing.T) {
	g := newRig(t, nil, multi)
	a := g.peer(nil)
	r1, r2 := g.peer(nil).receiver("multi", 1), g.peer(nil).receiver("multi", 0)
	s := a.sender("multi")
	x := s.send("1")
	g.run()
	x.sendDisposition(a, stateReceived, false)
	x.sendDisposition(a, nil, true)
	r2.grant(1)
	if !slices.Equal(r1.got[0].dispositions, []string{"received 1 0", "nothing settled"}) || !r2.got[0].settled {
		t.Errorf("got the dispositions %q; settled %v", r1.got[0].dispositions, r2.got[0].settled)
	}
	s.wantCredit(t, 250, false)
}

// A presettled multicast gives each consumer one copy and returns one credit, whichever consumer is slow (RT F31, E46).
func TestMulticastSettled(t *testing.T) {
	g := newRig(t, nil, multi)
	a := g.peer(nil)
	list := append(g.receivers(3, "multi", 100), g.peer(nil).receiver("multi", 0))
	var inside []string
	cancel := g.r.Subscribe("multi", false, func(q *Request) { inside = append(inside, bodyOf(q.Message)) })
	defer cancel()
	s := a.sender("multi")
	for i := range 20 {
		s.sendSettled(fmt.Sprint(i))
	}
	g.run()
	if n := counts(list); !slices.Equal(n, []int{20, 20, 20, 0}) || len(inside) != 20 {
		t.Errorf("spread %v, inside %d", n, len(inside))
	}
	s.wantCredit(t, 250, false)
	list[3].grant(20)
	if n := counts(list); !slices.Equal(n, []int{20, 20, 20, 20}) {
		t.Errorf("spread %v", n)
	}
	s.wantCredit(t, 250, false)
	i := g.addressInfo("M0multi")
	if i.Ingress.Load() != 20 || i.Egress.Load() != 80 || i.ToContainer.Load() != 20 || i.InProcess != 1 || i.Subscribers != 4 {
		t.Errorf("address %+v", i)
	}
}

// An in-process subscriber counts as having accepted its copy.
func TestMulticastToSubscriber(t *testing.T) {
	g := newRig(t, nil, multi)
	a := g.peer(nil)
	cancel := g.r.Subscribe("multi", false, func(q *Request) { q.Settle(amqp.StateAccepted) })
	s := a.sender("multi")
	x := s.send("1")
	g.run()
	if i := g.addressInfo("M0multi"); i.Distribution != Closest { // as requested by the first to bind it
		t.Errorf("distribution %v", i.Distribution)
	}
	cancel()
	_ = x
	r := g.peer(nil).receiver("multi.x", 5)
	cancel = g.r.Subscribe("multi.x", false, func(q *Request) {})
	defer cancel()
	s = a.sender("multi.x")
	x = s.send("1")
	g.run()
	wantDispositions(t, []*sent{x})
	r.sendDisposition(0, 0, amqp.StateReleased, true)
	wantDispositions(t, []*sent{x}, "accepted settled")
}

// A message of many frames reaches every receiver intact, slow or fast, and is settled once.
func TestMulticastLarge(t *testing.T) {
	g := newRig(t, nil, multi)
	a := g.peer(nil)
	fast := g.peer(nil).receiver("multi", 10)
	slow := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.MaxFrameSize, cfg.SessionFrames = 1000, 4 }).receiver("multi", 1)
	stopped := g.peer(nil).receiver("multi", 0)
	gone := g.peer(nil).receiver("multi", 0)
	s := a.sender("multi")
	body := strings.Repeat("0123456789", 40000)
	list := []*sent{s.send(body), s.send("after")}
	g.run()
	gone.close()
	slow.grant(1)
	stopped.grant(2)
	for i, r := range []*end{fast, slow, stopped} {
		if got := r.bodies(); len(got) != 2 || got[0] != body || got[1] != "after" {
			t.Fatalf("receiver %d got %d messages", i, len(got))
		}
		wantDispositions(t, list)
		r.sendDisposition(0, 1, amqp.StateAccepted, true)
	}
	wantDispositions(t, list, "accepted settled")
	s.wantCredit(t, 250, false)
	if n := s.in().sess.streams.backlog.Load(); n != 0 {
		t.Errorf("%d bytes are held", n)
	}
}
