package router

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
)

// A listener records the frames in one direction of a connection, in order and by link or delivery, so that the two ends of routed
// links can be compared.
type listener struct {
	out   bool // records the frames that the peer sends, not those that it receives
	links map[uint32]string
	lines []string
}

var marker = regexp.MustCompile(`#\w+;`)

func (l *listener) hear(out bool, _ uint16, p amqp.Performative, payload []byte) {
	if out != l.out {
		return
	}
	say := func(format string, args ...any) { l.lines = append(l.lines, fmt.Sprintf(format, args...)) }
	switch p := p.(type) {
	case *amqp.Attach:
		l.links[p.Handle], _, _ = strings.Cut(p.Name, "@") // with the client's name at the far end
	case *amqp.Transfer:
		if p.Aborted {
			say("%s aborted", l.links[p.Handle])
		}
		for _, m := range marker.FindAllString(string(payload), -1) {
			say("%s %s", l.links[p.Handle], m)
		}
	case *amqp.Disposition:
		who := map[amqp.Role]string{amqp.RoleSender: "sent", amqp.RoleReceiver: "received"}[p.Role]
		for id := p.First; id <= p.Last.Or(p.First); id++ {
			say("%s %d %s %v", who, id, stateText(p.State), p.Settled)
		}
	case *amqp.Flow:
		if p.Handle.Set {
			text := fmt.Sprintf("%s credit ", l.links[p.Handle.V])
			if n := len(l.lines); n > 0 && strings.HasPrefix(l.lines[n-1], text) { // the last one counts
				l.lines = l.lines[:n-1]
			}
			say("%s%d", text, p.LinkCredit.V)
		}
	case *amqp.Detach:
		say("%s detached", l.links[p.Handle])
	}
}

// A mix is a peer that performs every kind of operation in one session with routed links, together with the peer at their far ends.
type mix struct {
	t          *testing.T
	from, to   *peer
	said, told *listener
	senders    []*end
	receivers  []*end
	streams    []*sending
	got        []*got // to be answered
	sent       []amqp.Serial
	n          int
}

// newMix attaches the links. Either the client or the container performs the operations.
func newMix(t *testing.T, client, container *peer, reverse bool) *mix {
	x := &mix{t: t, from: client, to: container,
		said: &listener{out: true, links: make(map[uint32]string)}, told: &listener{links: make(map[uint32]string)}}
	if reverse {
		x.from, x.to = container, client
	}
	x.from.eng.Trace, x.to.eng.Trace = x.said.hear, x.told.hear
	var opposite []*end
	for i := range 12 {
		near, far := (*end)(nil), (*end)(nil)
		if sends := i%2 == 0; sends != reverse {
			near, far = routedSender(t, client, container)
		} else {
			near, far = routedReceiver(t, client, container, 0)
		}
		if reverse {
			near, far = far, near
		}
		if i%2 == 0 {
			x.senders = append(x.senders, near)
			far.grant(1000)
		} else {
			x.receivers = append(x.receivers, near)
			near.grant(1000)
			opposite = append(opposite, far)
		}
	}
	for i := range 120 {
		opposite[i%2].send("to be answered")
	}
	client.g.run()
	for _, e := range x.receivers[:2] {
		x.got = append(x.got, e.got...)
	}
	if len(x.got) != 120 {
		t.Fatalf("%d of 120 messages arrived", len(x.got))
	}
	x.from.s = x.senders[0].l.Session
	x.from.s.Ordered = true
	x.said.lines, x.told.lines = nil, nil
	return x
}

func (x *mix) mark() []byte {
	x.n++
	return plain(fmt.Sprintf("#%d;", x.n))
}

// mixed are the operations of a mix.
var mixed = []struct {
	name string
	do   func(x *mix, rng *rand.Rand)
}{
	{"transfer", func(x *mix, rng *rand.Rand) {
		s := x.senders[rng.IntN(2)].start(&amqp.OutDelivery{})
		s.sendSome(x.mark(), true)
		x.sent = append(x.sent, s.id)
	}},
	{"settled transfer", func(x *mix, rng *rand.Rand) {
		x.senders[rng.IntN(2)].start(&amqp.OutDelivery{Settled: true}).sendSome(x.mark(), true)
	}},
	{"stream", func(x *mix, rng *rand.Rand) {
		i := rng.IntN(2)
		for len(x.streams) < 2 {
			x.streams = append(x.streams, nil)
		}
		switch s := x.streams[i]; {
		case s == nil:
			s = x.senders[2+i].start(&amqp.OutDelivery{})
			s.sendSome(x.mark(), false)
			x.streams[i] = s
		case rng.IntN(3) > 0:
			s.sendSome(x.mark(), false)
		default:
			s.sendSome(x.mark(), true)
			x.streams[i] = nil
		}
	}},
	{"answer", func(x *mix, rng *rand.Rand) {
		i := rng.IntN(len(x.got))
		x.from.s.Dispose(amqp.RoleReceiver, x.got[i].id, x.got[i].id, rng.IntN(2) == 0, amqp.StateReleased)
		x.got = slices.Delete(x.got, i, i+1)
	}},
	{"settlement", func(x *mix, rng *rand.Rand) {
		if len(x.sent) > 0 {
			x.from.s.Dispose(amqp.RoleSender, x.sent[0], x.sent[0], true, nil)
			x.sent = x.sent[1:]
		}
	}},
	{"flow", func(x *mix, rng *rand.Rand) { x.receivers[rng.IntN(2)].l.Grant(1) }},
	{"receiver's detach", func(x *mix, rng *rand.Rand) {
		if n := len(x.receivers); n > 2 {
			x.receivers[n-1].l.Detach(true, nil)
			x.receivers = x.receivers[:n-1]
		}
	}},
	{"sender's detach", func(x *mix, rng *rand.Rand) {
		if n := len(x.senders); n > 4 {
			x.senders[n-1].l.Detach(true, nil)
			x.senders = x.senders[:n-1]
		}
	}},
}

// check compares the frames that one peer sent with those that the other received.
func (x *mix) check(what string) {
	x.t.Helper()
	if !slices.Equal(x.said.lines, x.told.lines) {
		x.t.Errorf("%s: the frames sent and received differ:\n%s", what, side(x.said.lines, x.told.lines))
	}
}

func side(a, b []string) string {
	var s strings.Builder
	for i := range max(len(a), len(b)) {
		l, r := "", ""
		if i < len(a) {
			l = a[i]
		}
		if i < len(b) {
			r = b[i]
		}
		fmt.Fprintf(&s, "%-40s %s\n", l, r)
	}
	return s.String()
}

// Everything that a peer sends in one session with routed links arrives in order, in one read or many, whether or not the far end
// can take it at once.
func TestRoutedOrder(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		who := map[bool]string{false: "client", true: "container"}[reverse]
		for first, a := range mixed {
			for second, b := range mixed {
				t.Run(fmt.Sprintf("%s, %s, %s", who, a.name, b.name), func(t *testing.T) {
					_, client, container := routed(t)
					x := newMix(t, client, container, reverse)
					rng := rand.New(rand.NewPCG(1, 2))
					mixed[0].do(x, rng)
					for range 3 {
						mixed[first].do(x, rng)
						mixed[second].do(x, rng)
					}
					client.g.run()
					x.check("the order")
				})
			}
		}
	}
}

// runRandomBursts performs random operations in bursts.
func (x *mix) runRandomBursts(rng *rand.Rand) {
	for range 6 {
		for range 10 {
			mixed[rng.IntN(len(mixed))].do(x, rng)
		}
		x.from.g.run()
	}
}

// checkRandomBursts is check for transfers that may have been queued, whose settlement may then travel with them (RT F38).
func (x *mix) checkRandomBursts() {
	x.t.Helper()
	for _, l := range []*listener{x.said, x.told} {
		l.lines = slices.DeleteFunc(l.lines, func(s string) bool { return strings.HasPrefix(s, "sent ") })
	}
	x.check("the order")
}

// The order also holds when the far end's window keeps closing, its socket blocks for a while, and the reads end anywhere.
func TestRoutedOrderUnderBackpressure(t *testing.T) {
	obstacles := []struct {
		name    string
		frames  uint32
		prepare func(x *mix)
		end     func(x *mix)
	}{
		{"window", 3, func(x *mix) { x.to.holdWindow = true }, func(x *mix) {
			x.to.holdWindow = false
			x.to.eng.Sessions(func(s *amqp.Session) { s.FlowDue() })
		}},
		{"socket", 0, func(x *mix) { x.to.w.fullAfter(100) }, func(x *mix) { x.to.w.unblock() }},
		{"small reads", 0, func(x *mix) { x.from.readSize = 77 }, func(x *mix) {}},
	}
	for _, o := range obstacles {
		for _, reverse := range []bool{false, true} {
			for seed := range uint64(20) {
				t.Run(fmt.Sprintf("%s, %v, %d", o.name, reverse, seed), func(t *testing.T) {
					frames := func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.SessionFrames = o.frames }
					_, client, container := routedWith(t, frames)
					x := newMix(t, client, container, reverse)
					o.prepare(x)
					x.runRandomBursts(rand.New(rand.NewPCG(seed, 0)))
					o.end(x)
					client.g.run()
					x.checkRandomBursts()
				})
			}
		}
	}
}

// routedTwice is routed with a second router between the first and the container.
func routedTwice(t *testing.T, edit func(*ConnOptions, *amqp.ConnConfig)) (client, container *peer) {
	_, client, _ = routedWith(t, edit)
	_, _, container = routedWith(t, edit)
	first, second := client.g, container.g
	type side struct {
		c    *Conn
		w    *wire
		half []byte
	}
	join := func(g *rig, incoming bool) *side {
		o := connOptions(g)
		o.Incoming, o.Role = incoming, RoleRouteContainer
		s := &side{w: newWire()}
		s.c = g.r.NewConn(o, s.w)
		return s
	}
	a, b := join(first, false), join(second, true)
	t.Cleanup(func() {
		a.c.Done()
		b.c.Done()
	})
	carry := func(from, to *side) bool {
		out, _ := from.w.take()
		if len(out) == 0 {
			return false
		}
		to.half = append(to.half, out...)
		to.c.Begin()
		n, err := to.c.Input(to.half)
		to.c.End()
		if err != nil {
			t.Fatalf("protocol error between the routers: %v", err)
		}
		to.half = append([]byte(nil), to.half[n:]...)
		return true
	}
	beside := func(other *rig) func() bool {
		return func() bool {
			other.awaitCore()
			there, back := carry(a, b), carry(b, a)
			moved := there || back
			for _, p := range other.peers {
				moved = p.pump() || moved
			}
			return moved
		}
	}
	first.pumpExtra, second.pumpExtra = beside(second), beside(first)
	a.c.Start()
	first.run()
	first.r.SetLinkRouting(routeTo{first, &peer{c: a.c}})
	return client, container
}

// A second router on the path does not change the order.
func TestRoutedOrderOverTwoRouters(t *testing.T) {
	for _, frames := range []uint32{0, 3} {
		for _, reverse := range []bool{false, true} {
			for seed := range uint64(10) {
				t.Run(fmt.Sprintf("%d, %v, %d", frames, reverse, seed), func(t *testing.T) {
					client, container := routedTwice(t, func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.SessionFrames = frames })
					x := newMix(t, client, container, reverse)
					x.to.holdWindow = frames != 0
					x.runRandomBursts(rand.New(rand.NewPCG(seed, 0)))
					x.to.holdWindow = false
					x.to.eng.Sessions(func(s *amqp.Session) { s.FlowDue() })
					client.g.run()
					x.checkRandomBursts()
				})
			}
		}
	}
}

// A peer that keeps its window closed until it has its dispositions and flows gets them eventually, and at once if too many wait. A
// transfer still has to wait.
func TestDispositionsBypassBlockedLane(t *testing.T) {
	_, client, container := routedWith(t, func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.SessionFrames = 1 })
	x := newMix(t, client, container, false)
	x.to.holdWindow = true
	send := func() { x.senders[0].start(&amqp.OutDelivery{}).sendSome(x.mark(), true) }
	answer := func(n int) {
		for range n {
			state := amqp.Raw(amqp.AppendReceived(nil, amqp.Received{SectionOffset: uint64(len(x.said.lines))}))
			x.from.s.Dispose(amqp.RoleReceiver, x.got[0].id, x.got[0].id, false, state)
			x.from.eng.Prepare()
		}
		client.g.run()
	}
	told := func(what string, want int) {
		t.Helper()
		if got := len(x.told.lines); got != want {
			t.Fatalf("%s: the container got %d frames, want %d", what, got, want)
		}
	}
	send()
	send()
	answer(1)
	told("with the window closed", 1)
	x.to.c.expireLaneWaits(client.g.r.now())
	client.g.run()
	told("before the timeout", 1)
	x.to.c.expireLaneWaits(client.g.r.now() + laneWait)
	client.g.run()
	told("after a long stall", 2)
	answer(1)
	told("and later", 3)
	send()
	x.to.eng.Sessions(func(s *amqp.Session) { s.FlowDue() })
	client.g.run()
	told("after the window opened for one transfer", 4)
	answer(laneMax)
	told("then", 4)
	answer(1)
	told("with too many answers", 5+laneMax)
	x.to.holdWindow = false
	x.to.eng.Sessions(func(s *amqp.Session) { s.FlowDue() })
	client.g.run()
	slices.Sort(x.said.lines)
	slices.Sort(x.told.lines)
	x.check("all frames, in any order")
}

// routeCommits is routeTo that also routes coordinator links to the container.
type routeCommits struct{ routeTo }

func (r routeCommits) Route(q *LinkQuery) *RoutedLink {
	a := q.Attach.Clone()
	if a.Coordinator == nil {
		return r.routeTo.Route(q)
	}
	q.Attach = a
	return &RoutedLink{Conn: r.p.c, Attach: &amqp.Attach{Name: a.Name, Role: a.Role, Source: a.Source, Coordinator: a.Coordinator},
		Answer: func(far *amqp.Attach) *amqp.Attach { return far.Clone() }}
}

// Other deliveries may overtake those for a receiver that revoked its credit, but the commit of their transaction may not. It waits
// until they are sent or their link ends.
func TestRoutedCommitWaits(t *testing.T) {
	for _, how := range []string{"credit", "detach"} {
		t.Run(how, func(t *testing.T) {
			g, client, container := routed(t)
			container.onAttach = func(e *end) {
				e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target, Coordinator: e.answer.Coordinator})
				e.l.Grant(10)
			}
			g.r.SetLinkRouting(routeCommits{routeTo{g, container}})
			queue, far := routedSender(t, client, container)
			other, farOther := routedSender(t, client, container)
			coordinator := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}})
			g.run()
			farCoordinator := container.routerLinks[2]
			far.l.Choked = true // the receiver revokes its credit
			far.l.FlowDue()
			g.run()
			state := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{[]byte("txn")}}))
			published := queue.transfer(&amqp.OutDelivery{State: state}, plain("published"))
			coordinator.send("commit")
			other.send("another")
			g.run()
			wantBodies(t, far)
			wantBodies(t, farCoordinator)
			wantBodies(t, farOther, "another")
			if how == "detach" {
				far.close()
				wantDispositions(t, []*sent{published}) // RT L34
			} else {
				far.l.Choked = false
				far.grant(1)
				wantBodies(t, far, "published")
			}
			wantBodies(t, farCoordinator, "commit")
		})
	}
}
