package router

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router/internal/slowconsumer"
)

// stallCauses are the ways in which a consumer with credit can stall. on resumes the consumer.
var stallCauses = []struct {
	name string
	edit func(*ConnOptions, *amqp.ConnConfig)
	stop func(*peer)
	on   func(*peer)
}{
	{"does not read", nil, func(p *peer) { p.w.fullAfter(0) }, func(p *peer) { p.w.unblock(); p.awaitWriter() }},
	{"does not renew its window", func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.SessionFrames = 5 },
		func(p *peer) { p.holdWindow = true }, func(p *peer) { p.holdWindow = false; p.s.FlowDue() }},
}

// missAfter is how long a consumer must have been stalled to miss messages of a multicast (RT F36a).
func missAfter(settled bool) int64 {
	if settled {
		return unwritableAfter
	}
	return abandonAfter
}

var large = strings.Repeat("x", 16000)

// TestStalledConsumerDoesNotBlockPublishers: a stalled consumer that has credit does not block its publishers. They get the credit
// for settled messages back, and the other consumers of the address get all later messages. When the stalled consumer resumes, it
// gets messages again (RT F93).
func TestStalledConsumerDoesNotBlockPublishers(t *testing.T) {
	testsize.Heavy(t)
	for _, way := range stallCauses {
		for _, dist := range []Distribution{Balanced, Closest, Multicast} {
			t.Run(fmt.Sprint(way.name, " ", dist), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: dist, Priority: -1})
					slow := g.peer(way.edit)
					s := slow.receiver("q", 1000000)
					way.stop(slow)
					a := g.peer(nil).sender("q")
					for a.l.Credit() > 0 {
						a.sendSettled(large)
						g.run()
					}
					slow.stall()
					a.wantCredit(t, 0, false) // the consumer may only be slow
					slow.later(unwritableAfter)
					if dist != Multicast {
						a.wantCredit(t, 0, false) // the only copy of a message outlasts a hesitation
						slow.stop()
					}
					a.wantCredit(t, 250, false)
					r := g.peer(nil).receiver("q", 1000000)
					for i := range 1000 {
						a.sendSettled(fmt.Sprint(i))
						g.run()
					}
					if n := len(r.bodies()); n != 1000 {
						t.Errorf("the other consumer got %d of 1000", n)
					}
					if n := s.info().Undelivered; n > 250 {
						t.Errorf("%d wait", n)
					}
					was := len(s.got)
					way.on(slow)
					g.run()
					for range 10 {
						a.sendSettled("after")
					}
					g.run()
					if n := s.info().Undelivered; n != 0 || len(s.got) <= was || !strings.Contains(fmt.Sprint(s.bodies()), "after") {
						t.Errorf("%d deliveries are queued and the resumed consumer got %d; want an empty queue and the new message", n, len(s.got)-was)
					}
				})
			})
		}
	}
}

// TestStandingUnsettled: unsettled deliveries that are queued for a stalled consumer are released when their sender can send nothing
// else. That includes large messages and multicast copies. Deliveries that were already sent stay with the consumer.
func TestStandingUnsettled(t *testing.T) {
	testsize.Heavy(t)
	for _, way := range stallCauses {
		for _, dist := range []Distribution{Balanced, Multicast} {
			for _, size := range []int{16000, 2 * streamThreshold} {
				t.Run(fmt.Sprint(way.name, " ", dist, " ", size), func(t *testing.T) {
					g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: dist, Priority: -1})
					slow := g.peer(way.edit)
					s := slow.receiver("q", 1000)
					way.stop(slow)
					p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 50 })
					a := p.sender("q")
					all := []*sent{a.send(string(bytePattern(size)))}
					for len(all) < 49 {
						all = append(all, a.send(string(bytePattern(size))))
					}
					g.run()
					slow.later(abandonAfter)
					wantDispositions(t, all)
					all = append(all, a.send(string(bytePattern(size))))
					g.run()
					slow.later(2 * abandonAfter)
					released := 0
					for _, x := range all {
						if len(x.dispositions) > 0 {
							wantDispositions(t, []*sent{x}, "released settled")
							released++
						}
					}
					if released == 0 {
						t.Fatal("no delivery was released")
					}
					way.on(slow)
					g.run()
					if len(s.bodies()) != len(all)-released {
						t.Fatalf("the consumer got %d messages and %d of %d were released; want it to get all the others", len(s.bodies()), released, len(all))
					}
					s.sendDisposition(0, len(s.got)-1, amqp.StateAccepted, true)
					a.wantCredit(t, 50, false)
					a.send("after")
					g.run()
					if n := s.out().load.Load(); n != 1 || s.bodies()[len(s.got)-1] != "after" {
						t.Errorf("load %d", n)
					}
				})
			}
		}
	}
}

// TestSlowCredit: a consumer may withhold credit on purpose for a long time, so unsettled deliveries stay queued for it.
func TestSlowCredit(t *testing.T) {
	g := newRig(t, nil)
	p := g.peer(nil)
	r := p.receiver("q", 0)
	a := g.peer(nil).sender("q")
	all := a.sendN(250)
	g.run()
	p.later(10 * abandonAfter)
	wantDispositions(t, all)
	r.grant(250)
	r.sendDisposition(0, 249, amqp.StateAccepted, true)
	wantDispositions(t, all, "accepted settled")
}

// TestPresettledBacklogFromRoutersIsBounded: settled messages from another router hold no sender's credit. Their backlog for a
// consumer is bounded in count and in bytes, for complete and for streamed messages. A consumer that is only slow keeps getting
// messages.
func TestPresettledBacklogFromRoutersIsBounded(t *testing.T) {
	testsize.Heavy(t)
	for _, size := range []int{10, 16000, 2 * streamThreshold} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			g := newRig(t, longHelloMaxAge)
			g.r.SetMessageMemory(12 * overloadBytes) // so that this backlog is allowed while the consumer makes progress
			from, _ := g.routerPeer("A")
			caps := amqp.Raw(amqp.AppendSymbol(nil, capRouterData))
			data := from.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: caps}})
			slow := g.peer(nil)
			r := slow.receiver("q", 1)
			m := addressed("q", string(bytePattern(size)))
			n, most := 3*overloadBytes/size, uint64(0)
			if size == 10 {
				n = 3 * overloadFromRouters
			}
			for i := range n {
				data.transfer(&amqp.OutDelivery{Settled: true}, m)
				if i%100 == 0 || size > 1000 {
					g.run()
					most = max(most, r.info().Undelivered)
				}
				if i%1000 == 999 {
					r.grant(1)
				}
			}
			g.run()
			kept := slow.c.account.Used.Load()
			if most > overloadFromRouters+100 || kept > overloadBytes+int64(2*size)+4<<20 {
				t.Errorf("the backlog reached %d messages and is now %d bytes, above the overload limits", most, kept)
			}
			if i := r.info(); i.Undelivered+i.DroppedPresettled+uint64(len(r.got)) != uint64(n) || i.DroppedPresettled == 0 {
				t.Errorf("%d messages sent, %d arrived; link %+v", n, len(r.got), i)
			}
			r.grant(100000)
			if i := r.info(); i.Undelivered != 0 || len(r.got) < 2 {
				t.Errorf("%d messages arrived; link %+v", len(r.got), i)
			}
		})
	}
}

// TestStalledConsumerDoesNotBlockMulticast: stalled consumers block large multicast messages only until the stall is detected. After
// that their backlog is bounded, they resume with complete messages, and the other consumers miss nothing.
func TestStalledConsumerDoesNotBlockMulticast(t *testing.T) {
	testsize.Heavy(t)
	for _, way := range stallCauses {
		for _, settled := range []bool{false, true} {
			t.Run(fmt.Sprint(way.name, " settled ", settled), func(t *testing.T) {
				g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: Multicast, Priority: -1})
				good := g.peer(nil).receiver("q", 1000)
				var slow []*peer
				for range 3 {
					p := g.peer(way.edit)
					p.receiver("q", 1000)
					way.stop(p)
					slow = append(slow, p)
				}
				a := g.peer(nil).sender("q")
				held := a.in().sess
				body := string(bytePattern(400000))
				n := 0
				send := func() {
					a.transfer(&amqp.OutDelivery{Settled: settled}, plain(body))
					g.run()
					n++
				}
				for range 10 {
					send()
				}
				for _, p := range slow {
					p.later(unwritableAfter)
				}
				if held.streams.closed.Load() {
					t.Fatal("stalled consumers keep the sender's session window closed")
				}
				for _, p := range slow {
					p.later(missAfter(settled))
				}
				for range 50 {
					send()
					if held.streams.closed.Load() {
						t.Fatalf("the sender's session window closed again after %d messages", n)
					}
				}
				for _, p := range slow {
					if k := p.c.account.Used.Load(); k > overloadBytes+1<<20 {
						t.Errorf("%d bytes are queued for a stalled consumer, above the overload limit", k)
					}
				}
				if got := good.bodies(); len(got) != n || got[n-1] != body {
					t.Errorf("the healthy consumer got %d of %d messages", len(got), n)
				}
				for _, p := range slow {
					way.on(p)
					g.run()
					e := p.ends[0]
					for _, d := range e.got {
						if !d.aborted && (!d.whole || bodyOf(d.payload) != body) {
							t.Fatalf("got a message of %d bytes, complete %v; want it intact or aborted", len(d.payload), d.whole)
						}
					}
					was := len(e.got)
					send()
					if len(e.got) != was+1 || !e.got[was].whole {
						t.Errorf("the consumer got %d messages after it resumed, want 1 complete message", len(e.got)-was)
					}
				}
				if k := held.streams.backlog.Load(); k != 0 {
					t.Errorf("%d bytes are still held", k)
				}
			})
		}
	}
}

// TestGrowingMulticastIsAbortedForStalledConsumer: a multicast message that keeps growing is aborted for a stalled consumer, and
// arrives complete at the others.
func TestGrowingMulticastIsAbortedForStalledConsumer(t *testing.T) {
	testsize.Heavy(t)
	for _, way := range stallCauses {
		for _, settled := range []bool{false, true} {
			t.Run(fmt.Sprint(way.name, " settled ", settled), func(t *testing.T) {
				g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: Multicast, Priority: -1})
				good := g.peer(nil).receiver("q", 10)
				slow := g.peer(way.edit)
				r := slow.receiver("q", 10)
				a := g.peer(nil).sender("q")
				held := a.in().sess
				m := bigMessage(maxStreamBacklog + 4<<20)
				const piece = 200000
				x, done := a.start(&amqp.OutDelivery{Settled: settled}), 0
				next := func() {
					x.more(m[done : done+piece])
					g.run()
					done += piece
				}
				next()
				way.stop(slow)
				for range 10 {
					next()
				}
				slow.later(missAfter(settled))
				for done+piece < len(m) {
					if held.streams.closed.Load() {
						t.Fatalf("the sender's session window closed after %d bytes", done)
					}
					next()
				}
				if k := slow.c.account.Used.Load(); k > 1<<20 {
					t.Errorf("%d bytes are still queued for the stalled consumer, want at most 1 MiB", k)
				}
				x.last(m[done:])
				g.run()
				if len(good.got) != 1 || !good.got[0].whole || !bytes.Equal(good.got[0].payload, m) {
					t.Error("the healthy consumer did not get the intact message")
				}
				way.on(slow)
				a.send("after")
				g.run()
				if len(r.got) != 2 || !r.got[0].aborted || !r.got[1].whole {
					t.Fatalf("the stalled consumer got %d messages, want an aborted one and a complete one", len(r.got))
				}
				good.sendDisposition(0, 1, amqp.StateAccepted, true)
				if !settled {
					wantDispositions(t, []*sent{x.sent}, "accepted settled")
				}
				r.sendDisposition(1, 1, amqp.StateAccepted, true)
				if n := r.out().load.Load(); n != 0 || held.streams.backlog.Load() != 0 {
					t.Errorf("load %d, %d bytes held", n, held.streams.backlog.Load())
				}
			})
		}
	}
}

// TestSlowIsNoStanding: a consumer does not count as stalled while its host still accepts data, even if the socket is not writable
// yet.
func TestSlowIsNoStanding(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "q", Distribution: Multicast, Priority: -1})
	g.peer(nil).receiver("q", 1000)
	slow := g.peer(nil)
	r := slow.receiver("q", 1000)
	slow.w.fullAfter(0)
	a := g.peer(nil).sender("q")
	for range 40 {
		a.send(large)
	}
	g.run()
	for i := range 10 {
		slow.w.untaken.Store(int64(1000 - i))
		slow.later(int64(i) * unwritableAfter)
	}
	if r.out().slowState() >= slowconsumer.Unwritable {
		t.Error("a slow consumer counts as stalled")
	}
	slow.later(10 * unwritableAfter)
	if r.out().slowState() < slowconsumer.Unwritable {
		t.Error("a consumer that accepts no more data does not count as stalled")
	}
}
