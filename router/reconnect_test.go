package router

import (
	"cmp"
	"slices"
	"testing"

	"qdrouter/amqp"
)

// client returns a peer that is authenticated as user.
func (g *rig) client(user string) *peer {
	return g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.User, o.Name, cfg.Hostname = user, "clients", "acme" })
}

// awaitClosed waits until the router has closed the connection, with the given reason or else the standard one.
func (p *peer) awaitClosed(reason string) {
	p.g.t.Helper()
	eventually(p.g.t, "the connection is closed", func() bool { p.g.run(); return p.done })
	reason = cmp.Or(reason, "an operator has asked the client to reconnect")
	if p.closed == nil || p.closed.Error.Condition != amqp.ErrCondConnectionForced || p.closed.Error.Description != reason {
		p.g.t.Errorf("closed with %+v", p.closed)
	}
	if !p.c.SeenOff() {
		p.g.t.Error("the connection counts as failed")
	}
}

// A sender's connection is closed once its messages have outcomes and it has no credit, so that nothing is in flight.
func TestReconnectOfSender(t *testing.T) {
	g := newRig(t, nil)
	r := g.client("bob").receiver("q", 10)
	s := g.client("alice").sender("q")
	first := s.sendN(1)
	g.run()
	if _, err := g.r.AddReconnect(Reconnect{User: "alice", PerSecond: 10, Reason: "new password"}, 0); err != nil {
		t.Fatal(err)
	}
	g.run()
	if !s.l.Drain {
		t.Fatal("the sender was not asked to drain its credit")
	}
	last := s.sendN(1) // a message that was already in flight
	s.l.Drained()
	g.run()
	if len(r.got) != 2 || s.p.closed != nil {
		t.Fatalf("%d messages arrived, closed %v", len(r.got), s.p.closed)
	}
	if s.l.Credit() != 0 {
		t.Errorf("the sender has credit %d, want 0", s.l.Credit())
	}
	r.sendDisposition(0, 1, amqp.StateAccepted, true)
	s.p.awaitClosed("new password")
	wantDispositions(t, slices.Concat(first, last), "accepted settled")
}

// A receiver gets no more messages, may settle those that it has, and is then closed. Replies to its dynamic address arrive until
// the end.
func TestReconnectOfReceiver(t *testing.T) {
	g := newRig(t, nil)
	s := g.client("bob").sender("q")
	r := g.client("alice").receiver("q", 10)
	answers := r.p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Dynamic: true}})
	answers.grant(10)
	first := s.sendN(1)
	g.run()
	other := g.client("bob").receiver("q", 10)
	if _, err := g.r.AddReconnect(Reconnect{User: "alice", PerSecond: 10}, 0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the receiver is removed from its address", func() bool { g.run(); return g.addressInfo("M0q").Subscribers == 1 })
	s.sendN(5)
	answer := g.client("bob").sender(answers.answer.Source.Address.V).sendN(1)
	g.run()
	if len(r.got) != 1 || len(other.got) != 5 || len(answers.got) != 1 {
		t.Errorf("got %d messages, %d at the other receiver and %d replies; want 1, 5 and 1", len(r.got), len(other.got), len(answers.got))
	}
	r.sendDisposition(0, 0, amqp.StateAccepted, true)
	answers.sendDisposition(0, 0, amqp.StateAccepted, true)
	r.p.awaitClosed("")
	wantDispositions(t, slices.Concat(first, answer), "accepted settled")
}

// A reconnect selects existing clients by listener, user and vhost. The requester and routers stay connected.
func TestReconnectSelection(t *testing.T) {
	for _, tt := range []struct {
		name string
		of   Reconnect
		want int
	}{
		{"all", Reconnect{}, 4},
		{"a listener", Reconnect{Listener: "clients"}, 3},
		{"a user", Reconnect{User: "alice"}, 2},
		{"a vhost", Reconnect{Vhost: "acme"}, 3},
		{"a user of a vhost", Reconnect{Vhost: "acme", User: "bob"}, 1},
		{"no match", Reconnect{User: "carol"}, 0},
	} {
		g := newRig(t, nil)
		peers := []*peer{g.client("alice"), g.client("alice"), g.client("bob"), g.peer(nil)}
		stay := []*peer{
			g.client("alice"),
			g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleInterRouter }),
			g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Incoming = false }),
		}
		tt.of.PerSecond = 1000
		x, err := g.r.AddReconnect(tt.of, stay[0].c.opts.ID)
		if err != nil || int(x.Connections) != tt.want {
			t.Errorf("%s: selected %d connections, want %d; %v", tt.name, x.Connections, tt.want, err)
		}
		eventually(t, "all selected connections are closed", func() bool { g.run(); return int(g.r.Reconnects()[0].Gone) == tt.want })
		gone := 0
		for _, p := range peers {
			if p.done {
				gone++
			}
		}
		if gone != tt.want || slices.ContainsFunc(stay, func(p *peer) bool { return p.done }) {
			t.Errorf("%s: %d connections were closed, want %d and none of the exempt ones", tt.name, gone, tt.want)
		}
	}
}

// Clients are closed at a limited rate. Those that have not been reached when the reconnect is deleted stay connected.
func TestReconnectRateLimit(t *testing.T) {
	g := newRig(t, nil)
	var peers []*peer
	for range 25 { // it would take as many seconds
		peers = append(peers, g.client("a"))
	}
	x, err := g.r.AddReconnect(Reconnect{Name: "x", PerSecond: 1}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.r.AddReconnect(Reconnect{Name: "x", PerSecond: 1}, 0); err != ErrNameConflict {
		t.Errorf("duplicate name: %v, want ErrNameConflict", err)
	}
	if _, err := g.r.AddReconnect(Reconnect{PerSecond: 1001}, 0); err != errPerSecond {
		t.Errorf("perSecond 1001: %v, want ErrPerSecond", err)
	}
	peers[0].awaitClosed("")
	if got := g.r.Reconnects(); len(got) != 1 || got[0].Connections != 25 {
		t.Errorf("got %+v, want one reconnect of 25 connections", got)
	}
	if err := g.r.DeleteReconnect(x.ID); err != nil {
		t.Error(err)
	}
	if err := g.r.DeleteReconnect(x.ID); err != ErrNotFound {
		t.Errorf("second delete: %v, want ErrNotFound", err)
	}
	g.run()
	if peers[24].done {
		t.Error("the last client was closed, although the reconnect was deleted before its turn")
	}
}
