package router

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/control"
	"qdrouter/router/linkstate"
)

// memoryRig has a router whose messages may take that much memory.
func memoryRig(t *testing.T, octets int64) *rig {
	return newRig(t, func(o *Options) { o.MessageMemory, o.TestHooks = octets, true })
}

// sendMany sends messages of that size as long as there is credit, n at most.
func (e *end) sendMany(n, size int, settled bool) (list []*sent) {
	body := strings.Repeat("x", size)
	for range n {
		if e.l.Credit() == 0 {
			break
		}
		list = append(list, e.transfer(&amqp.OutDelivery{Settled: settled}, plain(body)))
		e.p.g.run()
	}
	return list
}

const refusedForMemory = `rejected amqp:resource-limit-exceeded "queued messages have reached the router's messageMemory limit" settled`

// TestMemoryCredit: when much waits for a consumer and memory is scarce, those who send to it get no
// more credit until it has taken some; those who send to others notice nothing.
func TestMemoryCredit(t *testing.T) {
	g := memoryRig(t, 1<<20)
	slow := g.peer(nil).receiver("slow", 0)
	quick := g.peer(nil).receiver("quick", 1000)
	first := g.peer(nil).sender("slow")
	first.sendMany(70, 4000, false) // more than a quarter
	late, other := g.peer(nil).sender("slow"), g.peer(nil).sender("quick")
	late.wantCredit(t, 0, false)
	other.wantCredit(t, 250, false)
	wantDispositions(t, other.sendMany(20, 4000, true))
	if n := len(quick.got); n != 20 {
		t.Errorf("the other consumer got %d messages, want 20", n)
	}
	anonymous := g.peer(nil).sender("")
	if n := anonymous.l.Credit(); n == 0 || n == 250 {
		t.Errorf("a sender of whom it is not known whom it sends to has a credit of %d", n)
	}
	slow.grant(1000)
	eventually(t, "the late sender has all its credit", func() bool { g.run(); return late.l.Credit() == 250 })
	eventually(t, "so has the anonymous one", func() bool { g.run(); return anonymous.l.Credit() == 250 })
}

// TestMemoryFull: what would have to wait is refused when there is no memory, and the reason is told
// to the client and to those who operate the router. What goes straight on is not touched by that,
// and those for whom little waits have room left.
func TestMemoryFull(t *testing.T) {
	g := memoryRig(t, 1<<20)
	hoarder := g.peer(nil).receiver("slow", 0)
	for range 2 { // before memory is scarce, so both have their credit
		g.peer(nil).sender("slow")
	}
	broker := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleRouteContainer }).sender("slow")
	settled := g.peer(nil).sender("slow")
	one := g.peers[1].ends[0]
	accepted := one.sendMany(188, 4000, false)
	refused := one.sendMany(2, 4000, false)
	if len(refused) != 2 {
		t.Fatalf("%d messages were sent", len(accepted)+len(refused))
	}
	wantDispositions(t, accepted[:180])
	wantDispositions(t, refused, refusedForMemory)
	wantDispositions(t, broker.sendMany(1, 4000, false), "released settled")
	settled.sendMany(3, 4000, true)
	if i := hoarder.info(); i.DroppedPresettled != 3 {
		t.Errorf("%d settled messages are counted as dropped, want 3", i.DroppedPresettled)
	}
	modest := g.peer(nil).receiver("modest", 0)
	little := g.peer(nil).sender("modest").sendMany(3, 4000, false)
	wantDispositions(t, little)
	modest.grant(1)
	if len(modest.got) != 1 {
		t.Error("a consumer for whom little waits got nothing")
	}
	var f Failure
	eventually(t, "the failure is remembered", func() bool {
		all := g.r.Failures().Recent
		i := slices.IndexFunc(all, func(f Failure) bool { return f.What == MessagesRefused })
		if i >= 0 {
			f = all[i]
		}
		return i >= 0 && f.Count >= 6
	})
	if f.ConnectionID != hoarder.p.c.o.ID || !strings.Contains(f.Reason, "messageMemory") {
		t.Errorf("remembered is %+v", f)
	}
}

// TestMemoryRelief: who takes nothing of what waits for it, while there is no memory for others,
// loses it to them.
func TestMemoryRelief(t *testing.T) {
	g := memoryRig(t, 1<<20)
	still := g.peer(nil).receiver("slow", 0)
	list := g.peer(nil).sender("slow").sendMany(200, 4000, false)
	eventually(t, "the memory is free", func() bool {
		g.run()
		return g.r.budget.Used.Load() == 0 && len(list[99].dispositions) > 0
	})
	wantDispositions(t, list[:100], "released settled")
	if still.p.closed != nil {
		t.Error("the consumer was cut off")
	}
}

// TestMemoryOfParts: of messages that come in part one connection may keep only so much.
func TestMemoryOfParts(t *testing.T) {
	g := memoryRig(t, 1<<20)
	half := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 2 })
	cancel := g.r.Subscribe("inside", false, func(q *Request) { q.Settle(amqp.StateAccepted) })
	defer cancel()
	var parts []*sending
	for range 8 {
		p := half.sender("inside").start(&amqp.OutDelivery{})
		p.more([]byte(plain(strings.Repeat("x", 30000))[:20000]))
		parts = append(parts, p)
	}
	if n := int64(half.c.account.Used.Load()); n == 0 || n > g.r.partialLimit(&partialDelivery{}) {
		t.Errorf("%d octets are kept of messages that have come in part", n)
	}
	last := parts[len(parts)-1] // there was no room for it
	last.last([]byte("x"))
	g.run()
	wantDispositions(t, []*sent{last.sent}, refusedForMemory)
}

// TestMemoryOfOutput: who makes the router answer and does not read is cut off when others need the
// memory, and is told of as the reason.
func TestMemoryOfOutput(t *testing.T) {
	g := memoryRig(t, 4<<20)
	p := g.peer(nil)
	p.w.fullAfter(0)
	for i := 0; !p.done && i < 5000; i++ {
		p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: "l", Handle: 100, Role: amqp.RoleReceiver,
			Source: &amqp.Source{Address: amqp.Some(strings.Repeat("x", 10000))}})
		p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
		p.pump()
		g.awaitCore()
		if n := p.c.account.Used.Load(); n > 4<<20 {
			t.Fatalf("%d octets of output are kept", n)
		}
	}
	if e := p.c.Error(); !p.done || e == nil || !strings.Contains(e.Description, "does not read") {
		t.Errorf("done %v, error %v", p.done, e)
	}
}

// TestMemoryOfLinks: a client whose links take all there is for links is disconnected, refused ones
// that it does not detach included, and others go on. What is detached costs nothing any more.
func TestMemoryOfLinks(t *testing.T) {
	g := newRig(t, nil)
	g.r.linkBudget.Limit.Store(1 << 20)
	attach := func(p *peer, i int, detach bool) {
		p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: fmt.Sprint(i, strings.Repeat("n", 5000)), Handle: uint32(100 + i),
			Role: amqp.RoleReceiver, Source: &amqp.Source{}}) // refused: it names no address
		if detach {
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: uint32(100 + i), Closed: true})
		}
		g.run()
	}
	polite, greedy := g.peer(nil), g.peer(nil)
	for i := range 300 {
		attach(polite, i, true)
	}
	if polite.done {
		t.Fatalf("who detaches its links is cut off: %v", polite.c.Error())
	}
	n := 0
	for ; !greedy.done && n < 300; n++ {
		attach(greedy, n, false)
	}
	if e := greedy.c.Error(); !greedy.done || e != errLinkMemory || n < 100 {
		t.Errorf("after %d links: done %v, error %v", n, greedy.done, e)
	}
	for i := range 3 {
		attach(polite, i, false)
	}
	if polite.done {
		t.Errorf("another one is cut off: %v", polite.c.Error())
	}
	greedy.die()
	polite.die()
	g.run()
	if n := g.r.linkBudget.Used.Load(); n != 0 {
		t.Errorf("%d octets are charged to nobody", n)
	}
}

// TestLongAddressList: a router that joins learns all addresses, however long their list is and
// however little memory there is for messages.
func TestLongAddressList(t *testing.T) {
	g := newRig(t, func(o *Options) { lastingNeighbours(o); o.MessageMemory, o.Log = 1<<20, silent{} })
	_, fromA := g.routerPeerOffering("A", nil)
	u := &linkstate.MAU{ID: "A", Version: 1, Area: "0", MobileSeq: 1, Delete: []string{}}
	long := strings.Repeat("x", 1<<20)
	for i := range 34 {
		u.Add = append(u.Add, fmt.Sprintf("M0%d.%s", i, long))
		u.Treatments = append(u.Treatments, linkstate.TreatBalanced)
	}
	fromA.transfer(&amqp.OutDelivery{Settled: true}, control.Encode("_topo/0/all/qdrouter.ma", u, "0/A"))
	g.run()
	for _, key := range u.Add {
		if a := g.r.lookup(address.Key(key)); a == nil || !a.reachable() {
			t.Fatalf("address %.5s is not known", key)
		}
	}
}

// TestTrimKeepsAnswers: an answer that is to be written when the core has done with a round of events
// is written even when memory is given back in that round.
func TestTrimKeepsAnswers(t *testing.T) {
	g := newRig(t, nil)
	p := g.peer(nil)
	g.run()
	g.r.coreMu.Lock() // the core is busy, so what follows is one round
	unlock := sync.OnceFunc(g.r.coreMu.Unlock)
	defer unlock() // before the router is closed, whatever happens
	e := p.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("q")})
	p.pump()
	done := make(chan struct{})
	go func() { g.r.shrinkMaps(); close(done) }()
	eventually(t, "both are in the queue", func() bool {
		g.r.queue.mu.Lock()
		defer g.r.queue.mu.Unlock()
		return len(g.r.queue.events) == 2
	})
	unlock()
	<-done
	g.run()
	if e.answer == nil {
		t.Error("the attach was not answered")
	}
}

// TestGiveBack: a connection at rest has nothing left of the burst that it once had.
func TestGiveBack(t *testing.T) {
	g := newRig(t, nil)
	p := g.peer(nil)
	const burst = 100
	r, s := p.receiver("q", burst+1), p.sender("q")
	for range burst {
		s.send("")
	}
	g.run()
	r.sendDisposition(0, burst-1, amqp.StateAccepted, true)
	g.run()
	c := s.in().conn
	kept := func() int {
		defer c.unlock()
		return cap(c.lock().freeDeliveries)
	}
	if n := kept(); n < burst {
		t.Fatalf("%d deliveries are kept for use again", n)
	}
	g.r.freeCachedMemory()
	if n := kept(); n != 0 {
		t.Errorf("there is still room for %d", n)
	}
	s.send("")
	g.run()
	if got := r.bodies(); len(got) != burst+1 {
		t.Errorf("%d messages came, want %d", len(got), burst+1)
	}
}

// TestTrimDue: memory is given back soon after a load has gone, not within one, and not again and again.
func TestTrimDue(t *testing.T) {
	const mib = 1 << 20
	looks := []struct {
		what            string
		heap, allocated uint64 // MiB
		kept, gone      int64
		want            bool
	}{
		{"small and at work", 10, 10, 0, 0, false},
		{"small and at rest", 10, 11, 0, 0, true},
		{"a load", 900, 1000, 400, 0, false},
		{"it has gone, some messages wait", 900, 1010, 400, 0, true},
		{"nothing new", 410, 1011, 400, 0, false},
		{"the messages were taken", 410, 1012, 0, 0, true},
		{"a client has left", 50, 1013, 0, 1, true},
		{"nothing new", 50, 1014, 0, 1, false},
	}
	var x heapTrimmer
	for i, l := range looks {
		now := int64(i+1) * int64(trimInterval)
		got := x.due(now, int64(trimInterval)/50, l.heap*mib, l.allocated*mib, l.kept*mib, l.gone)
		if got != l.want {
			t.Errorf("%s: %v", l.what, got)
		}
		if got {
			x.lastTrim, x.allocatedAtTrim, x.retainedAtTrim, x.detachedAtTrim = now, l.allocated*mib, l.kept*mib, l.gone
		}
	}
}

// TestTableShrinks: the room that a hundred thousand addresses took in the table is given back when they have gone (FC U30).
func TestTableShrinks(t *testing.T) {
	g := newRig(t, nil)
	inUse := func() int64 {
		var m runtime.MemStats
		g.r.freeCachedMemory()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := inUse()
	g.r.callCore(func(r *core) {
		var all []*addressEntry
		for i := range 100_000 {
			all = append(all, r.ensureAddress(address.MobileKey('0', strconv.Itoa(i)), Balanced, -1))
		}
		for _, a := range all {
			r.dropIfUnused(a)
		}
	})
	g.r.shrinkMaps()
	if more := inUse() - before; more > 1<<20 {
		t.Errorf("%d octets more are in use than before", more)
	}
}

// TestManyHoldLittle: when all memory is with consumers of whom each holds less than its share, management can be asked, and after
// some seconds there is room again. Nobody is disconnected for it.
func TestManyHoldLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		g.r.SetMessageMemory(1 << 20)
		var asked *Request
		g.r.Subscribe("agent", false, func(q *Request) { asked = q })
		for i := range 45 {
			p := g.peer(nil)
			p.receiver(strconv.Itoa(i), 0)
			p.sender(strconv.Itoa(i)).sendN(100)
		}
		g.peer(nil).sender("agent").send("who?")
		if g.run(); asked == nil || !g.r.budget.Full() {
			t.Fatalf("request %v, %d octets kept", asked, g.r.budget.Used.Load())
		}
		asked.Settle(amqp.StateAccepted)
		time.Sleep(8 * time.Second)
		if g.run(); g.r.budget.Full() || len(g.r.allConns()) != len(g.peers) {
			t.Errorf("%d octets kept, %d of %d connections", g.r.budget.Used.Load(), len(g.r.allConns()), len(g.peers))
		}
	})
}
