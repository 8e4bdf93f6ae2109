package router

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
)

// stall advances the time until a link without credit counts as stalled. A test that checks the state before the stall runs in a
// synctest bubble, where no time passes however slow the machine is.
func (p *peer) stall() {
	p.later(stallAfter)
}

// stop advances the time until a link without credit counts as stopped.
func (p *peer) stop() {
	p.later(abandonAfter)
}

// later makes the router check the peer's links as if the given number of nanoseconds had passed.
func (p *peer) later(nanoseconds int64) {
	p.c.checkSlowConsumers(p.g.r.now() + nanoseconds + 1)
	p.g.run()
}

// TestSettledOverload: settled deliveries for a consumer that is only behind hold their sender's credit. Once the consumer has had
// no credit for four seconds, the sender's credit is returned. When the queue then reaches the link capacity, all settled deliveries
// except the first are dropped for the new one (RT F93). Unsettled deliveries are never dropped (RT F94).
func TestSettledOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 20 })
		b := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 })
		r := b.receiver("q", 0)
		s := a.sender("q")
		for i := range 8 {
			s.sendSettled(fmt.Sprint(i))
		}
		x := s.send("unsettled")
		g.run()
		s.wantCredit(t, 11, false)
		b.stall()
		s.wantCredit(t, 11, false)
		b.stop()
		s.wantCredit(t, 19, false)
		if i := r.info(); i.Undelivered != 9 || i.DroppedPresettled != 0 {
			t.Fatalf("after the stall: %+v", i)
		}
		s.sendSettled("9")
		s.sendSettled("10") // the eleventh: 1 to 7 and 9 are dropped
		g.run()
		s.wantCredit(t, 19, false)
		if i := r.info(); i.Undelivered != 3 || i.DroppedPresettled != 8 {
			t.Errorf("at the bound: %+v", i)
		}
		for i := range 100 {
			s.sendSettled(fmt.Sprint("flood", i))
			g.run()
			if n := r.info().Undelivered; n > 10 {
				t.Fatalf("%d in the queue", n)
			}
		}
		i := r.info()
		if i.DroppedPresettled+i.Undelivered != 111 || g.r.Stats().DroppedPresettled != i.DroppedPresettled {
			t.Errorf("counts %+v, router %+v", i, g.r.Stats())
		}
		if n := r.out().load.Load(); n != int32(i.Undelivered) {
			t.Errorf("load %d, %d in the queue", n, i.Undelivered)
		}
		r.grant(100) // the stall is over
		bodies := r.bodies()
		if len(bodies) != int(i.Undelivered) || bodies[0] != "0" || bodies[1] != "unsettled" || bodies[len(bodies)-1] != "flood99" {
			t.Errorf("got %q", bodies)
		}
		r.sendDisposition(1, 1, amqp.StateAccepted, true)
		wantDispositions(t, []*sent{x}, "accepted settled")
		s.wantCredit(t, 20, false)
		if n := r.out().load.Load(); n != 0 {
			t.Errorf("the receiver's load is %d, want 0", n)
		}
	})
}

// TestUnsettledOverload: unsettled deliveries beyond the capacity are kept, for many senders as
// for one (RT F94, F24).
func TestUnsettledOverload(t *testing.T) {
	g := newRig(t, nil)
	small := func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 5 }
	b := g.peer(small)
	r := b.receiver("q", 0)
	var all []*sent
	for range 4 {
		all = append(all, g.peer(small).sender("q").sendN(5)...)
	}
	g.run()
	b.stall()
	if i := r.info(); i.Undelivered != 20 || i.DroppedPresettled != 0 {
		t.Errorf("%+v", i)
	}
	r.grant(20)
	r.sendDisposition(0, 19, amqp.StateAccepted, true)
	wantDispositions(t, all, "accepted settled")
}

// TestOverloadAtTheStall: the backlog beyond the link capacity is dropped when the link has stopped, and not when it
// stalls. A full socket alone does not stall a link.
func TestOverloadAtTheStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		b := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 })
		r := b.receiver("q", 0)
		var senders []*end
		for range 3 {
			s := g.peer(nil).sender("q")
			for range 8 {
				s.sendSettled("x")
			}
			senders = append(senders, s)
		}
		g.run()
		b.stall()
		if n := r.info().Undelivered; n != 24 {
			t.Fatalf("%d in the queue", n)
		}
		b.stop()
		if i := r.info(); i.Undelivered > 10 || i.Undelivered == 0 || i.Undelivered+i.DroppedPresettled != 24 {
			t.Errorf("%+v", i)
		}
		for _, s := range senders {
			s.wantCredit(t, 250, false)
		}
		b.stall()
		r.grant(1000)
		if b.c.slowCheckDue.Load() != 0 || len(b.c.locked.slow.stalls) != 0 {
			t.Error("a stall check is still pending for the connection")
		}

		b.w.fullAfter(0)
		big := make([]byte, 16000)
		for range 200 { // 250 credits of one sender are more than the output takes
			senders[0].transfer(&amqp.OutDelivery{Settled: true}, plain(string(big)))
		}
		g.run()
		queued := r.info().Undelivered
		if queued == 0 {
			t.Fatal("no delivery is queued, want a backlog")
		}
		b.stall()
		b.stall()
		if i := r.info(); i.Undelivered != queued {
			t.Errorf("%d of %d queued deliveries are left, want all", i.Undelivered, queued)
		}
		if n := senders[0].l.Credit(); n >= 250 {
			t.Errorf("the sender has credit %d, want less than 250", n)
		}
		b.w.unblock()
		b.awaitWriter()
		g.run()
		senders[0].wantCredit(t, 250, false)
		b.later(unwritableAfter)
		if b.c.slowCheckDue.Load() != 0 {
			t.Error("a stall check is still pending for the connection")
		}
	})
}

// TestSettledQueueOfLostLink: settled deliveries that are queued when their link ends count as dropped, and their credit is returned
// (RT F53).
func TestSettledQueueOfLostLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for way, lose := range linkEndings {
			g := newRig(t, nil)
			a := g.peer(nil)
			r := g.peer(nil).receiver("q", 2)
			s := a.sender("q")
			for range 5 {
				s.sendSettled("x")
			}
			g.run()
			s.wantCredit(t, 247, false)
			lose(r)
			s.wantCredit(t, 250, false)
			if n := g.r.Stats().DroppedPresettled; n != 3 {
				t.Errorf("%s: %d dropped, want 3", way, n)
			}
		}
	})
}

// Until a link stalls, a message without credit drops no delivery that holds credit, and a backlog of those does not get it dropped (RT F93).
func TestOwnMessagesBehindABacklog(t *testing.T) {
	testsize.Heavy(t)
	for _, settled := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, nil)
			r := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 }).receiver("q", 0)
			s := g.peer(nil).sender("q")
			for range 30 {
				s.transfer(&amqp.OutDelivery{Settled: settled}, plain("client"))
			}
			g.run()
			for range overloadFromRouters {
				g.r.Send("q", plain("own"))
			}
			if i := r.info(); i.Undelivered != 30+overloadFromRouters || i.DroppedPresettled != 0 {
				t.Errorf("settled %v: %d are queued and %d dropped, want %d and 0", settled, i.Undelivered, i.DroppedPresettled, 30+overloadFromRouters)
			}
			for n := 0; r.info().DroppedPresettled == 0; n++ {
				if n > overloadFromRouters/4 { // see isOverloaded
					t.Fatalf("settled %v: %d are queued and none is dropped", settled, r.info().Undelivered)
				}
				g.r.Send("q", plain("own"))
			}
			r.grant(2000)
			if got := r.bodies(); len(got) > 50 || slices.Index(got, "own") != 30 {
				t.Errorf("settled %v: got %q, want the client's 30 messages and the latest of the router's", settled, got)
			}
		})
	}
}

// The router's own messages wait for credit beyond the link capacity, even when a multicast copy follows them (RT F93).
func TestOwnMessagesBeyondTheCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil, AddressConfig{Prefix: "multi", Distribution: Multicast, Priority: -1})
		var receivers []*end
		for range 2 {
			receivers = append(receivers, g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 }).receiver("multi", 0))
		}
		s := g.peer(nil).sender("multi")
		for range 100 {
			g.r.Send("multi", plain("own"))
		}
		s.sendSettled("client") // only one of its copies holds credit
		g.run()
		for _, r := range receivers {
			if i := r.info(); i.Undelivered != 101 || i.DroppedPresettled != 0 {
				t.Errorf("%d are queued and %d dropped, want 101 and 0", i.Undelivered, i.DroppedPresettled)
			}
		}
	})
}

// A link that has stopped keeps no more of the router's own messages than its capacity (RT F93).
func TestOwnMessagesOnAStalledLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		b := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 10 })
		r := b.receiver("q", 0)
		g.peer(nil).sender("q").sendSettled("client")
		g.run()
		b.stop()
		for range 100 {
			g.r.Send("q", plain("own"))
		}
		if n := r.info().Undelivered; n > 10 {
			t.Errorf("%d are queued, want at most 10", n)
		}
	})
}

// The deliveries of another router hold no credit, and keep their limit when a message of this router follows them (RT F93).
func TestOwnMessageBehindThoseOfAnotherRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		r := g.peer(nil).receiver("q", 0)
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.LinkCapacity = RoleInterRouter, routerCapacity })
		l := p.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.Raw(amqp.AppendSymbol(nil, capRouterData))}})
		g.run()
		for range 1000 {
			l.transfer(&amqp.OutDelivery{Settled: true}, (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("q")}, Body: "relayed"}).Append(nil))
		}
		g.run()
		g.r.Send("q", plain("own"))
		if i := r.info(); i.Undelivered != 1001 {
			t.Errorf("%d are queued and %d dropped, want 1001 and 0", i.Undelivered, i.DroppedPresettled)
		}
	})
}

// Unsettled streamed messages do not count towards the byte limit of the deliveries without credit (RT F93).
func TestOwnMessagesBehindStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) { o.MessageMemory = 96 << 20 })
		r := g.peer(nil).receiver("q", 0)
		m := bigMessage(1 << 20)
		for range 12 {
			x := g.peer(nil).sender("q").start(&amqp.OutDelivery{})
			x.more(m[:len(m)-10])
			g.run()
			x.last(m[len(m)-10:])
			g.run()
		}
		for range 10 {
			g.r.Send("q", plain("own"))
		}
		if i := r.info(); i.Undelivered != 22 {
			t.Errorf("%d are queued and %d dropped, want 22 and 0", i.Undelivered, i.DroppedPresettled)
		}
	})
}

// A long backlog of small deliveries does not postpone the byte limit (RT F93).
func TestLargeOwnMessagesBehindABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) { o.MessageMemory = 96 << 20 })
		r := g.peer(nil).receiver("q", 0)
		for range 4 {
			g.peer(nil).sender("q").sendN(250)
		}
		g.run()
		m := bigMessage(1 << 20)
		for range 50 {
			g.r.Send("q", m)
			if n := r.out().queuedBytes; n > 2*overloadBytes {
				t.Fatalf("%d bytes are queued", n)
			}
		}
	})
}

// A link with a lasting backlog does not hold back the router's own messages to another router (RT F64).
func TestOwnMessagePassesALastingBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		edge := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge })
		busy, own := edge.receiver("busy", 2000), edge.receiver("own", 1)
		s := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 2000 }).sender("busy")
		feed := func(n int) {
			for range n {
				s.send(string(make([]byte, 5000)))
			}
			g.run()
			synctest.Wait()
		}
		edge.w.fullAfter(0)
		feed(200)
		feed(1) // refills the output buffer
		g.r.Send("own", plain("request"))
		for range 50 { // as much arrives as leaves
			edge.w.acceptMore(64 << 10)
			synctest.Wait()
			feed(13)
		}
		if len(own.got) == 0 {
			t.Errorf("the router's message still waits, while the busy link has sent %d", len(busy.got))
		}
		own.grant(100)
		for range 100 {
			g.r.Send("own", bigMessage(60_000))
		}
		for range 20 {
			edge.w.acceptMore(64 << 10)
			synctest.Wait()
			feed(1)
			lc := edge.c.lock()
			n := len(lc.eng.Out)
			lc.unlock()
			if n > outputHighWater+64<<10 {
				t.Fatalf("a flood of the router's messages passes the limit: the output has %d bytes", n)
			}
		}
		edge.w.unblock()
		edge.awaitWriter()
	})
}
