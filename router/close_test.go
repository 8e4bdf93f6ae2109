package router

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
)

// Close notifies every connection and ends every goroutine. Later connections are refused at once.
func TestRouterClose(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	b.receiver("q", 1)
	a.sender("q").sendN(3)
	g.run()
	done := make(chan struct{})
	go func() { g.r.Close(); close(done) }()
	for closed := false; !closed; {
		select {
		case <-done:
			closed = true
		default:
			a.pump()
			b.pump()
		}
	}
	for _, p := range g.peers {
		if p.closed == nil || p.closed.Error == nil || p.closed.Error.Condition != amqp.ErrCondConnectionForced || p.closed.Error.Description != "router is shutting down" {
			t.Errorf("the peer got the close %+v, want amqp:connection:forced with the shutdown reason", p.closed)
		}
		if !p.done {
			t.Error("a connection is left")
		}
	}
	for range 2 { // connections that start and end after Close must not confuse it
		w := newWire()
		c := g.r.NewConn(connOptions(g), w)
		if !w.cut {
			t.Error("a connection that started after Close was not disconnected")
		}
		c.Begin()
		c.Input(amqp.AppendFrame(nil, 0, 0, &amqp.Open{ContainerID: "late"}))
		c.End()
		c.Done()
		c.Done()
	}
	g.r.Close()
	if n := g.r.Stats().ConnectionCount; n != 0 {
		t.Errorf("%d connections", n)
	}
}

// Close cuts a peer that does not answer.
func TestRouterCloseCuts(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	done := make(chan struct{})
	go func() { g.r.Close(); close(done) }()
	eventually(t, "the peer to be disconnected", func() bool {
		a.w.mu.Lock()
		defer a.w.mu.Unlock()
		return a.w.cut
	})
	a.die()
	<-done
}

// A connection leaves nothing behind, whatever its state when the socket is lost.
func TestConnectionLost(t *testing.T) {
	states := map[string]func(g *rig, p *peer){
		"open":               func(g *rig, p *peer) {},
		"attach in flight":   func(g *rig, p *peer) { p.attach(amqp.RoleSender, amqp.Attach{Target: target("q")}); p.pump() },
		"attached":           func(g *rig, p *peer) { p.sender("q"); p.receiver("q", 5); p.sender("") },
		"refused":            func(g *rig, p *peer) { p.attach(amqp.RoleReceiver, amqp.Attach{}); g.run() },
		"deliveries waiting": func(g *rig, p *peer) { p.receiver("q", 0); p.sender("q").sendN(3); g.run() },
		"deliveries unsettled": func(g *rig, p *peer) {
			p.receiver("q", 2)
			p.sender("q").sendN(3)
			g.run()
		},
		"half a message": func(g *rig, p *peer) {
			p.receiver("q", 2)
			p.sender("q").start(&amqp.OutDelivery{}).more(plain(strings.Repeat("x", 3000))[:1000])
			g.run()
		},
		"half a stream": func(g *rig, p *peer) {
			p.receiver("q", 2)
			p.sender("q").start(&amqp.OutDelivery{}).more(bigMessage(300000)[:200000])
			g.run()
		},
		"half a frame": func(g *rig, p *peer) {
			p.in = append(p.in, amqp.AppendFrame(nil, 0, 0, &amqp.Begin{})[:7]...)
			p.feed()
		},
		"full socket": func(g *rig, p *peer) {
			p.receiver("q", 50)
			s := p.sender("q")
			p.w.fullAfter(70)
			s.sendN(20)
			g.run()
		},
		"session ended": func(g *rig, p *peer) { p.receiver("q", 1); p.s.End(nil); g.run() },
		"close in flight": func(g *rig, p *peer) {
			p.sender("q")
			p.c.Close(&amqp.Error{Condition: "x:y"})
		},
		"broken socket": func(g *rig, p *peer) {
			p.w.mu.Lock()
			p.w.err = errors.New("broken pipe")
			p.w.mu.Unlock()
			p.eng.Out = amqp.AppendFlowFrame(p.eng.Out, 0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(0)), IncomingWindow: 1000, Echo: true})
			p.pump()
		},
	}
	for name, state := range states {
		for _, way := range []string{"drop", "kill", "protocol error"} {
			t.Run(name+", "+way, func(t *testing.T) {
				g := newRig(t, nil)
				base := g.r.Stats()
				p := g.peer(nil)
				state(g, p)
				switch {
				case way == "drop":
					p.die()
				case way == "kill":
					g.r.KillConnection(p.c.Number(), 0)
				case !p.done:
					p.in = append(p.in, 0, 0, 0, 1, 2, 0, 0, 0)
					p.feed()
				}
				g.run()
				if !p.done {
					p.die() // a full or broken socket does not report the cut
				}
				g.awaitCore()
				s := g.r.Stats()
				if s.AddrCount != base.AddrCount || s.LinkCount != 0 || s.ConnectionCount != 0 {
					t.Errorf("%d addresses (want %d), %d links and %d connections remain", s.AddrCount, base.AddrCount, s.LinkCount, s.ConnectionCount)
				}
			})
		}
	}
}

// Kill cuts a connection without a close frame (RT E6). Some connections must not be killed.
func TestKill(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	if err := g.r.KillConnection(99, 1); err != ErrNotFound {
		t.Errorf("no such connection: %v", err)
	}
	router := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleInterRouter })
	if err := g.r.KillConnection(router.c.Number(), 1); err != ErrForbidden {
		t.Errorf("a router's connection: %v", err)
	}
	edge := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge })
	for _, p := range []*peer{a, edge} { // an edge router reconnects, and gets its current rights
		if err := g.r.KillConnection(p.c.Number(), 7); err != nil {
			t.Error(err)
		}
	}
	g.run()
	if !edge.done {
		t.Error("the edge router's connection still exists after Kill")
	}
	if a.closed != nil || !a.done {
		t.Errorf("connection ended: %v, close frame %+v", a.done, a.closed)
	}
	if lines := g.log.take("ROUTER_CORE"); !slices.Contains(lines, "[C1] Connection force-closed by request from connection [C7]") {
		t.Errorf("log %q", lines)
	}
}

// A connection that has ended is not woken again, even if other connections still had work for it.
func TestDeadConnectionIsNotWoken(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	b.receiver("q", 0)
	s := a.sender("q")
	s.sendSettled("1") // is queued, which schedules a stall check
	g.run()
	g.r.timers.mu.Lock()
	if b.c.timer.index == 0 {
		t.Error("no timer is scheduled for the connection")
	}
	g.r.timers.mu.Unlock()
	b.die()
	g.run()
	g.r.timers.mu.Lock()
	if b.c.timer.index != 0 {
		t.Error("a timer is still scheduled for a closed connection")
	}
	g.r.timers.mu.Unlock()
	s.wantCredit(t, 250, false)
}

// A peer that provokes replies and never reads is cut off before it fills the router's memory. Messages to it stop much earlier.
func TestPeerThatDoesNotRead(t *testing.T) {
	testsize.Heavy(t)
	floods := map[string]func(p *peer, i uint32){
		"attaches": func(p *peer, i uint32) {
			name := fmt.Sprint(i)
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: name, Handle: 100, Role: amqp.RoleReceiver,
				Source: &amqp.Source{Address: amqp.Some(name + strings.Repeat("x", 4000))}})
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
		},
		"outcomes": func(p *peer, i uint32) { // of messages that are alternately rejected and released; the session window bounds them
			for n := range uint32(100) {
				to := []string{"", "nobody"}[n%2]
				p.eng.Out = amqp.AppendTransferFrame(p.eng.Out, 0, &amqp.Transfer{Handle: 0, DeliveryID: amqp.Some(100*i + n), DeliveryTag: []byte{1}}, addressed(to, ""))
			}
		},
	}
	for name, flood := range floods {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, func(o *Options) { o.Log = silent{} })
			a, b := g.peer(nil), g.peer(nil)
			b.receiver("q", 5000)
			b.sender("")
			s := a.sender("q")
			b.w.fullAfter(0)
			for range 250 {
				s.sendSettled(string(make([]byte, 15000)))
			}
			g.run()
			most := 0
			for i := uint32(0); !b.done && i < 20000; i++ {
				flood(b, i)
				b.pump()
				lc := b.c.lock()
				most = max(most, len(lc.eng.Out))
				lc.unlock()
				if i%16 == 0 {
					g.awaitCore()
				}
			}
			if !b.done || most > maxOutputBytes+1<<20 {
				t.Fatalf("done %v after %d bytes of output", b.done, most)
			}
			g.run()
			s.wantCredit(t, 250, false)
		})
	}
}
