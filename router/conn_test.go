package router

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/router/internal/frametext"
)

// The router's open has these fields and properties, in this order (RT 1.1, E2).
func TestOpen(t *testing.T) {
	tests := []struct {
		name string
		edit func(*ConnOptions)
		want string // of the properties
	}{
		{"plain", func(o *ConnOptions) {}, `{:product="qpid-dispatch-router", :version="test", :"qd.conn-id"=1}`},
		{"cost", func(o *ConnOptions) { o.Cost = 5 }, `{:product="qpid-dispatch-router", :version="test", :"qd.conn-id"=1, :"qd.inter-router-cost"=5}`},
		{"cost 1", func(o *ConnOptions) { o.Cost = 1 }, `{:product="qpid-dispatch-router", :version="test", :"qd.conn-id"=1}`},
		{"edge", func(o *ConnOptions) { o.Role = RoleEdge }, `{:product="qpid-dispatch-router", :version="test", :"qd.conn-id"=1, :"qd.annotations-version"=1}`},
		{"failover and own", func(o *ConnOptions) {
			o.Failover = amqp.List{amqp.Map{{Key: amqp.Symbol("network-host"), Value: "h"}, {Key: amqp.Symbol("port"), Value: "1"}}}
			o.OpenProperties = amqp.Map{{Key: amqp.Symbol("mine"), Value: true}}
		}, `{:product="qpid-dispatch-router", :version="test", :"qd.conn-id"=1, :failover-server-list=[{:network-host="h", :port="1"}], :mine=true}`},
	}
	for _, tt := range tests {
		g := newRig(t, nil)
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { tt.edit(o) })
		o := p.eng.Remote
		v, _ := o.Properties.Value()
		if got := frametext.Value(v); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
		if o.ContainerID != "R" || o.Hostname.Set || o.MaxFrameSize != amqp.Some(uint32(16384)) || o.ChannelMax != amqp.Some(uint16(32767)) || o.IdleTimeout.Set {
			t.Errorf("%s: %+v", tt.name, o)
		}
		desired := symbols("ANONYMOUS-RELAY", "qd.streaming-links")
		offered := desired
		if tt.name == "edge" { // QUEUE 2.4
			offered = append(slices.Clone(desired), "qd.queue-lists", "qd.client-ids", "qd.private-links", "qd.tracked-presettled", "qd.sites", "qd.short-heads", "qd.deflate")
		}
		if !slices.Equal(o.OfferedCapabilities.Symbols(), offered) || !slices.Equal(o.DesiredCapabilities.Symbols(), desired) {
			t.Errorf("%s: offers %v and desires %v", tt.name, o.OfferedCapabilities.Symbols(), o.DesiredCapabilities.Symbols())
		}
	}
	small := newRig(t, nil).peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.MaxFrameSize, o.MaxSessions = 100, 10 })
	if o := small.eng.Remote; o.MaxFrameSize != amqp.Some(uint32(512)) || o.ChannelMax != amqp.Some(uint16(9)) {
		t.Errorf("limits: %+v", o)
	}
}

// An outgoing connection sends its open first, with the hostname that it wants.
func TestOutgoing(t *testing.T) {
	g := newRig(t, nil)
	w := newWire()
	o := connOptions(g)
	o.Incoming, o.Hostname = false, "broker"
	var opened string
	o.Opened = func(open *amqp.Open, text func() string) { opened = open.ContainerID + " " + text() }
	c := g.r.NewConn(o, w)
	c.Start()
	out, _ := w.take()
	p, _, err := amqp.DecodePerformative(out[8:])
	if open, ok := p.(*amqp.Open); err != nil || !ok || open.Hostname != amqp.Some("broker") {
		t.Errorf("first frame %+v, %v", p, err)
	}
	if c.hasOpened() {
		t.Error("the connection counts as open before the peer's open has arrived")
	}
	c.Begin()
	c.Input(amqp.AppendFrame(nil, 0, 0, &amqp.Open{ContainerID: "b"}))
	c.End()
	if !c.hasOpened() || !strings.HasPrefix(opened, "b Connection Opened: dir=out ") {
		t.Errorf("opened %v: %q", c.hasOpened(), opened)
	}
	if out, _ := w.take(); len(out) != 0 {
		t.Errorf("wrote %x", out)
	}
	c.Done()
}

// Deliveries beyond the link credit, which RabbitMQ sends, are accepted and deducted from the returned credit (CFG R25).
func TestBeyondCredit(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 })
	r := g.peer(nil).receiver("q", 1000)
	s := a.sender("q")
	const beyond = 12
	for range 10 + beyond {
		s.sendAnyway("x")
	}
	g.run()
	if s.detach != nil || len(r.got) != 10+beyond {
		t.Fatalf("%d messages arrived, detach %+v; want all messages and no detach", len(r.got), s.detach)
	}
	for i := range 10 + beyond {
		r.sendDisposition(i, i, amqp.StateAccepted, true)
		g.run()
		if want := uint32(max(0, i+1-beyond)); s.l.Credit() != want {
			t.Fatalf("credit %d with %d settled, want %d", s.l.Credit(), i+1, want)
		}
	}
}

// sendAnyway sends a message whether there is credit or not.
func (e *end) sendAnyway(body string) {
	d := &amqp.OutDelivery{}
	e.l.Start(d)
	e.l.SendFrames(d, true, true, plain(body), 1<<20)
}

// A sender that keeps sending without credit loses that link and nothing else (CFG R25).
func TestOverrun(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 3 })
	r := g.peer(nil).receiver("q", 100)
	s, other := a.sender("q"), a.sender("q")
	const most = 3 + 4*3 + 50 // deliveries that the router takes
	for range most + 2 {
		s.sendAnyway("x")
	}
	g.run()
	if s.detach == nil || s.detach.Error == nil || s.detach.Error.Condition != amqp.ErrCondTransferLimitExceeded {
		t.Fatalf("detach %+v", s.detach)
	}
	if len(r.got) != most {
		t.Errorf("%d messages arrived, want %d", len(r.got), most)
	}
	if other.detach != nil || a.done {
		t.Error("another link or the connection has ended; want only the sender's link detached")
	}
	if n := len(g.links()); n != 2 {
		t.Errorf("%d links are left, want 2", n)
	}
	r.sendDisposition(0, most-1, amqp.StateAccepted, true) // the sender's link is gone
	if n := r.out().load.Load(); n != 0 {
		t.Errorf("the receiver's load is %d, want 0", n)
	}
}

// An edge router's heartbeat may be as late as the idle timeout allows (EDGE 6.2).
func TestHeartbeatOnSlowNetwork(t *testing.T) {
	for _, tt := range []struct {
		role  Role
		idle  time.Duration
		limit time.Duration
	}{{RoleEdge, 16 * time.Second, 16 * time.Second}, {RoleEdge, 4 * time.Second, 8 * time.Second}, {RoleEdge, 0, 8 * time.Second}, {RoleNormal, 16 * time.Second, 8 * time.Second}} {
		g := newRig(t, nil)
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.IdleTimeout = tt.role, tt.idle })
		p.sender(edgeHeartbeat)
		now := g.r.now()
		if g.r.heartbeats.check(now + int64(tt.limit) - 1e9); p.w.cut {
			t.Errorf("%v with an idle time-out of %v was disconnected too early", tt.role, tt.idle)
		}
		if g.r.heartbeats.check(now + int64(tt.limit) + 1e9); !p.w.cut {
			t.Errorf("%v with an idle time-out of %v was not disconnected", tt.role, tt.idle)
		}
	}
}

// An edge router that delivers messages is alive, even if its heartbeats are queued far behind them on a slow network. Empty frames
// are no such evidence (EDGE 6.5).
func TestHeartbeatBehindMessages(t *testing.T) {
	for _, tt := range []struct {
		name   string
		role   Role
		brings func(p *peer, s *end)
		lives  bool
	}{
		{"an edge router's message", RoleEdge, func(_ *peer, s *end) { s.sendSettled("x") }, true},
		{"an edge router's empty frame", RoleEdge, func(p *peer, _ *end) { p.eng.Heartbeat() }, false},
		{"a client's message", RoleNormal, func(_ *peer, s *end) { s.sendSettled("x") }, false},
	} {
		g := newRig(t, nil)
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = tt.role })
		g.peer(nil).receiver("q", 10)
		s := p.sender("q")
		p.sender(edgeHeartbeat)
		g.run()
		ago := g.r.now() - 100e9
		p.c.lastNonEmptyRead.Store(ago)
		tt.brings(p, s) // first, because the router may check at any time
		g.run()
		g.r.heartbeats.mu.Lock()
		g.r.heartbeats.byConn[p.c.opts.ID] = heartbeatState{ago, p.c.heartbeatTimeout()}
		g.r.heartbeats.mu.Unlock()
		g.r.resumedAt.Store(ago)
		g.r.heartbeats.check(g.r.now())
		eventually(t, tt.name, func() bool { _, cut := p.w.take(); return cut != tt.lives })
	}
}

// A sender to the heartbeat endpoint has its connection monitored. Receivers and anonymous messages cannot reach the endpoint (RT
// X9, X10).
func TestHeartbeatEndpoint(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	s := a.sender(edgeHeartbeat)
	s.wantCredit(t, heartbeatCredit, false)
	for i := range 5 {
		x := s.send(fmt.Sprint(i))
		s.sendSettled("x")
		g.run()
		wantDispositions(t, []*sent{x}, "accepted settled")
		s.wantCredit(t, heartbeatCredit, false)
	}
	e := a.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(edgeHeartbeat)}})
	x := a.sender("").transfer(&amqp.OutDelivery{}, addressed(edgeHeartbeat, ""))
	g.run()
	if e.detach == nil || !e.detach.Closed || e.detach.Error != nil {
		t.Errorf("receiver: detach %+v", e.detach)
	}
	wantDispositions(t, []*sent{x}, "released settled")
	now := g.r.now()
	if next := g.r.heartbeats.check(now); next == 0 || a.w.cut {
		t.Errorf("next %d, cut %v", next, a.w.cut)
	}
	g.r.heartbeats.check(now + int64(minHeartbeatTimeout) + 1e9)
	g.run()
	if !a.done || a.closed != nil {
		t.Errorf("silent peer: connection ended: %v, close frame %v", a.done, a.closed)
	}
	if next := g.r.heartbeats.check(now + 100e9); next != 0 {
		t.Errorf("the next heartbeat check is at %d, want none", next)
	}
	b := g.peer(nil)
	b.sender(edgeHeartbeat).close()
	g.r.heartbeats.check(now + 200e9)
	g.run()
	if b.done {
		t.Error("the connection was closed although its heartbeat link had been detached")
	}
}

// Only the start of many or long properties is logged, and the rest is not even formatted.
func TestPropsText(t *testing.T) {
	if got := formatProperties(amqp.Map{{Key: amqp.Symbol("a"), Value: "x"}, {Key: amqp.Symbol("b"), Value: int32(1)}}); got != `{:a="x", :b=1}` {
		t.Errorf("two properties are formatted as %s", got)
	}
	many := make(amqp.Map, 100000)
	for i := range many {
		many[i] = amqp.MapEntry{Key: amqp.Symbol("key"), Value: "é"}
	}
	got := ""
	if n := alloctest.Count(1, func() { got = formatProperties(many) }); n > maxLoggedProperties {
		t.Errorf("%v allocations", n)
	}
	if len(got) > maxLoggedProperties+10 || !strings.HasSuffix(got, "...}") {
		t.Errorf("%d bytes, at the end %q", len(got), got[len(got)-20:])
	}
}
