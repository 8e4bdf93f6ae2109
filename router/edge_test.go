package router

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

// A site is an edge router and its interior routers, all in this process. After an action on any of the rigs, all of them run until
// they are idle.
type site struct {
	t         testing.TB
	edge      *rig
	interiors []*rig
	conns     []*routerConn
}

// newSite creates an edge router E and interior routers A, B and so on. Nothing is connected yet, and the interior routers never
// connect to each other.
func newSite(t testing.TB, interiors int, config ...AddressConfig) *site {
	s := &site{t: t, edge: newRig(t, func(o *Options) { o.ID, o.Mode = "E", Edge }, config...)}
	for i := range interiors {
		s.interiors = append(s.interiors, newRig(t, func(o *Options) { o.ID, o.Mode = string(rune('A'+i)), Interior }, config...))
	}
	all := append([]*rig{s.edge}, s.interiors...)
	for _, g := range all {
		g.pumpExtra = func() (moved bool) {
			for _, j := range s.conns {
				moved = j.pump() || moved
			}
			for _, other := range all {
				if other == g {
					continue
				}
				other.awaitCore()
				for _, p := range other.peers {
					moved = p.pump() || moved
				}
			}
			return moved
		}
	}
	return s
}

// A routerConn is an in-memory connection between two routers. The edge router's end is first.
type routerConn struct {
	ends [2]*routerConnEnd
}

type routerConnEnd struct {
	t    testing.TB
	deaf bool // this end has stopped reading
	c    *Conn
	w    *wire
	in   []byte // written by the other end and not read yet
	done bool
}

// connect connects the edge router to an interior one.
func (s *site) connect(to int) *routerConn {
	j := &routerConn{}
	for i, g := range []*rig{s.edge, s.interiors[to]} {
		o := connOptions(g)
		o.Role, o.StripIn, o.StripOut, o.Incoming = RoleEdge, false, false, i == 1
		if !o.Incoming {
			o.Host = "interior:" + strconv.Itoa(to)
		}
		e := &routerConnEnd{t: s.t, w: newWire()}
		e.c = g.r.NewConn(o, e.w)
		j.ends[i] = e
	}
	s.conns = append(s.conns, j)
	s.t.Cleanup(j.cut)
	j.ends[0].c.Start()
	s.edge.run()
	return j
}

func (j *routerConn) pump() (moved bool) {
	for i, e := range j.ends {
		out, cut := e.w.take()
		if other := j.ends[1-i]; len(out) > 0 && !other.done {
			moved = true
			other.take(out)
		}
		if cut && !e.done {
			j.cut()
			return true
		}
	}
	return moved
}

func (e *routerConnEnd) take(p []byte) {
	if e.deaf {
		return
	}
	e.in = append(e.in, p...)
	e.c.Begin()
	n, err := e.c.Input(e.in)
	e.c.End()
	e.in = slices.Clone(e.in[n:])
	if err != nil && err != ErrClosed {
		e.t.Errorf("a router violated the protocol on the uplink: %v", err)
	}
	if err != nil {
		e.w.Cut()
	}
}

// cut simulates the loss of the connection.
func (j *routerConn) cut() {
	for _, e := range j.ends {
		if !e.done {
			e.done = true
			e.w.Cut()
			e.c.Done()
		}
	}
}

// accept accepts all deliveries that have arrived since the last call.
func (e *end) accept() {
	if from, n := e.taken, len(e.got); n > from {
		e.taken = n
		e.sendDisposition(from, n-1, amqp.StateAccepted, true)
	}
}

// TestEdgeAddresses: clients of an edge router and of its interior router reach each other on addressed and on anonymous links.
// Senders have credit only while there is a consumer (IR 6.3, 6.4, EDGE 3.4).
func TestEdgeAddresses(t *testing.T) {
	for _, dist := range []Distribution{Balanced, Closest, Multicast} {
		t.Run(dist.String(), func(t *testing.T) {
			s := newSite(t, 1, AddressConfig{Prefix: "q", Distribution: dist, Priority: -1})
			s.connect(0)
			here, there := s.edge.peer(nil), s.interiors[0].peer(nil)
			for _, way := range []struct {
				name     string
				from, to *peer
			}{{"up", here, there}, {"down", there, here}, {"within", here, here}} {
				for _, anonymous := range []bool{false, true} {
					name := fmt.Sprintf("%s, anonymous %v", way.name, anonymous)
					var snd *end
					payload := plain("x")
					if anonymous {
						snd, payload = way.from.sender(""), addressed("q", "x")
					} else {
						snd = way.from.sender("q")
						if snd.l.Credit() != 0 {
							t.Errorf("%s: the sender has credit without a consumer", name)
						}
					}
					rcv := way.to.receiver("q", 10)
					snd.wantCredit(t, 250, false)
					x := snd.transfer(&amqp.OutDelivery{}, payload)
					s.edge.run()
					rcv.accept()
					wantBodies(t, rcv, "x")
					wantDispositions(t, []*sent{x}, "accepted settled")
					rcv.close()
					gone := snd.transfer(&amqp.OutDelivery{}, payload)
					s.edge.run()
					if got := fmt.Sprint(gone.dispositions); got != "[released settled]" {
						t.Errorf("%s: after the receiver has detached, the dispositions are %s", name, got)
					}
					snd.close()
				}
			}
			for _, g := range []*rig{s.edge, s.interiors[0]} {
				if keys := g.keys(); slices.Contains(keys, "M0q") {
					t.Errorf("an address without links is left: %q", keys)
				}
			}
			if n := len(s.edge.r.core.edge.proxies); n != 0 {
				t.Errorf("%d proxies are left", n)
			}
		})
	}
}

// TestEdgeIgnoresRadius: an edge router does not know the size of the network, so it drops no message for its hop count (RT E57).
func TestEdgeIgnoresRadius(t *testing.T) {
	g := newRig(t, func(o *Options) { o.ID, o.Mode = "E", Edge })
	interior := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.StripIn, o.StripOut = RoleEdge, false, false })
	rcv := g.peer(nil).receiver("q", 10)
	m := amqp.Message{
		MessageAnnotations: amqp.Map{{Key: amqp.Symbol(annotation.KeyTo), Value: "q"},
			{Key: amqp.Symbol(annotation.KeyTrace), Value: amqp.List{"0/A", "0/B", "0/C", "0/D"}}},
		BodyKind: amqp.BodyData, Body: []byte("from afar"),
	}
	interior.sender("").transfer(&amqp.OutDelivery{}, m.Append(nil))
	g.run()
	wantBodies(t, rcv, "from afar")
}

// TestEdgeFailover: one of several connections is active. When it is lost, the oldest remaining one takes over at once with the
// same links. There is no failback (EDGE 1.1 to 1.3).
func TestEdgeFailover(t *testing.T) {
	s := newSite(t, 3)
	s.connect(0)
	s.connect(1)
	s.connect(2)
	active := func() (list []uint64) {
		for _, c := range s.edge.r.Connections() {
			if c.Role == RoleEdge && c.Active {
				list = append(list, c.ID)
			}
		}
		return list
	}
	rcv, snd := s.edge.peer(nil).receiver("down", 100), s.edge.peer(nil).sender("up")
	for i, g := range s.interiors {
		if want := []uint64{uint64(i + 1)}; !slices.Equal(active(), want) {
			t.Fatalf("active connections %v, want %v", active(), want)
		}
		there := g.peer(nil)
		up := there.receiver("up", 100)
		snd.wantCredit(t, 250, false)
		x := snd.send(fmt.Sprint("up ", i))
		y := there.sender("down").send(fmt.Sprint("down ", i))
		s.edge.run()
		up.accept()
		rcv.accept()
		wantDispositions(t, []*sent{x, y}, "accepted settled")
		wantBodies(t, up, fmt.Sprint("up ", i))
		if got := rcv.bodies(); len(got) != i+1 {
			t.Fatalf("%d messages arrived from the interior router: %q", len(got), got)
		}
		for _, other := range s.interiors[i+1:] {
			if n := len(other.links()); n != 0 {
				t.Errorf("a standby connection has %d links, want 0", n)
			}
		}
		s.conns[i].cut()
		s.edge.run()
		s.connect(i)
	}
	want := []string{
		"Edge connection (id=1) to interior established",
		"Edge connection (id=1) to interior lost, activating alternate id=2",
		"Edge connection (id=2) to interior lost, activating alternate id=3",
	}
	var got []string
	for _, line := range s.edge.log.take("ROUTER_CORE") {
		if strings.HasPrefix(line, "Edge connection") {
			got = append(got, line)
		}
	}
	if !slices.Equal(got[:min(len(got), 3)], want) {
		t.Errorf("log %q, want %q", got, want)
	}
	for i, g := range s.interiors {
		if keys := g.keys(); slices.Contains(keys, "HE") != (i == 0) {
			t.Errorf("the addresses of interior router %d are %q", i, keys)
		}
	}
}

// TestDuplicateEdgeID: two edge routers with one id are reported, but an edge router that has reconnected is not.
func TestDuplicateEdgeID(t *testing.T) {
	s := newSite(t, 1)
	r := s.interiors[0].r
	told := func() (list []string) {
		for range 2 {
			r.timers.postDueTimers(r.now() + int64(duplicateEdgeDelay+time.Second))
			s.edge.run()
		}
		for _, f := range r.Failures().Recent {
			list = append(list, f.What+": "+f.Reason)
		}
		return list
	}
	s.connect(0).cut()
	s.connect(0)
	if list := told(); len(list) > 0 {
		t.Errorf("an edge router that reconnected was reported as a duplicate: %q", list)
	}
	twin := amqp.Raw(amqp.AppendSymbol(nil, capDownlink))
	s.interiors[0].peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge }).
		attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("E"), Capabilities: twin}})
	s.edge.run()
	want := []string{"router id twice: two edge routers have the id E: replies for the clients of one may go to the other; give each a unique id"}
	if list := told(); !slices.Equal(list, want) {
		t.Errorf("two edge routers with one id: got %q, want %q", list, want)
	}
}

// TestEdgeNeverEchoes: a message from an edge router is never sent back to it (RT F50), and the edge router forwards a message
// without a local consumer exactly once.
func TestEdgeNeverEchoes(t *testing.T) {
	for _, dist := range []Distribution{Balanced, Closest, Multicast} {
		s := newSite(t, 1, AddressConfig{Prefix: "q", Distribution: dist, Priority: -1})
		s.connect(0)
		here, there := s.edge.peer(nil), s.interiors[0].peer(nil)
		mine, theirs := here.receiver("q", 100), there.receiver("q", 100)
		const n = 20
		for _, snd := range []*end{here.sender("q"), here.sender("")} {
			var list []*sent
			for i := range n {
				list = append(list, snd.transfer(&amqp.OutDelivery{}, addressed("q", fmt.Sprint(i))))
				s.edge.run()
				mine.accept()
				theirs.accept()
			}
			wantDispositions(t, list, "accepted settled")
		}
		sum := len(mine.got) + len(theirs.got)
		if want := map[Distribution]int{Balanced: 2 * n, Closest: 2 * n, Multicast: 4 * n}[dist]; sum != want {
			t.Errorf("%v: local consumers got %d messages and remote ones %d, want %d in total", dist, len(mine.got), len(theirs.got), want)
		}
	}
}

// TestEdgeMultiplicity: an edge router has one link in each direction for an address, however many clients use it, and none after
// the last client has left, in any order of events (EDGE 3.1, 3.8).
func TestEdgeMultiplicity(t *testing.T) {
	s := newSite(t, 1)
	s.connect(0)
	base := len(s.interiors[0].links())
	here := s.edge.peer(nil)
	var ends []*end
	for range 5 {
		ends = append(ends, here.receiver("q", 1), here.sender("q"))
	}
	if n := len(s.interiors[0].links()) - base; n != 2 {
		t.Errorf("%d links for an address, want 2", n)
	}
	if a := s.interiors[0].addressInfo("M0q"); a.Subscribers != 1 {
		t.Errorf("the interior router counts %d subscribers", a.Subscribers)
	}
	for _, e := range ends {
		e.l.Detach(true, nil)
	}
	quick := here.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("gone")}})
	quick.l.Detach(true, nil)
	s.edge.run()
	if n := len(s.interiors[0].links()) - base; n != 0 {
		t.Errorf("%d links remain after their clients have left, want 0", n)
	}
}

// TestEdgeStreams: a large message crosses the uplink on its own link, so that a slow receiver does not block other receivers of
// the address (RT F101).
func TestEdgeStreams(t *testing.T) {
	for _, dist := range []Distribution{Balanced, Multicast} {
		s := newSite(t, 1, AddressConfig{Prefix: "q", Distribution: dist, Priority: -1})
		s.connect(0)
		here, there := s.edge.peer(nil), s.interiors[0].peer(nil)
		for _, way := range []struct {
			name     string
			from, to *peer
		}{{"up", here, there}, {"down", there, here}} {
			rcv := way.to.receiver("q", 10)
			for i, snd := range []*end{way.from.sender("q"), way.from.sender("")} {
				payload := append(addressed("q", ""), bigMessage(300000)...)
				long := snd.start(&amqp.OutDelivery{})
				long.more(payload[:200000])
				s.edge.run()
				short := way.from.sender("q").send("short")
				s.edge.run()
				long.last(payload[200000:])
				s.edge.run()
				rcv.accept()
				wantDispositions(t, []*sent{long.sent, short}, "accepted settled")
				if n := len(rcv.got); n != 2*i+2 {
					t.Errorf("%v, %s: %d messages arrived", dist, way.name, n)
				}
			}
			rcv.close()
		}
		streams := 0
		for _, g := range []*rig{s.edge, s.interiors[0]} {
			for _, l := range g.links() {
				if l.linkType == linkStream {
					streams++
				}
			}
		}
		if streams != 2 {
			t.Errorf("%v: %d streaming links, want one for each router, reused", dist, streams)
		}
	}
}

// TestEdgeExchange: an exchange at an edge router is reachable from the network and can forward to remote consumers, whether it was
// created before or after the uplink (EDGE 3.7).
func TestEdgeExchange(t *testing.T) {
	for _, early := range []bool{true, false} {
		s := newSite(t, 1)
		if !early {
			s.connect(0)
		}
		made, err := s.edge.r.AddExchange(Exchange{Name: "x", Address: "x"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.edge.r.AddBinding(Binding{Exchange: "x", Key: "#", NextHop: "q"}); err != nil {
			t.Fatal(err)
		}
		if early {
			s.connect(0)
		}
		s.edge.run()
		there := s.interiors[0].peer(nil)
		rcv := there.receiver("q", 10)
		x := there.sender("x").transfer(&amqp.OutDelivery{}, append((&amqp.Properties{Subject: amqp.Some("news")}).Append(nil), plain("x")...))
		s.edge.run()
		wantBodies(t, rcv, "x")
		rcv.accept()
		s.edge.run()
		wantDispositions(t, []*sent{x}, "accepted settled")
		if err := s.edge.r.DeleteExchange(made.ID); err != nil {
			t.Fatal(err)
		}
		s.edge.run()
		if n := len(s.edge.r.core.edge.proxies); n != 0 {
			t.Errorf("%d proxies remain after the exchange was deleted, want 0", n)
		}
	}
}

// TestEdgeTenants: a tenant's addresses at an edge router get the tenant prefix in the network, both on links and in messages (EDGE
// 2.7).
func TestEdgeTenants(t *testing.T) {
	s := newSite(t, 1)
	s.connect(0)
	tenant := func(o *ConnOptions, cfg *amqp.ConnConfig) { o.MultiTenant, cfg.Hostname = true, "acme" }
	here, there := s.edge.peer(tenant), s.interiors[0].peer(nil)
	up := there.receiver("acme/up", 10)
	here.sender("up").send("by its link")
	here.sender("").transfer(&amqp.OutDelivery{}, addressed("up", "by itself"))
	s.edge.run()
	wantBodies(t, up, "by its link", "by itself")
	down := here.receiver("down", 10)
	there.sender("acme/down").send("down")
	there.sender("").transfer(&amqp.OutDelivery{}, addressed("acme/down", "down again"))
	s.edge.run()
	wantBodies(t, down, "down", "down again")
}

// TestEdgePhases: proxy links have the same phase at the interior router as at the edge router, and those of a fallback are
// fallback links (IR 6.3, EDGE 3.6).
func TestEdgePhases(t *testing.T) {
	config := []AddressConfig{
		{Prefix: "way", IngressPhase: 0, EgressPhase: 1, Priority: -1},
		{Prefix: "dest", Priority: -1, Fallback: true},
	}
	s := newSite(t, 1, config...)
	s.connect(0)
	here := s.edge.peer(nil)
	capable := func(role amqp.Role, address string, capability amqp.Symbol) {
		a := amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{}}
		caps := amqp.Raw(amqp.AppendSymbol(nil, capability))
		if role == amqp.RoleReceiver {
			a.Source.Address, a.Source.Capabilities = amqp.Some(address), caps
		} else {
			a.Target.Address, a.Target.Capabilities = amqp.Some(address), caps
		}
		here.attach(role, a)
		s.edge.run()
	}
	here.sender("way.1")                                 // M0
	here.receiver("way.2", 1)                            // M1
	capable(amqp.RoleReceiver, "way.3", "qd.waypoint")   // M0: a broker stores the clients' messages
	capable(amqp.RoleSender, "way.4", "qd.waypoint")     // M1: the broker returns them
	capable(amqp.RoleReceiver, "own.1", "qd.waypoint.3") // M2, though nothing is configured
	capable(amqp.RoleSender, "own.2", "qd.waypoint.3")   // M3
	capable(amqp.RoleReceiver, "dest.1", "qd.fallback")  // MF
	here.sender("dest.2")                                // M0 and MF
	keys := s.interiors[0].keys()
	for _, want := range []string{"M0way.1", "M1way.2", "M0way.3", "M1way.4", "M2own.1", "M3own.2", "MFdest.1", "M0dest.2", "MFdest.2"} {
		if !slices.Contains(keys, want) {
			t.Errorf("the interior router lacks the address %s; it has %q", want, keys)
		}
	}
}

// TestEdgeStrays: when an interior router finds that a link route now covers an address, the edge router's clients are also asked to
// reattach (RT L37).
func TestEdgeStrays(t *testing.T) {
	s := newSite(t, 1)
	s.connect(0)
	here, interior := s.edge.peer(nil), s.interiors[0]
	for _, e := range []*end{here.sender("lr.in"), here.receiver("lr.out", 1)} {
		key := address.MobileKey('0', map[bool]string{true: "lr.in", false: "lr.out"}[e.l.Role == amqp.RoleSender])
		interior.r.callCore(func(co *core) { co.routed.detachStray(co.table[key].strayCandidates()[0]) })
		s.edge.run()
		if e.detach == nil || e.detach.Error == nil || e.detach.Error.Condition != amqp.ErrCondDetachForced {
			t.Errorf("%s: detach %+v", key, e.detach)
		}
	}
}

// lookupRouting is the link routing of an edge router that has no link route of its own.
type lookupRouting struct{ routeTo }

func (lookupRouting) Route(q *LinkQuery) *RoutedLink {
	if q.Uplink == nil || q.Said != SaidNothing {
		return nil
	}
	return &RoutedLink{Ask: sourceAddress(q.Attach)}
}

// TestAttachWithoutAnswer: when the interior router stops answering lookups, the edge router decides all its clients' attaches
// itself. The timeout is longer on a slow network (EDGE 2.3).
func TestAttachWithoutAnswer(t *testing.T) {
	const n = 3 * lookupCredit
	for _, line := range []time.Duration{0, 2 * time.Second} {
		s := newSite(t, 1)
		r := s.edge.r
		r.SetLinkRouting(lookupRouting{})
		s.connect(0).ends[1].deaf = true
		r.callCore(func(co *core) {
			co.edge.learned.Unlisted() // as with a Dispatch interior router
			co.edge.active().roundTrip.Store(int64(line))
		})
		client := s.edge.peer(nil)
		var ends []*end
		attach := func(n int) {
			ends = nil
			for i := range n {
				ends = append(ends, client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(fmt.Sprint("q", i))}}))
			}
			s.edge.run()
		}
		attach(n)
		answered := func(after time.Duration) (k int) {
			r.timers.postDueTimers(r.now() + int64(after))
			s.edge.run()
			for _, e := range ends {
				if e.answer != nil {
					k++
				}
			}
			return k
		}
		if line > 0 {
			if k := answered(lookupTimeout); k > 0 {
				t.Errorf("network delay %v: %d attaches were answered before the timeout, want 0", line, k)
			}
		}
		if k := answered(lookupTimeout + time.Second + 4*line); k != n {
			t.Errorf("network delay %v: %d of %d attaches were answered after the timeout", line, k, n)
		}
		attach(1)
		if k := answered(lookupTimeout + time.Second + 4*line); k != 1 {
			t.Errorf("network delay %v: a later attach was not answered", line)
		}
	}
}

// TestEdgeStaleReachability: consumers that only the new interior router reports after a failover may be the edge router's own.
// They get messages once the stale period is over, or when there is no local consumer (EDGE 3.9).
func TestEdgeStaleReachability(t *testing.T) {
	for _, c := range []struct {
		name  string
		share int // of ten
		then  func(s *site, own, other *end) *end
	}{
		{"at first", 0, func(_ *site, _, other *end) *end { return other }},
		{"the local consumer has left", 10, func(_ *site, own, other *end) *end { own.close(); return other }},
		{"no remote consumers in between", 5, func(_ *site, _, other *end) *end { other.close(); return other.p.receiver("q", 10) }},
		{"reconnected to the same router", 5, func(s *site, _, other *end) *end { s.conns[1].cut(); s.edge.run(); s.connect(1); return other }},
		{"a minute later", 5, func(s *site, _, other *end) *end {
			for range stalePeriod/time.Second + 1 {
				time.Sleep(time.Second)
				s.edge.run()
			}
			return other
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, 2, AddressConfig{Prefix: "q", Distribution: Closest, Priority: -1})
				first := s.connect(0)
				s.connect(1)
				own, snd := s.edge.peer(nil).receiver("q", 10), s.edge.peer(nil).sender("q")
				other := s.interiors[1].peer(nil).receiver("q", 10)
				first.cut()
				s.edge.run()
				other = c.then(s, own, other)
				snd.sendN(10)
				s.edge.run()
				if len(other.got) != c.share || len(own.got) != 10-c.share {
					t.Errorf("%d messages went to the interior router and %d stayed local, want %d at the interior router", len(other.got), len(own.got), c.share)
				}
			})
		})
	}
}
