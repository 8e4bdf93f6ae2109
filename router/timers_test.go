package router

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"qdrouter/amqp"
)

// TestTimerHeap: connections wake in the order of their times, whatever was set and removed
// before.
func TestTimerHeap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var x timers
		x.init(new(Router))
		conns := make([]*Conn, 8)
		for i := range conns {
			conns[i] = &Conn{r: x.r}
		}
		want := map[*Conn]int64{}
		for range rapid.IntRange(0, 40).Draw(t, "steps") {
			c := rapid.SampledFrom(conns).Draw(t, "conn")
			at := rapid.Int64Range(1, 20).Draw(t, "at")
			switch rapid.IntRange(0, 3).Draw(t, "op") {
			case 0:
				x.remove(c)
				delete(want, c)
			case 1:
				x.wakeBy(c, at)
				if old, ok := want[c]; !ok || at < old {
					want[c] = at
				}
			default:
				x.set(c, at)
				want[c] = at
			}
		}
		if len(x.conns) != len(want) {
			t.Fatalf("%d in the heap, want %d", len(x.conns), len(want))
		}
		last := int64(0)
		for len(x.conns) > 0 {
			c := x.conns[0]
			if c.timer.at != want[c] || c.timer.at < last || c.timer.index != 1 {
				t.Fatalf("due at %d, want %d, after %d", c.timer.at, want[c], last)
			}
			last = c.timer.at
			x.remove(c)
			if c.timer.index != 0 {
				t.Fatal("a removed connection still has a heap index")
			}
		}
	})
}

// TestWakeUpDuringTick: a wake-up that is requested during a connection's tick is not lost, and a removed connection is not
// scheduled again.
func TestWakeUpDuringTick(t *testing.T) {
	const until = 1000
	tests := []struct {
		name      string
		meanwhile func(x *timers, c *Conn)
		at        int64 // the time that tick returns
		want      int64 // 0 = not in the heap
	}{
		{"nothing", func(*timers, *Conn) {}, 150, 150},
		{"no request, and tick returns no time", func(*timers, *Conn) {}, 0, 0},
		{"sooner", func(x *timers, c *Conn) { x.wakeBy(c, 120) }, 150, 120},
		{"later", func(x *timers, c *Conn) { x.wakeBy(c, 180) }, 150, 150},
		{"a request, and tick returns no time", func(x *timers, c *Conn) { x.wakeBy(c, 180) }, 0, 180},
		{"gone", func(x *timers, c *Conn) { x.remove(c) }, 150, 0},
	}
	for _, tt := range tests {
		var x timers
		x.init(new(Router))
		c := &Conn{}
		x.set(c, until) // as run does
		tt.meanwhile(&x, c)
		x.reschedule(c, tt.at, until)
		got := int64(0)
		if c.timer.index != 0 {
			got = c.timer.at
		}
		if got != tt.want {
			t.Errorf("%s: due at %d, want %d", tt.name, got, tt.want)
		}
	}
}

// TestSweep: old unsettled deliveries count as stuck until they are settled. Links that have long had no credit count as blocked
// until they get some (RT S4, S5).
func TestSweep(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 3 }), g.peer(nil)
	r := b.receiver("q", 2)
	s := a.sender("q")
	s.sendN(3)
	g.run()
	want := func(when string, in, out, blocked uint64, lines ...string) {
		t.Helper()
		if i, o := s.info().Stuck, r.info().Stuck; i != in || o != out {
			t.Errorf("%s: %d and %d are stuck, want %d and %d", when, i, o, in, out)
		}
		if x := g.r.Stats(); x.Stuck != in+out || uint64(x.LinksBlocked) != blocked {
			t.Errorf("%s: router: %d stuck, %d blocked, want %d and %d", when, x.Stuck, x.LinksBlocked, in+out, blocked)
		}
		got := g.log.take("ROUTER_CORE")
		slices.Sort(got)
		if !slices.Equal(got, lines) {
			t.Errorf("%s: log %q, want %q", when, got, lines)
		}
	}
	g.log.take("")
	now := g.r.now()
	g.r.scanStuckDeliveries(now + 10e9)
	want("ten seconds", 0, 0, 0)
	g.r.scanStuckDeliveries(now + 12e9)
	const whose = ": address=q container=peer host=127.0.0.1:1"
	want("twelve seconds", 3, 3, 2,
		"[C1][L2] Link blocked with zero credit for 12 seconds"+whose,
		"[C1][L2] Stuck delivery: At least one delivery on this link has been undelivered/unsettled for more than 10 seconds"+whose,
		"[C2][L1] Link blocked with zero credit for 12 seconds"+whose,
		"[C2][L1] Stuck delivery: At least one delivery on this link has been undelivered/unsettled for more than 10 seconds"+whose)
	g.r.scanStuckDeliveries(now + 42e9)
	want("no further change", 3, 3, 2)
	r.grant(5)
	r.sendDisposition(0, 1, amqp.StateAccepted, true)
	g.r.scanStuckDeliveries(now + 72e9)
	want("two settled", 1, 1, 0)
	r.sendDisposition(2, 2, amqp.StateAccepted, true)
	g.r.scanStuckDeliveries(now + 102e9)
	want("all settled", 0, 0, 0)
}

// TestSweepOfMany: a sweep locks a connection for a limited number of deliveries at a time. It skips the deliveries that it has
// already marked as old, wherever they are queued or removed.
func TestSweepOfMany(t *testing.T) {
	const n = 3 * scanBatchSize
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 3 * n })
	r := g.peer(nil).receiver("q", n)
	s := a.sender("q")
	s.sendN(2 * n)
	g.run()
	want := func(when string, in, out uint64) {
		t.Helper()
		if i, o := s.info().Stuck, r.info().Stuck; i != in || o != out {
			t.Errorf("%s: %d and %d are stuck, want %d and %d", when, i, o, in, out)
		}
	}
	now := g.r.now()
	before := uint32(now/1e9) + 1
	for _, l := range []*link{&s.in().link, &r.out().link} {
		looks := 1
		for l.markOld(before) {
			looks++
		}
		if looks != 2*n/scanBatchSize+1 {
			t.Errorf("%d looks", looks)
		}
		if l.markOld(before) {
			t.Error("the sweep visits deliveries that are already marked as old")
		}
	}
	g.r.scanStuckDeliveries(now + 12e9)
	want("all old", 2*n, 2*n)
	r.sendDisposition(0, 9, amqp.StateAccepted, true)
	r.sendDisposition(n-10, n-1, amqp.StateAccepted, true)
	r.sendDisposition(100, 199, amqp.StateAccepted, true)
	r.grant(50) // out of the queue, and as old as before
	g.r.scanStuckDeliveries(now + 12e9)
	want("some settled", 2*n-120, 2*n-120)
	s.sendN(10)
	g.run()
	g.r.scanStuckDeliveries(now + 1e9)
	want("some new", 2*n-120, 2*n-120)
	r.grant(n)
	r.sendDisposition(10, 99, amqp.StateAccepted, true)
	r.sendDisposition(200, n-11, amqp.StateAccepted, true)
	r.sendDisposition(n, len(r.got)-1, amqp.StateAccepted, true)
	g.r.scanStuckDeliveries(now + 12e9)
	want("all settled", 0, 0)
}

// TestSweepWhileAttaching: the sweep visits links whose attach the core has not handled yet. This test is for the race detector.
func TestSweepWhileAttaching(t *testing.T) {
	g := newRig(t, nil)
	p := g.peer(nil)
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for now := g.r.now(); ; now += 60e9 {
			select {
			case <-stop:
				return
			default:
				g.r.scanStuckDeliveries(now)
			}
		}
	}()
	for i := range 200 {
		p.sender(fmt.Sprint("q", i))
		p.receiver(fmt.Sprint("q", i), 1)
	}
	close(stop)
	<-done
}

// TestIdle: a peer that sends nothing for the idle timeout is disconnected with that reason, and so is a peer that starts a frame
// and does not finish it (CFG L10, R33).
func TestIdle(t *testing.T) {
	const idle = 10 * time.Second
	limited := func(o *ConnOptions, _ *amqp.ConnConfig) { o.IdleTimeout = idle }
	for _, why := range []string{"local-idle-timeout expired", "frame not complete in time"} {
		g := newRig(t, nil)
		a := g.peer(limited)
		if n := a.eng.Remote.IdleTimeout; n != amqp.Some(uint32(idle/2/time.Millisecond)) {
			t.Errorf("announced %v", n)
		}
		last := a.c.lastRead.Load()
		if next := a.c.tick(last + int64(idle) - 1); next != last+int64(idle) || a.done {
			t.Fatalf("just before: due %d, want %d", next, last+int64(idle))
		}
		now := last + int64(idle)
		if why != "local-idle-timeout expired" {
			a.in = append(a.in, 0, 0, 0, 30, 2)
			a.feed()
			since := a.c.partialFrameSince.Load()
			now = since + frameIdleTimeouts*int64(idle)
			a.c.lastRead.Store(now - 1) // bytes of the frame trickle in
		}
		next := a.c.tick(now)
		g.run()
		if a.closed == nil || a.closed.Error == nil || a.closed.Error.Condition != amqp.ErrCondResourceLimitExceeded || a.closed.Error.Description != why {
			t.Errorf("the peer got the close %+v", a.closed)
		}
		if !a.done || next <= now || a.c.Error() == nil || a.c.Error().Description != why {
			t.Errorf("done %v, next %d, error %v", a.done, next, a.c.Error())
		}
	}
	g := newRig(t, nil) // with a full socket, the close frame cannot be sent
	a := g.peer(limited)
	a.w.fullAfter(0)
	a.eng.Out = amqp.AppendFlowFrame(a.eng.Out, 0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(0)), IncomingWindow: 9, Echo: true})
	g.run()
	a.c.tick(a.c.lastRead.Load() + int64(idle))
	g.run()
	if !a.done || a.closed != nil {
		t.Errorf("connection ended: %v, close frame %v", a.done, a.closed)
	}
}

// A router that was paused, or whose readers are late, disconnects neither a peer whose frames are unread in the socket nor one that
// was paused with it.
func TestIdleAfterStop(t *testing.T) {
	const idle = 10 * time.Second
	g := newRig(t, nil)
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.IdleTimeout = idle })
	now := a.c.lastRead.Load() + int64(3*idle)
	a.w.unread.Store(true)
	if next := a.c.tick(now); next <= now || next > now+int64(time.Second) || a.c.Error() != nil {
		t.Errorf("with frames unread: next check after %v, error %v", time.Duration(next-now), a.c.Error())
	}
	a.w.unread.Store(false)
	g.r.resumedAt.Store(now - 1)
	if next := a.c.tick(now); next != now-1+int64(idle) || a.c.Error() != nil {
		t.Errorf("after a pause: next check after %v, error %v", time.Duration(next-now), a.c.Error())
	}
	if a.c.tick(now - 1 + int64(idle)); a.c.Error() == nil {
		t.Error("a peer that stays silent is kept")
	}
}

// TestHeartbeat: an idle connection sends empty frames within half of the peer's idle timeout (CFG L12).
func TestHeartbeat(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.IdleTimeout = 8000 })
	last := a.c.lastWrite.Load()
	if next := a.c.tick(last + 1); next != last+4e9 {
		t.Errorf("due %d after the last write, want 4 s", next-last)
	}
	if out, _ := a.w.take(); len(out) != 0 {
		t.Errorf("wrote %x", out)
	}
	a.c.tick(last + 4e9)
	if out, _ := a.w.take(); string(out) != "\x00\x00\x00\x08\x02\x00\x00\x00" {
		t.Errorf("wrote %x", out)
	}
	a.c.Close(nil)
	a.w.take()
	a.c.tick(last + 100e9)
	if out, _ := a.w.take(); len(out) != 0 {
		t.Errorf("wrote %x after the close", out)
	}
}
