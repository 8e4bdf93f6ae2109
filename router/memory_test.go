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
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router/internal/control"
	"qdrouter/router/internal/incident"
	"qdrouter/router/linkstate"
)

// memoryRig returns a rig whose router has the given message memory limit.
func memoryRig(t *testing.T, limit int64) *rig {
	return newRig(t, func(o *Options) { o.MessageMemory, o.TestHooks = limit, true })
}

// sendMany sends up to n messages of the given size, as long as there is credit.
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

// TestMemoryCredit: when memory is scarce and a consumer has a large backlog, its senders get no more credit until the backlog
// shrinks. Senders to other consumers are not affected.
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
		t.Errorf("the anonymous sender has credit %d, want more than 0 and less than 250", n)
	}
	slow.grant(1000)
	eventually(t, "the late sender has all its credit", func() bool { g.run(); return late.l.Credit() == 250 })
	eventually(t, "the anonymous sender has all its credit", func() bool { g.run(); return anonymous.l.Credit() == 250 })
}

// TestMemoryFull: without free memory, a message that would be queued is refused, and the reason is reported to the client and the
// operator. Messages that are forwarded at once are not affected, and consumers with a small backlog still get messages.
func TestMemoryFull(t *testing.T) { synctest.Test(t, testMemoryFull) } // in real time, a busy machine would make the consumer count as stopped

func testMemoryFull(t *testing.T) {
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
		t.Error("a consumer with a small backlog did not get its message")
	}
	var f Failure
	eventually(t, "the failure is recorded", func() bool {
		time.Sleep(10 * time.Millisecond) // lets the virtual time pass
		all := g.r.Failures().Recent
		i := slices.IndexFunc(all, func(f Failure) bool { return f.What == incident.MessagesRefused })
		if i >= 0 {
			f = all[i]
		}
		return i >= 0 && f.Count >= 6
	})
	if f.ConnectionID != hoarder.p.c.opts.ID || !strings.Contains(f.Reason, "messageMemory") {
		t.Errorf("recorded failure %+v, want one that names the connection and messageMemory", f)
	}
}

// TestMemoryRelief: when other clients need the memory, a stalled consumer loses its backlog.
func TestMemoryRelief(t *testing.T) {
	g := memoryRig(t, 1<<20)
	still := g.peer(nil).receiver("slow", 0)
	sender := g.peer(nil).sender("slow")
	list := sender.sendMany(1, 4000, false)
	// A paused sender's last messages would race with the reclaim, and might form a new backlog.
	eventually(t, "the consumer has stopped", func() bool {
		out := still.out()
		lc := out.conn.lock()
		defer lc.unlock()
		return lc.hasStopped(out, g.r.now())
	})
	list = append(list, sender.sendMany(199, 4000, false)...)
	eventually(t, "the memory is free", func() bool {
		g.run()
		return g.r.budget.Used.Load() == 0 && len(list[99].dispositions) > 0
	})
	wantDispositions(t, list[:100], "released settled")
	if still.p.closed != nil {
		t.Error("the consumer was disconnected, want it to stay connected")
	}
}

// TestMemoryOfParts: the memory for one connection's partial messages is limited.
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
		t.Errorf("%d bytes are charged for partial messages, want more than 0 and at most the limit", n)
	}
	last := parts[len(parts)-1] // it did not fit into memory
	last.last([]byte("x"))
	g.run()
	wantDispositions(t, []*sent{last.sent}, refusedForMemory)
}

// TestMemoryOfOutput: a client that provokes replies and does not read them is disconnected when other clients need the memory, and
// is reported as the cause.
func TestMemoryOfOutput(t *testing.T) {
	g := memoryRig(t, 4<<20)
	p := g.peer(nil)
	p.w.fullAfter(0)
	for i := 0; !p.done && i < 5000; i++ {
		p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: "l", Handle: 100, Role: amqp.RoleReceiver,
			Source: &amqp.Source{Address: amqp.Some(strings.Repeat("x", 4000))}})
		p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
		p.pump()
		g.awaitCore()
		if n := p.c.account.Used.Load(); n > 4<<20 {
			t.Fatalf("%d bytes of output are buffered, want at most 4 MiB", n)
		}
	}
	if e := p.c.Error(); !p.done || e == nil || !strings.Contains(e.Description, "does not read") {
		t.Errorf("done %v, error %v", p.done, e)
	}
}

// TestMemoryOfLinks: a client that uses up the memory for links is disconnected, and other clients continue. Refused links count
// until the client detaches them. Detached links cost nothing.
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
		t.Fatalf("a client that detaches its links was disconnected: %v", polite.c.Error())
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
		t.Errorf("another client was disconnected: %v", polite.c.Error())
	}
	greedy.die()
	polite.die()
	g.run()
	if n := g.r.linkBudget.Used.Load(); n != 0 {
		t.Errorf("%d bytes are still charged for links that have ended, want 0", n)
	}
}

// TestLongAddressList: a router that joins learns all addresses, however long their list is and
// however little memory there is for messages.
func TestLongAddressList(t *testing.T) {
	testsize.Heavy(t)
	g := newRig(t, func(o *Options) { longHelloMaxAge(o); o.MessageMemory, o.Log = 1<<20, silent{} })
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

// TestTrimKeepsAnswers: a reply that is due at the end of a round of core events is written even if memory is trimmed in that round.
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
	eventually(t, "both events are queued", func() bool {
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

// TestIdleConnectionFreesMemory: an idle connection frees the memory that an earlier burst allocated.
func TestIdleConnectionFreesMemory(t *testing.T) {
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
		t.Fatalf("only %d deliveries are kept for reuse, want the whole burst", n)
	}
	g.r.freeCachedMemory()
	if n := kept(); n != 0 {
		t.Errorf("the idle connection keeps capacity for %d items, want 0", n)
	}
	s.send("")
	g.run()
	if got := r.bodies(); len(got) != burst+1 {
		t.Errorf("%d messages arrived, want %d", len(got), burst+1)
	}
}

// TestTrimDue: memory is returned soon after a load has ended, but not during the load and not repeatedly.
func TestTrimDue(t *testing.T) {
	const mib = 1 << 20
	looks := []struct {
		what            string
		heap, allocated uint64 // MiB
		kept, gone      int64
		want            bool
	}{
		{"small heap, busy", 10, 10, 0, 0, false},
		{"small heap, idle", 10, 11, 0, 0, true},
		{"a load", 900, 1000, 400, 0, false},
		{"the load has ended, some messages are queued", 900, 1010, 400, 0, true},
		{"nothing new", 410, 1011, 400, 0, false},
		{"the messages were consumed", 410, 1012, 0, 0, true},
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

// TestTableShrinks: the table frees the memory of 100,000 addresses when they are removed (FC U30).
func TestTableShrinks(t *testing.T) {
	g := newRig(t, nil)
	inUse := func() int64 {
		var m runtime.MemStats
		g.r.freeCachedMemory()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := inUse()
	g.r.callCore(func(co *core) {
		var all []*addressEntry
		for i := range 100_000 {
			all = append(all, co.ensureAddress(address.MobileKey('0', strconv.Itoa(i)), Balanced, -1))
		}
		for _, a := range all {
			co.dropIfUnused(a)
		}
	})
	g.r.shrinkMaps()
	if more := inUse() - before; more > 1<<20 {
		t.Errorf("%d more bytes are in use than before, want at most 1 MiB", more)
	}
}

// TestMemoryFilledByManySmallBacklogs: when many consumers, each below its fair share, use all the memory, management still answers,
// and memory is freed within seconds. No client is disconnected.
func TestMemoryFilledByManySmallBacklogs(t *testing.T) {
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
			t.Fatalf("management request %v with %d bytes in use; want it to arrive while memory is full", asked, g.r.budget.Used.Load())
		}
		asked.Settle(amqp.StateAccepted)
		time.Sleep(8 * time.Second)
		if g.run(); g.r.budget.Full() || len(g.r.allConns()) != len(g.peers) {
			t.Errorf("%d bytes in use and %d of %d connections open; want free memory and all connections", g.r.budget.Used.Load(), len(g.r.allConns()), len(g.peers))
		}
	})
}
