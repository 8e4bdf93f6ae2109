package router

import (
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/credit"
)

// These tests force the races between the control plane and the data plane that the architecture lists as hazards. TestStress looks
// for unknown ones.

// pause lets other goroutines run as far as they can.
func pause() {
	for range 1000 {
		runtime.Gosched()
	}
}

// A link closes after it was chosen for a delivery and before the delivery reaches it.
func TestLinkClosesAfterBeingChosen(t *testing.T) {
	for _, length := range []int{10, 200000} {
		for _, settled := range []bool{false, true} {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 10)
			s := a.sender("q")
			out := r.out()
			x := s.transfer(&amqp.OutDelivery{Settled: settled}, bigMessage(length))
			lc := b.c.lock()
			done := make(chan struct{})
			go func() { a.pump(); close(done) }() // chooses the link and waits for the lock
			eventually(t, "the delivery", func() bool { return g.r.Connections(a.c.opts.ID)[0].LastDelivery != 0 })
			pause()
			batch := g.r.newBatch()
			lc.closeOut(out, batch) // as the reader does with a detach
			lc.unlock()
			batch.run()
			batch.release()
			<-done
			g.run()
			if !settled {
				if said := x.dispositions; len(said) == 0 || said[len(said)-1] != "released settled" {
					t.Errorf("%d bytes: the sender got %q", length, said)
				}
			}
			s.wantCredit(t, 250, false)
			if n := out.load.Load(); n != 0 || s.in().sess.streams.backlog.Load() != 0 {
				t.Errorf("%d bytes: load %d, held %d", length, n, s.in().sess.streams.backlog.Load())
			}
			if len(r.got) != 0 {
				t.Errorf("a closed link got the delivery: %+v", r.got)
			}
		}
	}
}

// A delivery finds no consumer, and one attaches before its credit is withheld.
func TestConsumerArrivesWhileWithholding(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 1)
	in := a.sender("q").in()
	r.close()
	batch := g.r.newBatch()
	lc := a.c.lock()
	m := &message{in: in, fwd: noForwarding}
	lc.recordArrival(m, batch)
	lc.unlock()
	out := in.amqp.CreditOut()
	a.c.reader.b = batch
	a.c.reader.settleUnroutable(in, m.d, m.routingFailure())
	a.c.reader.b = nil
	b.receiver("q", 1)
	batch.run()
	batch.release()
	g.run()
	if in.credit.IsWithheld() || in.credit.Pending() != 0 || in.amqp.Draining || in.amqp.CreditOut() != out+1 {
		t.Errorf("withheld %v, pending %d, draining %v, credit %d, had %d", in.credit.IsWithheld(), in.credit.Pending(), in.amqp.Draining, in.amqp.CreditOut(), out)
	}
}

// A consumer attaches while the sender still waits for memory that is no longer scarce.
func TestConsumerArrivesBeforeTheMemoryCheck(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	s := a.sender("q")
	in := s.in()
	a.c.lock()
	in.credit.Hold(credit.Memory)
	a.c.unlock()
	b.receiver("q", 1)
	g.run()
	s.wantCredit(t, in.capacity, false)
}

// A delivery's credit is about to be withheld while the core, having published the first consumer, waits for the lock to release
// withheld credit.
func TestConsumerArrivesBeforeReopening(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 1)
	s := a.sender("q")
	r.close()
	s.send("1")
	g.run()
	in := s.in()
	before := in.amqp.CreditOut() + in.credit.Pending()
	if !in.credit.IsWithheld() {
		t.Fatal("the sender's credit is not withheld")
	}
	a.c.lock()
	b.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}})
	b.eng.Prepare()
	b.in = append(b.in, b.eng.Out...)
	b.eng.Out = b.eng.Out[:0]
	fed := make(chan struct{})
	go func() { defer close(fed); b.feed() }()
	eventually(t, "the consumer", func() bool { return in.addr.Load().reachable() })
	pause()
	in.conn.locked.withholdCredit(in, 1) // because of an earlier delivery's outcome
	a.c.unlock()
	<-fed
	g.run()
	if in.credit.IsWithheld() || in.credit.Pending() != 0 || in.amqp.Draining || in.amqp.CreditOut() != before+1 {
		t.Errorf("withheld %v, pending %d, draining %v, credit %d, want %d", in.credit.IsWithheld(), in.credit.Pending(), in.amqp.Draining, in.amqp.CreditOut(), before+1)
	}
	s.wantCredit(t, before+1, false)
}

// eager makes a peer answer each delivery while the router is still writing it, which is the earliest possible moment. It may send
// the outcome unsettled, for the test to settle.
func (p *peer) eager(state amqp.Raw, settled bool) {
	told := 0
	p.w.sink = func([]byte) {}
	p.w.hook = func(out []byte) {
		p.receive(out)
		for _, e := range p.ends {
			for _, d := range e.got {
				if !d.settled && !d.aborted && d.dispositions == nil {
					e.l.Session.Dispose(amqp.RoleReceiver, d.id, d.id, settled, state)
					d.dispositions = []string{"settled"}
					told++
				}
			}
		}
		p.eng.Prepare()
		p.in = append(p.in, p.eng.Out...)
		p.eng.Out = p.eng.Out[:0]
		p.feed()
	}
}

// A settlement that arrives before the write of its transfer has returned finds the delivery registered.
func TestSettlementAtOnce(t *testing.T) {
	for _, length := range []int{10, 20000, 300000} {
		g := newRig(t, nil)
		a, b := g.peer(nil), g.peer(nil)
		r := b.receiver("q", 100)
		s := a.sender("q")
		b.eager(stateRejected, true)
		var all []*sent
		for range 20 {
			all = append(all, s.transfer(&amqp.OutDelivery{}, bigMessage(length)))
		}
		g.run()
		g.run()
		for _, x := range all {
			if n := len(x.dispositions); n == 0 || x.dispositions[n-1] != `rejected app:bad "no good" settled` {
				t.Fatalf("%d bytes: the sender got %q", length, x.dispositions)
			}
		}
		s.wantCredit(t, 250, false)
		if n := r.out().load.Load(); n != 0 || r.info().Unsettled != 0 || len(r.bodies()) != 20 {
			t.Errorf("%d bytes: load %d, %d unsettled, %d received", length, n, r.info().Unsettled, len(r.bodies()))
		}
	}
}

// The outcome of a multicast waits for the last copy, even if the first is settled before the others are sent. Every order gives
// the strongest outcome.
func TestMulticastSettlementAtOnce(t *testing.T) {
	states := []amqp.Raw{amqp.StateReleased, stateModified, amqp.StateAccepted, stateRejected}
	for mask := range 16 {
		for _, length := range []int{10, 300000} {
			g := newRig(t, nil, multi)
			a := g.peer(nil)
			var late []*end
			for i, state := range states {
				p := g.peer(nil)
				r := p.receiver("multi", 100)
				if mask&(1<<i) != 0 {
					p.eager(state, true)
				} else {
					late = append(late, r)
				}
			}
			s := a.sender("multi")
			x := s.transfer(&amqp.OutDelivery{}, bigMessage(length))
			g.run()
			for _, r := range late {
				wantDispositions(t, []*sent{x})
				i := slices.IndexFunc(g.peers, func(p *peer) bool { return p == r.p }) - 1
				r.sendDisposition(0, 0, states[i], true)
			}
			if n := len(x.dispositions); n == 0 || x.dispositions[n-1] != "rejected settled" || n > 2 {
				t.Errorf("mask %b, %d bytes: the sender got %q", mask, length, x.dispositions)
			}
			s.wantCredit(t, 250, false)
		}
	}
}

// Sender and receiver settle a delivery at the same time, and their dispositions cross.
func TestBothEndsSettle(t *testing.T) {
	for _, cfg := range []AddressConfig{{Prefix: "x", Priority: -1}, {Prefix: "q", Distribution: Multicast, Priority: -1}} {
		for _, first := range []string{"sender", "receiver"} {
			g := newRig(t, nil, cfg)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 10)
			s := a.sender("q")
			x := s.send("1")
			g.run()
			say := func(p *peer, sess *session, role amqp.Role, id amqp.Serial) *batch {
				p.c.reader.b = g.r.newBatch()
				p.c.lock()
				frameHandler{p.c}.Disposition(sess.s, &amqp.Disposition{Role: role, First: uint32(id), Settled: true, State: amqp.StateAccepted})
				p.c.unlock()
				batch := p.c.reader.b
				p.c.reader.b = nil
				return batch
			}
			batches := []*batch{
				say(a, s.in().sess, amqp.RoleSender, x.id),
				say(b, r.out().sess, amqp.RoleReceiver, r.got[0].id),
			}
			if first == "receiver" {
				slices.Reverse(batches)
			}
			for _, x := range batches {
				x.run()
				x.release()
			}
			g.run()
			s.wantCredit(t, 250, false)
			if n := r.out().load.Load(); n != 0 || s.info().Unsettled != 0 || r.info().Unsettled != 0 {
				t.Errorf("%s first: load %d, in %+v, out %+v", first, n, s.info(), r.info())
			}
			y := s.send("2")
			g.run()
			r.sendDisposition(1, 1, amqp.StateReleased, true)
			wantDispositions(t, []*sent{y}, "released settled")
		}
	}
}

// One copy gets its outcome while another is settled, in either order.
func TestMulticastDecidedAndSettled(t *testing.T) {
	for order := range 2 {
		g := newRig(t, nil, multi)
		a := g.peer(nil)
		list := g.receivers(2, "multi", 10)
		s := a.sender("multi")
		x := s.send("1")
		g.run()
		list[0].sendDisposition(0, 0, amqp.StateAccepted, false)
		say := func(r *end, state amqp.Raw, settled bool) *batch {
			p := r.p
			p.c.reader.b = g.r.newBatch()
			p.c.lock()
			frameHandler{p.c}.Disposition(r.out().sess.s, &amqp.Disposition{Role: amqp.RoleReceiver, First: uint32(r.got[0].id), Settled: settled, State: state})
			p.c.unlock()
			batch := p.c.reader.b
			p.c.reader.b = nil
			return batch
		}
		// The second copy completes the outcome, and the first is settled before that is reported.
		batches := []*batch{say(list[1], amqp.StateReleased, true), say(list[0], nil, true)}
		if order == 1 {
			slices.Reverse(batches)
		}
		for _, x := range batches {
			x.run()
			x.release()
		}
		g.run()
		if n := len(x.dispositions); n == 0 || x.dispositions[n-1] != "accepted settled" || n > 2 {
			t.Errorf("order %d: the sender got %q", order, x.dispositions)
		}
		s.wantCredit(t, 250, false)
	}
}

// Two connections send to each other while both sockets are full, and neither waits for the other (architecture: two connections
// wait for each other).
func TestWritersOfFullSockets(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	ra, rb := a.receiver("a", 200), b.receiver("b", 200)
	sa, sb := a.sender("b"), b.sender("a")
	a.w.fullAfter(100)
	b.w.fullAfter(100)
	var all []*sent
	for i := range 100 {
		all = append(all, sa.send(fmt.Sprint(i)), sb.send(fmt.Sprint(i)))
	}
	g.run()
	a.w.unblock()
	b.w.unblock()
	a.awaitWriter()
	b.awaitWriter()
	g.run()
	if len(ra.got) != 100 || len(rb.got) != 100 {
		t.Fatalf("got %d and %d", len(ra.got), len(rb.got))
	}
	ra.sendDisposition(0, 99, amqp.StateAccepted, true)
	rb.sendDisposition(0, 99, amqp.StateAccepted, true)
	wantDispositions(t, all, "accepted settled")
}

// A session's stream backlog empties just as its reader decides to close the window. The window must not stay closed with no
// goroutine to reopen it.
func TestWindowReopensAfterBacklogRace(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	a.receiver("q", 10)
	in := a.sender("q").in()
	sess := in.sess
	c := a.c
	c.Begin()
	defer c.End()
	c.reader.b.links = append(c.reader.b.links, in)
	sess.streams.backlog.Store(minStreamBacklog + 1)
	c.lock() // as a goroutine that sends on a link of this connection does
	done := make(chan struct{})
	go func() { c.reader.renewWindows(); close(done) }()
	pause()
	sess.streams.backlog.Store(0)
	b := g.r.newBatch()
	if sess.streams.closed.Load() { // as in releaseStreamBytes
		b.resumeSession(sess)
	}
	if len(b.pending) > 0 { // and batch.run, which got the lock first
		if sess.streams.closed.CompareAndSwap(true, false) {
			sess.s.Hold = false
			sess.s.FlowDue()
		}
	}
	c.unlock()
	<-done
	if sess.streams.closed.Load() || sess.s.Hold {
		t.Errorf("the backlog is empty, but streams.closed is %v and Hold is %v; want both false", sess.streams.closed.Load(), sess.s.Hold)
	}
}

// Readers that choose at the same time do not all pick the same consumer (architecture: readers herd onto the same least-loaded
// consumer).
func TestReadersDoNotHerd(t *testing.T) {
	const senders, messages = 8, 100
	g := newRig(t, nil)
	list := g.receivers(4, "q", 1000)
	var ends []*end
	for range senders {
		ends = append(ends, g.peer(nil).sender("q"))
	}
	var wg sync.WaitGroup
	for _, s := range ends {
		s.sendN(messages)
		s.p.readSize = 150 // a few messages
	}
	for _, s := range ends {
		wg.Go(func() { s.p.pump() })
	}
	wg.Wait()
	var loads []int32
	var sum int32
	for _, r := range list {
		n := r.out().load.Load()
		loads = append(loads, n)
		sum += n
	}
	// A reader that was interrupted between choice and reservation may be one behind.
	if sum != senders*messages || slices.Max(loads)-slices.Min(loads) > 2*senders {
		t.Errorf("loads %v", loads)
	}
	g.run()
	for _, r := range list {
		r.sendDisposition(0, len(r.got)-1, amqp.StateAccepted, true)
		if n := r.out().load.Load(); n != 0 {
			t.Errorf("the receiver's load is %d, want 0", n)
		}
	}
}

// A reader that finds the core busy does not wait. It queues its events in a form that outlives the read, and they are handled
// later.
func TestCoreBusy(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	g.r.coreMu.Lock()
	for _, p := range []*peer{a, b} {
		p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{
			Address: amqp.Some("q"), Capabilities: amqp.AppendValue(nil, amqp.Symbol("qd.waypoint.2"))}})
		p.eng.Prepare()
		p.in = append(p.in, p.eng.Out...)
		p.eng.Out = p.eng.Out[:0]
		read := p.in
		p.feed() // would hang if the reader waited for the core
		for i := range read {
			read[i] = 0xff
		}
	}
	g.r.coreMu.Unlock()
	g.run()
	if addr := g.r.lookup("M1q"); addr == nil || addr.fwd.Load().outs.len() != 2 {
		t.Errorf("address %+v, want one with two consumers", addr)
	}
}

// Events from readers that find another reader running the core are handled once that reader has finished.
func TestQueuedEventsAreHandled(t *testing.T) {
	g := newRig(t, nil)
	const conns, links = 8, 50
	var peers []*peer
	for range conns {
		p := g.peer(nil)
		peers = append(peers, p)
		for i := range links {
			p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(fmt.Sprint("a", i))}})
		}
		p.eng.Prepare()
		p.in = append(p.in, p.eng.Out...)
		p.eng.Out = p.eng.Out[:0]
		p.readSize = 300 // a few attaches at a time
	}
	var reading sync.WaitGroup
	for _, p := range peers {
		reading.Go(p.feed)
	}
	reading.Wait()
	for i := range links {
		key := address.MobileKey('0', fmt.Sprint("a", i))
		eventually(t, fmt.Sprintf("the consumers of %s", key), func() bool {
			addr := g.r.lookup(key)
			return addr != nil && addr.fwd.Load().outs.len() == conns
		})
	}
	g.run()
}
