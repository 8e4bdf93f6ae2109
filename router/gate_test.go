package router

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// Policy sees the peer's open before the router's open, which carries the peer's limits, is sent. The connection's vhost is its
// tenant (CFG P4, U2, SEC 7.2).
func TestAdmission(t *testing.T) {
	var asked []Opening
	left := 0
	g := newRig(t, func(o *Options) {
		o.Admit = func(p *Opening) Admission {
			asked = append(asked, *p)
			asked[len(asked)-1].Conn = nil
			return Admission{Vhost: "acme", MaxFrameSize: 2000, MaxSessions: 3, SessionWindow: 5000, Leave: func() { left++ }}
		}
	})
	p := g.peer(func(o *ConnOptions, c *amqp.ConnConfig) {
		o.MultiTenant, o.PolicyVhost, c.Hostname = true, "other", "alias"
	})
	if want := (Opening{Incoming: true, Vhost: "other", Hostname: "alias", Host: "127.0.0.1:1", User: "anonymous"}); len(asked) != 1 || asked[0] != want {
		t.Errorf("asked about %+v, want %+v", asked, want)
	}
	if o := p.eng.Remote; o.MaxFrameSize.V != 2000 || o.ChannelMax.V != 2 {
		t.Errorf("the router's open has max-frame-size %d and channel-max %d, want 2000 and 2", o.MaxFrameSize.V, o.ChannelMax.V)
	}
	if w := p.s.OutWindow(); w != 2 {
		t.Errorf("the session's window is %d frames, want 5000/2000", w)
	}
	p.sender("q")
	if key := g.r.Links()[0].OwningAddr; key != "M0acme/q" {
		t.Errorf("the tenant's address is %s", key)
	}
	p.eng.Close(nil)
	g.run()
	if p.die(); left != 1 {
		t.Errorf("policy was notified of the connection's end %d times, want once", left)
	}
}

// A refused peer gets an open and a close without the detailed reason. It is cut if it does not answer (CFG P11).
func TestAdmissionRefused(t *testing.T) {
	left := 0
	g := newRig(t, func(o *Options) {
		o.Admit = func(*Opening) Admission {
			return Admission{Refused: "maxConnections 3 of vhost v", Leave: func() { left++ }}
		}
	})
	p := g.peer(nil)
	if p.eng.Remote == nil || p.eng.Remote.ContainerID != "R" {
		t.Errorf("the router's open is %+v", p.eng.Remote)
	}
	if p.closed == nil || p.closed.Error == nil || p.closed.Error.Error() != errDisallowed.Error() {
		t.Errorf("the close is %+v", p.closed)
	}
	if !p.done || p.c.Disallowed() == nil || p.c.Disallowed().Why != "maxConnections 3 of vhost v" || left != 1 {
		t.Errorf("connection ended: %v, reason %v, policy notified %d times", p.done, p.c.Disallowed(), left)
	}
	if n := len(g.r.Connections()); n != 0 {
		t.Errorf("%d connections are open, want 0", n)
	}
	lines := strings.Join(g.log.take("POLICY"), "\n")
	if !strings.Contains(lines, "DENY AMQP Open for user 'anonymous', rhost '127.0.0.1', vhost '': maxConnections 3 of vhost v") {
		t.Errorf("the log says %q", lines)
	}

	w, refusedAt := newWire(), g.r.now() // a peer that never answers
	c := g.r.NewConn(connOptions(g), w)
	c.Begin()
	c.Input(amqp.AppendFrame(nil, 0, 0, &amqp.Open{ContainerID: "mute"}))
	c.End()
	next := c.tick(refusedAt) // for any other deadline of the connection
	if w.cut || next < refusedAt+int64(closeWait) || next > g.r.now()+int64(closeWait) {
		t.Errorf("before the peer could answer, cut is %v and the next tick is after %v, want false and %v", w.cut, time.Duration(next-refusedAt), closeWait)
	}
	if c.tick(next); !w.cut {
		t.Error("a refused peer that never answers was not disconnected")
	}
	c.Done()
}

// underRights returns a rig whose peers have these rights, and the counters of their denials.
func underRights(t *testing.T, rights Rights) (*rig, *Denials) {
	denials := new(Denials)
	rights.Group = "group 'staff' of vhost 'v'"
	return newRig(t, func(o *Options) {
		o.Admit = func(*Opening) Admission {
			return Admission{Vhost: "v", Rights: &rights, Denials: denials, MaxSessions: 3, Leave: func() {}}
		}
	}), denials
}

// A peer that exceeds the session limit loses the connection, and the denial is counted if policy set the limit.
func TestSessionLimit(t *testing.T) {
	g, denials := underRights(t, Rights{})
	p := g.peer(nil)
	p.in = amqp.AppendFrame(nil, 0, 3, &amqp.Begin{})
	p.feed()
	if d := p.c.Disallowed(); d == nil || d.Why != "maxSessions 3 of group 'staff' of vhost 'v'" || d.Told.Condition != amqp.ErrCondFramingError {
		t.Errorf("the denial is %v, want maxSessions with a framing error", d)
	}
	if !p.done || denials.Sessions.Load() != 1 || !strings.HasSuffix(g.log.take("POLICY")[0], "maxSessions 3") {
		t.Errorf("done %v, counted %d", p.done, denials.Sessions.Load())
	}
}

// A link limit counts only the peer's current links: not those that were refused, detached or lost with their session, nor those
// that the router attached (SEC 6.2). A refusal records the client and the setting.
func TestLinkLimit(t *testing.T) {
	g, denials := underRights(t, Rights{Sources: address.NewList([]string{"*"}), Targets: address.NewList([]string{"*"}), MaxSenders: 2, MaxReceivers: 1})
	p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.User = "joe" })
	admitted := func(e *end) bool { g.run(); return e.answer != nil && e.detach == nil }
	send := func(s *amqp.Session) *end {
		return p.attachOn(s, amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("q")})
	}
	other := p.begin()
	first := send(p.s)
	if !admitted(first) || !admitted(send(other)) || admitted(send(p.s)) || admitted(send(other)) {
		t.Fatal("want exactly the first two of four senders admitted")
	}
	first.l.Detach(true, nil)
	if !admitted(send(p.s)) || admitted(send(p.s)) {
		t.Fatal("want exactly one more sender admitted after a detach")
	}
	other.End(nil)
	again := p.begin()
	if !admitted(send(again)) { // all in one read of the router
		t.Fatal("the links of an ended session still count towards the limit")
	}
	p.receiver("q", 1)
	if admitted(p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("r")}, Target: &amqp.Target{}})) {
		t.Fatal("a second receiver is admitted")
	}
	if s, r := denials.Senders.Load(), denials.Receivers.Load(); s != 3 || r != 1 {
		t.Errorf("denials of %d senders and %d receivers were counted, want 3 and 1", s, r)
	}
	f := g.r.Failures()
	last := f.Recent[len(f.Recent)-1]
	if last.Reason != "amqp:resource-limit-exceeded: link disallowed by local policy: maxReceivers 1 of group 'staff' of vhost 'v'" || last.User != "joe" || last.Address != "r" {
		t.Errorf("the last failure is %+v", last)
	}
	p.eng.Close(nil)
	g.run()
	lines := g.log.take("POLICY")
	if last := lines[len(lines)-1]; !strings.HasSuffix(last, "Connection '127.0.0.1:1' closed with resources n_sessions=2, n_senders=2, n_receivers=1, "+
		"sessions_denied=0, senders_denied=3, receivers_denied=1, max_message_size_denied:0") {
		t.Errorf("the last line is %q", last)
	}
	if lines = lines[:len(lines)-1]; len(lines) != 4 || !strings.HasSuffix(lines[3], "DENY AMQP Attach receiver for user 'joe', rhost '127.0.0.1', vhost 'v' based on maxReceivers limit") {
		t.Errorf("the log says %q", lines)
	}
}

// An anonymous sender may send only to its targets (CFG P21), and no client may use another's user-id (CFG U6). The credit of each
// refused message is returned.
func TestMessageRights(t *testing.T) {
	g, _ := underRights(t, Rights{Sources: address.NewList([]string{"*"}), Targets: address.NewList([]string{"open"}), AnonymousSender: true})
	p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.User = "joe" })
	r := p.receiver("open", 1000)
	anon, to := p.sender(""), p.sender("open")
	message := func(user, address string) []byte {
		p := amqp.Properties{}
		if user != "" {
			p.UserID = []byte(user)
		}
		if address != "" {
			p.To = amqp.Some(address)
		}
		return append(p.Append(nil), plain("x")...)
	}
	const target, user = `rejected amqp:unauthorized-access "policy violation on target" settled`, `rejected amqp:unauthorized-access "user_id proxy violation" settled`
	tests := []struct {
		from    *end
		payload []byte
		want    string
	}{
		{anon, message("", "open"), ""},
		{anon, message("joe", "open"), ""},
		{anon, message("", "shut"), target},
		{anon, message("", "amqp:/shut"), target},
		{anon, message("ann", "open"), user},
		{to, message("joe", ""), ""},
		{to, message("", ""), ""},
		{to, message("ann", ""), user},
		{to, plain("x"), ""},
	}
	for range 300 { // more than the credit
		for _, tt := range tests {
			if tt.want == "" {
				continue
			}
			x := tt.from.transfer(&amqp.OutDelivery{}, tt.payload)
			g.run()
			wantDispositions(t, []*sent{x}, tt.want)
		}
	}
	for i, tt := range tests {
		if tt.want == "" {
			x := tt.from.transfer(&amqp.OutDelivery{}, tt.payload)
			if g.run(); len(x.dispositions) > 0 {
				t.Errorf("message %d: the router sent %q", i, x.dispositions)
			}
		}
	}
	if n := len(r.got); n != 5 {
		t.Errorf("the receiver got %d messages, want 5", n)
	}
}

// An unfinished message also ends the connection as soon as it exceeds the size limit (FC U28).
func TestMessageSizeUnfinished(t *testing.T) {
	g, _ := underRights(t, Rights{Sources: address.NewList([]string{"*"}), Targets: address.NewList([]string{"*"}), MaxMessageSize: 100_000})
	p := g.peer(nil)
	r := g.peer(nil).receiver("q", 10)
	p.sender("q").start(&amqp.OutDelivery{}).sendSome(plain(strings.Repeat("x", 100_000)), false)
	g.run()
	if p.closed == nil || !p.done || len(r.got) != 0 {
		t.Errorf("closed by %+v; the receiver has %d messages", p.closed, len(r.got))
	}
}

// A message that a later router with a lower limit has rejected is not rejected a second time.
func TestMessageSizeExceededBeyond(t *testing.T) {
	g, _ := underRights(t, Rights{Sources: address.NewList([]string{"*"}), Targets: address.NewList([]string{"*"}), MaxMessageSize: 300_000})
	p, q := g.peer(nil), g.peer(nil)
	q.onAttach = func(e *end) { e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target}) }
	g.r.SetLinkRouting(routeTo{g, q})
	s := p.sender("lr")
	r := q.routerLinks[0]
	r.grant(10)
	x := s.start(&amqp.OutDelivery{})
	x.more(plain(strings.Repeat("x", 200_000)))
	g.run()
	r.sendDisposition(0, 0, rejectOversized, true)
	x.last(make([]byte, 200_000))
	g.run()
	wantDispositions(t, []*sent{x.sent}, `rejected amqp:link:message-size-exceeded "Message size exceeded"`)
	if p.closed == nil || !p.done {
		t.Errorf("the connection is closed by %+v", p.closed)
	}
}

// An oversized message ends the connection, whether it has one frame or many. A receiver that has part of it sees it aborted, and
// earlier messages are delivered (CFG P22, RT F68, SEC 6.7).
func TestMessageSize(t *testing.T) {
	for _, limit := range []int{1000, 300_000} {
		for _, routed := range []bool{false, true} {
			name := fmt.Sprintf("limit %d, routed %v", limit, routed)
			g, denials := underRights(t, Rights{Sources: address.NewList([]string{"*"}), Targets: address.NewList([]string{"*"}), MaxMessageSize: uint64(limit)})
			p, q := g.peer(nil), g.peer(nil)
			var r, s *end
			if routed {
				q.onAttach = func(e *end) { e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target}) }
				g.r.SetLinkRouting(routeTo{g, q})
				s = p.sender("lr")
				r = q.routerLinks[0]
				r.grant(10)
			} else {
				r, s = q.receiver("q", 10), p.sender("q")
			}
			if n := s.answer.MaxMessageSize.V; n != uint64(limit) {
				t.Errorf("%s: the router's attach has max-message-size %d", name, n)
			}
			body := strings.Repeat("x", limit-8) // leave space for the section header
			s.transfer(&amqp.OutDelivery{}, plain(body))
			last := s.transfer(&amqp.OutDelivery{}, plain(body+"y"))
			g.run()
			if bodies := r.bodies(); len(bodies) != 1 || bodies[0] != body {
				t.Errorf("%s: %d messages arrived", name, len(bodies))
			}
			if limit > streamThreshold && (len(r.got) != 2 || !r.got[1].aborted) {
				t.Errorf("%s: the partly forwarded message was not aborted", name)
			}
			wantDispositions(t, []*sent{last}, `rejected amqp:link:message-size-exceeded "Message size exceeded" settled`)
			if s.detach == nil || !s.detach.Closed || s.detach.Error != nil {
				t.Errorf("%s: the detach is %+v", name, s.detach)
			}
			if p.closed == nil || p.closed.Error == nil || p.closed.Error.Error() != "amqp:connection:forced: Message size exceeded" || !p.done {
				t.Errorf("%s: the close is %+v", name, p.closed)
			}
			if d := p.c.Disallowed(); d == nil || d.Error() != fmt.Sprintf("amqp:connection:forced: Message size exceeded: maxMessageSize %d of group 'staff' of vhost 'v'", limit) {
				t.Errorf("%s: the denial is %v, want maxMessageSize", name, d)
			}
			if n := denials.Messages.Load(); n != 1 {
				t.Errorf("%s: %d counted", name, n)
			}
			p.die()
			if lines := strings.Join(g.log.take("ROUTER_CORE"), "\n"); !strings.Contains(lines, "del=2 presett=0 psdrop=0 acc=0 rej=1") {
				t.Errorf("%s: the log lacks the link's expected counters: %s", name, lines)
			}
			g.close()
		}
	}
}
