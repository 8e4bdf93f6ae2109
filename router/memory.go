package router

import (
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
)

// A budget bounds the memory of what waits in the router: messages for a consumer that does not
// take them, and those of which only a part has come. What goes straight on costs nothing of it.
//
// Up to a quarter of it nobody notices. From there on it is tight: senders get no more credit
// towards those for whom much waits, and streams are held sooner. When it is full, what would have
// to wait is refused. The last quarter is for those who hold little, so that they go on while few
// hold most.
type budget struct {
	limit atomic.Int64 // octets
	kept  atomic.Int64 // octets charged to all accounts
}

// An account is what of the budget one connection is charged with: the one that could give it
// back, by receiving what waits for it or by sending the rest of what it began.
type account struct {
	budget *budget
	kept   atomic.Int64
}

// tight reports whether those who hold much are to be slowed down.
func (b *budget) tight() bool { return b.kept.Load() > b.limit.Load()/4 }

// share is how much an account may hold without being one of those who hold much.
func (b *budget) share() int64 { return b.limit.Load() / 32 }

// full reports whether there is hardly anything left but for those who hold little.
func (b *budget) full() bool { return b.kept.Load() > b.limit.Load()/16*11 }

// much is how much one of n accounts may hold and do nothing about: its share or, where many who hold less have taken all there
// is, half of their mean.
func (b *budget) much(n int) int64 {
	if kept := b.kept.Load(); kept > b.limit.Load()-b.share() {
		return min(b.share(), kept/int64(2*max(n, 1)))
	}
	return b.share()
}

// partsMax is how much one connection may hold of messages of which the rest has not come, when p is one of them. A
// request to the router may have its full size unless that is more than half of the budget.
func (b *budget) partsMax(p *partial) int64 {
	limit := b.limit.Load()
	if p.most == requestMax {
		return max(limit/8, min(requestMax, limit/2))
	}
	return limit / 8
}

// keep charges n octets more, or less.
func (a *account) keep(n int) {
	a.kept.Add(int64(n))
	a.budget.kept.Add(int64(n))
}

// takes reports whether n octets more may wait.
func (a *account) takes(n int) bool {
	limit := a.budget.limit.Load()
	all := a.budget.kept.Load() + int64(n)
	return all <= limit/4*3 || all <= limit && a.kept.Load()+int64(n) <= a.budget.share()
}

// holdsMuch reports whether more is charged than a fair share, in times when that matters.
func (a *account) holdsMuch() bool { return a.budget.tight() && a.kept.Load() > a.budget.share() }

// usualMemory bounds what waits where the router was told nothing else.
const usualMemory = 512 << 20

// linkMemory is what the links of clients may take at least, however little is left to messages.
const linkMemory = 64 << 20

// SetMessageMemory sets how many octets of messages may wait in the router, 0 = 512 MiB, and reports
// whether that is a change. The links of clients may take as much again.
func (r *Router) SetMessageMemory(octets int64) bool {
	if octets <= 0 {
		octets = usualMemory
	}
	r.linkRoom.limit.Store(max(octets, linkMemory))
	return r.budget.limit.Swap(octets) != octets
}

var rejectNoMemory = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondResourceLimitExceeded, Description: noMemory}))

const noMemory = "the messages that wait in the router take all of its messageMemory"

// memoryRefusal is the outcome of a message for which there is no memory. The client that made it
// hears why. A broker would take it for a bad message, and it may be the last to have it: so it
// gets it back, as does another router, behind which there may be a broker.
func memoryRefusal(in *inLink) amqp.Raw {
	if in.router || in.own != nil || in.conn.o.Role == RoleRouteContainer {
		return amqp.StateReleased
	}
	return rejectNoMemory
}

// memoryRefusal is the outcome of one copy of a message. Of a multicast others may get theirs, so
// it is the weakest outcome there is (RT F36).
func (o *op) memoryRefusal() amqp.Raw {
	if st := o.copy; st != nil && st.alone() && st.d.in != nil {
		return memoryRefusal(st.d.in)
	}
	return amqp.StateReleased
}

// hasRoom reports whether a message for the peer may wait. Control messages always may: there
// are few, and without them the network falls apart.
func (c *Conn) hasRoom(o *op) bool {
	if !c.r.budget.tight() || o.out.kind == linkControl {
		return true
	}
	if d := o.out.direct; d != nil && (d.consumer || d.relay || d.control != nil) { // bounded by the credit, see offerCredit
		return true
	}
	in := o.in
	if o.copy != nil {
		in = o.copy.d.in
	}
	if in != nil {
		in.behind.Store(&c.account)
	}
	if c.account.takes(o.size()) {
		return true
	}
	c.r.noRoom()
	return false
}

// memoryKeeper is what the timer goroutine does while memory is scarce.
type memoryKeeper struct {
	due     atomic.Bool   // it is to look
	refused atomic.Uint64 // messages for which there was no room

	mu   sync.Mutex // taken within those of connections; guards poor
	poor []*inLink  // senders whose credit is held back until there is room

	// Owned by the timer goroutine.
	nextGive, nextLook int64
	seen               uint64 // of refused
	logged             int64
	untold             uint64 // refused since the last log line
}

const (
	giveEvery  = int64(50 * time.Millisecond)
	lookEvery  = int64(time.Second)
	standing   = 5 // looks at a connection that takes nothing before it is relieved
	logRefused = int64(time.Minute)
)

// tendMemory makes the timer goroutine look.
func (r *Router) tendMemory() {
	if !r.memory.due.Swap(true) {
		r.timers.nudge()
	}
}

// noRoom notes that a message was refused for want of memory.
func (r *Router) noRoom() {
	r.memory.refused.Add(1)
	r.tendMemory()
}

// keepMemory does what is due about the memory of messages and returns when to be called again,
// 0 = when there is something. It runs in the timer goroutine.
func (r *Router) keepMemory(now int64) (next int64) {
	m := &r.memory
	if !m.due.Load() {
		return 0
	}
	m.due.Store(false)
	if now >= m.nextGive {
		r.giveRoom()
		m.nextGive = now + giveEvery
	}
	if now >= m.nextLook {
		r.lookAtMemory(now)
		m.nextLook = now + lookEvery
		if r.opts.TestHooks {
			m.nextLook = now + lookEvery/20
		}
	}
	m.mu.Lock()
	poor := len(m.poor) > 0
	m.mu.Unlock()
	switch {
	case poor:
		next = m.nextGive
	case m.refused.Load() != m.seen || r.budget.full():
		next = m.nextLook
	default:
		return 0
	}
	m.due.Store(true)
	return next
}

// lookAtMemory tells of refused messages, and takes the memory back from those who hold much and
// do nothing about it, so that the others can go on.
func (r *Router) lookAtMemory(now int64) {
	m := &r.memory
	refused := m.refused.Load()
	n := refused - m.seen
	m.seen = refused
	full := r.budget.full()
	if n == 0 && !full {
		return
	}
	var most *Conn
	var kept int64
	conns := r.allConns()
	much := r.budget.much(len(conns))
	for _, c := range conns {
		k := c.account.kept.Load()
		if k > kept {
			most, kept = c, k
		}
		if !full || k <= much || k < c.keptThen {
			c.stands = 0
		} else if c.stands++; c.stands > standing {
			c.stands = 0
			r.relieve(c, now)
		}
		c.keptThen = k
	}
	if n > 0 {
		r.tellRefused(n, most, kept, now)
	}
}

// tellRefused lets people know that messages were refused, and because of whom.
func (r *Router) tellRefused(n uint64, most *Conn, kept, now int64) {
	m := &r.memory
	m.untold += n
	f := Failure{What: MessagesRefused, Count: n, Reason: string(amqp.ErrCondResourceLimitExceeded) + ": " + noMemory}
	whose := ""
	if most != nil {
		f.Where, f.ConnectionID, f.Host, f.Container, f.User = most.where(), most.o.ID, most.o.Host, most.ContainerID(), most.o.User
		whose = fmt.Sprintf("; [C%d] of %s, container %s, holds most, %d MiB", f.ConnectionID, f.Host, f.Container, kept>>20)
	}
	r.NoteFailure(f)
	if m.logged != 0 && now-m.logged < logRefused {
		return
	}
	r.logf("ROUTER_CORE", Warning, "%d messages refused: %s, %d MiB%s", m.untold, noMemory, r.budget.limit.Load()>>20, whose)
	m.logged, m.untold = now, 0
}

// relieve takes the memory back from a peer that does not take what waits for it, or does not send
// the rest of what it began: messages go back to their senders. If that is not enough, the
// connection has to go.
func (r *Router) relieve(c *Conn, now int64) {
	b := r.newBatch()
	kept, n := c.account.kept.Load(), 0
	snd := c.lock()
	snd.eng.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			if out, ok := l.Owner.(*outLink); ok && out.pair == nil && out.kind != linkControl {
				n += snd.weed(out, b, func(it *item) bool { return !it.started })
				snd.refreshDirect(&out.link, b)
			}
		})
	})
	snd.unlock()
	b.run()
	b.done()
	if n > 0 {
		r.logf("ROUTER_CORE", Warning, "[C%d] %d messages of %d MiB that it did not take are given back: %s", c.o.ID, n, kept>>20, noMemory)
	}
	if kept = c.account.kept.Load(); kept > r.budget.share() {
		r.timers.set(c, c.timeOut(fmt.Sprintf("%d MiB of messages wait for this peer or for the rest of them, and %s", kept>>20, noMemory), now))
	}
}

// chargeLinks charges the peer with the sessions and links it has. A client with many is cut off
// when all of them together take too much: a refused link would stay in memory as well, until the
// client detaches it.
func (c *sender) chargeLinks() *amqp.Error {
	more := c.eng.Kept - int(c.linkAccount.kept.Load())
	c.linkAccount.keep(more)
	if more <= 0 || c.o.Role != RoleNormal || c.linkAccount.takes(0) {
		return nil
	}
	return errManyLinks
}

var errManyLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "the links of all clients take as much memory as they may, and this client has many of them"}

// After a crowd has left, its memory would stay: an idle program does not collect its garbage for
// minutes, and maps keep the room of their largest size. Trim gives it back (FC U30).

const (
	trimEvery = 10 * time.Second
	trimAfter = 1000 // links gone since the last trim

	trimBusy  = 10 << 20 // octets allocated in a second by a program that collects its garbage anyway
	smallHeap = 32 << 20 // octets; what is garbage in a smaller one waits until the program is at rest
)

// trimmer finds out when there is something to give back. The timer goroutine owns it.
type trimmer struct {
	looked          int64
	allocated       uint64 // when it looked last
	allocatedAtTrim uint64
	keptAtTrim      int64
	goneAtTrim      int64
	trimmed         int64
}

// due reports whether a good part of the heap may be garbage, and the program has time to see: that
// much was allocated since the last trim, or has waited then and does no more, or links have gone. took
// is how long the last trim took; all of them may take a fiftieth of the time.
func (t *trimmer) due(now, took int64, heap, allocated uint64, kept, gone int64) bool {
	since, news := now-t.looked, allocated-t.allocated
	t.looked, t.allocated = now, allocated
	busy, much := float64(news)/float64(since)*1e9 > trimBusy, heap/4
	if heap <= smallHeap {
		busy, much = news > heap/2, heap/16 // so that who watches an idle router sees a level line
	}
	if busy || now-t.trimmed < min(50*took, int64(trimEvery)*3) {
		return false
	}
	return allocated-t.allocatedAtTrim > much || t.keptAtTrim-kept > int64(heap/4) || gone != t.goneAtTrim
}

// heapSize returns how much memory the heap has of the system, and what was allocated in all.
func heapSize() (heap, allocated uint64) {
	s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() + s[1].Value.Uint64() + s[2].Value.Uint64(), s[3].Value.Uint64()
}

// trim runs in the timer goroutine every now and then.
func (r *Router) trim(now int64) {
	t := &r.trimmer
	heap, allocated := heapSize()
	kept := r.budget.kept.Load()
	gone := r.gone.Load()
	crowd := gone >= trimAfter
	if due := t.due(now, r.trimTook.Load(), heap, allocated, kept, gone); !due && !crowd {
		return
	}
	if crowd {
		r.shrinkMaps()
	}
	t.trimmed, t.allocatedAtTrim, t.keptAtTrim, t.goneAtTrim = now, allocated, kept, r.gone.Load()
	if r.trimming.Swap(true) {
		return
	}
	r.writers.Go(func() { // it takes a while when there is much, and the timers must not wait
		start := r.now()
		r.giveBack()
		r.trimTook.Store(r.now() - start)
		r.trimming.Store(false)
	})
}

// giveBack returns to the system what is kept for use again.
func (r *Router) giveBack() {
	for _, c := range r.allConns() {
		snd := c.lock()
		snd.free = nil
		snd.unlock()
	}
	runtime.GC() // what is in pools is garbage only the second time
	debug.FreeOSMemory()
}

// shrinkMaps makes the tables as large as what is in them.
func (r *Router) shrinkMaps() {
	r.gone.Store(0)
	r.links.shrink()
	r.connMu.Lock()
	r.conns = fitted(r.conns)
	r.connMu.Unlock()
	r.call(func(r *core) {
		if r.dropped > len(r.table) { // else there is little to gain, and many to copy
			table := fitted(r.table)
			r.tableMu.Lock()
			r.table, r.dropped = table, 0
			r.tableMu.Unlock()
		}
		r.open.all = fitted(r.open.all)
		r.touched = fitted(r.touched) // what came before in this round is still to be written
	})
}

// fitted returns a copy of m with room for what is in it. That of maps.Clone has all the room that m ever had.
func fitted[K comparable, V any](m map[K]V) map[K]V {
	small := make(map[K]V, len(m))
	maps.Copy(small, m)
	return small
}
