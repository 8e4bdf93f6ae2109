package router

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"qdrouter/amqp"
)

// pause makes the router busy and keeps its flushers from starting, so that delayed output stays where it is.
func (g *rig) pause() {
	g.run()
	g.busy, g.paused = true, true
	for i := range g.r.shards {
		g.r.shards[i].flusher.pending.Store(true)
	}
}

func (g *rig) resume() {
	g.paused = false
	for i := range g.r.shards {
		g.r.shards[i].flusher.wake <- struct{}{}
	}
	g.run()
}

// countWrites returns the number of writes to the peer from now on.
func (p *peer) countWrites() *int {
	n := new(int)
	p.w.hook = func([]byte) { *n++ }
	return n
}

func TestBusyRouterCoalescesWritesInOrder(t *testing.T) {
	g := newRig(t, nil)
	r := g.peer(nil).receiver("q", 1000)
	var senders []*end
	for range 20 {
		senders = append(senders, g.peer(nil).sender("q"))
	}
	g.pause()
	writes := r.p.countWrites()
	var want []string
	var all []*sent
	for round := range 3 {
		for i, s := range senders {
			want = append(want, fmt.Sprint(round, "/", i))
			all = append(all, s.send(want[len(want)-1]))
		}
		g.run()
	}
	wantBodies(t, r)
	g.resume()
	wantBodies(t, r, want...)
	if *writes != 1 {
		t.Errorf("%d writes for 60 reads, want 1", *writes)
	}
	r.sendDisposition(0, len(r.got)-1, amqp.StateAccepted, true)
	wantDispositions(t, all, "accepted settled")
}

func TestBusyRouterWritesLargeOutputAtOnce(t *testing.T) {
	g := newRig(t, nil)
	r, s := g.peer(nil).receiver("q", 10), g.peer(nil).sender("q")
	g.pause()
	s.send("small")
	s.send(large + large + large)
	g.run()
	wantBodies(t, r, "small", large+large+large)
}

// Delayed output precedes the close frame, whichever end closes and however.
func TestBusyRouterWritesDelayedOutputBeforeTheClose(t *testing.T) {
	for name, end := range map[string]func(*rig, *peer){
		"the peer closes":   func(g *rig, p *peer) { p.eng.Close(nil) },
		"the router closes": func(g *rig, p *peer) { p.c.Close(nil) },
		"a protocol error":  func(g *rig, p *peer) { p.eng.Out = append(p.eng.Out, 0, 0, 0, 8, 2, 7, 0, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, nil)
			r, s := g.peer(nil).receiver("q", 10), g.peer(nil).sender("q")
			g.pause()
			s.sendSettled("last words")
			g.run()
			written := []byte{}
			r.p.w.hook = func(p []byte) { written = append(written, p...) }
			end(g, r.p)
			g.run()
			if r.p.closed == nil || len(written) < len("last words") || written[10] != amqp.CodeTransfer {
				t.Errorf("closed %v after %q", r.p.closed, written)
			}
			g.resume()
		})
	}
}

// A connection that is lost while it is in a flusher's list fails its deliveries like any other.
func TestBusyRouterLosesAConnectionWithDelayedOutput(t *testing.T) {
	g := newRig(t, nil)
	r, s := g.peer(nil).receiver("q", 10), g.peer(nil).sender("q")
	g.pause()
	x := s.send("x")
	g.run()
	r.p.die()
	g.resume()
	wantDispositions(t, []*sent{x}, "modified failed settled")
}

func TestBusyRouterSendsHeartbeatsWithoutTheFlusher(t *testing.T) {
	g := newRig(t, nil)
	r := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.IdleTimeout = 80000 }).receiver("q", 10)
	s := g.peer(nil).sender("q")
	g.pause()
	s.send("x")
	g.run()
	r.p.c.tick(r.p.c.lastWrite.Load() + 40e9)
	if out, _ := r.p.w.take(); len(out) == 0 {
		t.Error("nothing is written when the heartbeat is due")
	}
}

// A consumer that does not read stalls and later resumes, as it does when every write is immediate (RT F93).
func TestBusyRouterIsolatesSlowConsumers(t *testing.T) {
	for _, way := range stallCauses {
		t.Run(way.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: Multicast, Priority: -1})
				slow := g.peer(way.edit)
				stuck, healthy := slow.receiver("q", 1000000), g.peer(nil).receiver("q", 1000000)
				s := g.peer(nil).sender("q")
				g.busy = true
				way.stop(slow)
				sent := 0
				for ; s.l.Credit() > 0; sent++ {
					s.sendSettled(large)
					g.run()
				}
				slow.stall()
				slow.later(unwritableAfter)
				s.wantCredit(t, 250, false)
				way.on(slow)
				g.run()
				s.sendSettled("after")
				g.run()
				if len(healthy.got) != sent+1 || !slices.Contains(stuck.bodies(), "after") {
					t.Errorf("the healthy consumer got %d of %d, and the slow one %d", len(healthy.got), sent+1, len(stuck.got))
				}
			})
		})
	}
}

// Output that another router or the core causes reaches other routers without a flusher.
func TestControlTrafficIsNeverDelayed(t *testing.T) {
	for _, tt := range []struct {
		from, to Role
		delayed  bool
	}{
		{RoleNormal, RoleNormal, true}, {RoleNormal, RoleInterRouter, true}, {RoleInterRouter, RoleNormal, true},
		{RoleInterRouter, RoleInterRouter, false}, {RoleEdge, RoleInterRouter, false}, {RoleInterRouter, RoleEdge, false},
	} {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		as := func(role Role) *Conn { return g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = role }).c }
		from, to := as(tt.from), as(tt.to)
		g.pause()
		from.reader.coalesce = true
		b := g.r.newBatch()
		b.writes = from.reader.writePolicy()
		b.scheduleFlush(to)
		b.run()
		lc := to.lock()
		if lc.flushDue != tt.delayed {
			t.Errorf("from %v to %v: delayed %t", tt.from, tt.to, lc.flushDue)
		}
		lc.unlock()
	}
	g := newRig(t, nil)
	p := g.peer(nil)
	g.pause()
	p.receiver("q", 1) // fails the test without the core's answer
}

func TestShardIsBusyOnlyWithManyConnectionsInOneBurst(t *testing.T) {
	for _, tt := range []struct {
		name        string
		connections int
		gap         int64
		flushing    bool
		want        bool
	}{
		{"few connections without a pause", busyConnections, 0, false, false},
		{"many without a pause", busyConnections + 1, burstGap, false, true},
		{"many with pauses", 100, burstGap + 1, false, false},
		{"many, while the flusher fills the pauses", 100, 1e6, true, true},
	} {
		var m loadMeter
		slots, now, busy := make([]readSlot, tt.connections), int64(1e9), false
		for i := range 10 * len(slots) {
			busy = m.begin(&slots[i%len(slots)], now, tt.flushing && i > 0)
			m.end(now + 1000)
			now += 1000 + tt.gap
		}
		if busy != tt.want {
			t.Errorf("%s: busy %t", tt.name, busy)
		}
		if m.begin(&slots[0], now+1e6, false) {
			t.Errorf("%s: still busy after a pause", tt.name)
		}
	}
}
