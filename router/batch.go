package router

import (
	"sync"
	"time"

	"qdrouter/amqp"
)

// A batch collects the work that handling one connection causes on other connections: copies to send, dispositions and credit. It
// exists because no goroutine may lock two connections at once, which could deadlock.
//
// A batch belongs to one goroutine. That goroutine gets it from newBatch, adds work with or without a lock held, calls run with no
// lock held, and returns it with release. run locks each connection once for all its pending work; any work that results is added
// to the same batch.
type batch struct {
	work    []work
	used    int
	pending []int         // indexes into work of the connections that run must visit
	many    map[*Conn]int // indexes into work; used only above fewConnections
	now     int64         // nanoseconds on the router's clock
	second  uint32        // now, in whole seconds
	passed  passed
	writes  writePolicy

	// Scratch space of the reader that uses the batch.
	messages []message
	ordered  bool      // messages includes some from routed links
	events   []event   // for the core; they may alias the read buffer
	links    []*inLink // with messages in this read
	legs     []leg
	arena    []byte // rewritten annotations; valid until the read or the batch is done
	scratch  work
	gathered []gathered
	probe    message // the start of a message that may become a stream

	// detachPending reports that a link has detached in a session with routed links and the core has not yet handled it. The detach
	// must be forwarded before any later frame (see frameHandler.Follow).
	parted bool
}

// connWork is a batch's pending work for one connection. Transfers, dispositions and routed link events are performed in the order
// in which they were added, as routed links require. The router's own credit and window updates come last.
type work struct {
	c       *Conn
	queued  bool // in batch.pending
	order   []stretch
	ops     []op
	ends    []senderEnd
	runs    []inRun
	words   []linkWord
	credits []inCredit
	resumes []*session
}

// addressCounts accumulates the delivery counts of one address within a batch. All readers share the address's counters, and
// updating them for each delivery would cost more in cache misses than choosing a consumer.
type passed struct {
	a                        *entry
	ingress, egress, transit uint64
}

// countsFor returns the accumulator for an address, after flushing that of the previous address.
func (b *batch) counts(a *entry) *passed {
	if b.passed.a != a {
		b.count()
		b.passed.a = a
	}
	return &b.passed
}

// flushCounts adds the accumulated counts to the counters of their address.
func (b *batch) count() {
	if p := &b.passed; p.a != nil {
		p.a.Ingress.Add(p.ingress)
		p.a.Egress.Add(p.egress)
		p.a.Transit.Add(p.transit)
		*p = passed{}
	}
}

type workKind uint8

const (
	workOps workKind = iota
	workEnds
	workRuns
	workWords
	workKinds
)

// A workSegment stands for the next n elements of one of the lists in connWork.
type stretch struct {
	kind workKind
	n    int
}

// recordOrder notes that an element of kind k is about to be appended to w.
func (w *work) next(k workKind) {
	if n := len(w.order); n > 0 && w.order[n-1].kind == k {
		w.order[n-1].n++
		return
	}
	w.order = append(w.order, stretch{k, 1})
}

type opKind uint8

const (
	opMessage opKind = iota // a complete message
	opStream                // the first bytes of a stream
	opChunk                 // a later part of a stream
)

// An outTransfer is a copy of a message, or a part of one, to be sent on an outgoing link.
type op struct {
	kind    opKind
	settled bool
	owned   bool // parts[0] is not in a read buffer and may be retained
	last    bool // opStream, opChunk: the message ends here
	aborted bool
	out     *outLink
	copy    *copyState // nil when settled
	in      *inLink    // regains one credit when this presettled copy has been sent
	format  uint32
	at      uint32 // second of arrival, on the router's clock
	entered int32  // for a copy to a client, the index of its ingress router; 0 = this router
	state   amqp.Raw
	parts   [3][]byte // on a routed link, the last part is the delivery tag
	stream  *stream
	via     *brokerLink // the broker link that counts this transfer
	span    *Span       // nil if the message is not traced
}

func (o *op) size() int { return len(o.parts[0]) + len(o.parts[1]) + len(o.parts[2]) }

// An inDisposition is a new state for the deliveries first..last that were received on a session.
type inRun struct {
	sess        *session
	first, last amqp.Serial
	state       amqp.Raw
	settled     bool
	noPath      bool // the address has no consumer, so credit is withheld (RT E47)
}

// An inCredit is credit to be returned to the sender on an incoming link.
type inCredit struct {
	in     *inLink
	n      uint32
	noPath bool
	lost   bool                  // count the deliveries as dropped
	silent amqp.Opt[amqp.Serial] // if set, no credit: report that this delivery waits for unresponsive consumers
}

// A senderDisposition is the sender's disposition of a delivery, to be passed to the receiver of one copy (RT F70, F71).
type senderEnd struct {
	copy    *copyState
	state   amqp.Raw
	settled bool
	orphan  bool // the sender's link has ended; state and settled are unused
}

var batches = sync.Pool{New: func() any { return new(batch) }}

func (r *Router) newBatch() *batch {
	b := batches.Get().(*batch)
	b.at(r.now())
	return b
}

// release returns the batch to the pool.
func (b *batch) done() {
	if cap(b.messages) > 8192 || cap(b.arena) > 1<<20 || len(b.work) > 1024 {
		return // grown by a rare load: leave it to the collector
	}
	for i := range b.work[:b.used] {
		b.work[i].c = nil
	}
	b.used = 0
	b.parted = false
	clear(b.many)
	b.arena = b.arena[:0]
	batches.Put(b)
}

// setTime sets the timestamp used for all work in the batch.
func (b *batch) at(now int64) { b.now, b.second = now, uint32(now/1e9) }

// workFor returns the pending work for a connection and schedules the connection for run.
func (b *batch) to(c *Conn) *work {
	i := int(c.slot.Load())
	if i >= b.used || b.work[i].c != c { // the hint is stale or comes from another batch
		i = b.find(c)
	}
	w := &b.work[i]
	if !w.queued {
		w.queued = true
		b.pending = append(b.pending, i)
	}
	return w
}

// findOrAddWork returns the index of a connection in b.work, adding it if necessary.
func (b *batch) find(c *Conn) int {
	i := b.used
	if b.used <= fewConnections {
		for j := range b.used {
			if b.work[j].c == c {
				i = j
				break
			}
		}
	} else if j, ok := b.many[c]; ok {
		i = j
	}
	if i == b.used {
		if i == len(b.work) {
			b.work = append(b.work, work{})
		}
		b.used++
		b.work[i].c = c
		if b.used > fewConnections {
			b.remember(i)
		}
	}
	c.slot.Store(int32(i))
	return i
}

// fewConnections is the number of connections up to which a linear search beats a map.
const fewConnections = 16

// indexWork adds b.work[i] to the map. The first call also adds all earlier elements.
func (b *batch) remember(i int) {
	if b.many == nil {
		b.many = make(map[*Conn]int)
	}
	if len(b.many) == 0 {
		for j := range i {
			b.many[b.work[j].c] = j
		}
	}
	b.many[b.work[i].c] = i
}

// addTransfer appends a zeroed outTransfer for a connection; the caller must fill it in at once. It is built in place because
// copying so large a struct would cost more than processing it.
func (b *batch) op(c *Conn) *op {
	w := b.to(c)
	w.next(workOps)
	if len(w.ops) < cap(w.ops) {
		w.ops = w.ops[:len(w.ops)+1]
	} else {
		w.ops = append(w.ops, op{})
	}
	return &w.ops[len(w.ops)-1]
}

// addMessage appends a zeroed message to those of the current read.
func (b *batch) message() *message {
	n := len(b.messages)
	if n < cap(b.messages) {
		b.messages = b.messages[:n+1] // routeBuffered cleared the element
	} else {
		b.messages = append(b.messages, message{})
	}
	return &b.messages[n]
}

// post queues an event, which the core handles at the end of the read.
func (b *batch) post(ev event) { b.events = append(b.events, ev) }

// hasWork reports whether run has anything to do besides flushing output.
func (b *batch) busy() bool {
	for _, i := range b.pending {
		if w := &b.work[i]; len(w.ops)+len(w.ends)+len(w.runs)+len(w.credits)+len(w.words)+len(w.resumes) > 0 {
			return true
		}
	}
	return false
}

// scheduleFlush makes run visit a connection and write its output.
func (b *batch) touch(c *Conn) { b.to(c) }

// addInDisposition queues a disposition for the sender of d. It extends the previous range where possible.
func (b *batch) inState(d *delivery, state amqp.Raw, settled, noPath bool) {
	if d.in == nil {
		return
	}
	w := b.to(d.in.conn)
	sess := d.in.sess
	if n := len(w.runs); n > 0 && w.order[len(w.order)-1].kind == workRuns {
		r := &w.runs[n-1]
		if r.sess == sess && r.last+1 == d.id && r.settled == settled && r.noPath == noPath && sameRaw(r.state, state) {
			r.last = d.id
			return
		}
	}
	w.next(workRuns)
	w.runs = append(w.runs, inRun{sess, d.id, d.id, state, settled, noPath})
}

func sameRaw(a, b amqp.Raw) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// returnCredit queues one credit for a sender. With noPath the credit is withheld instead.
func (b *batch) credit(in *inLink, noPath bool) {
	w := b.to(in.conn)
	if n := len(w.credits); n > 0 && w.credits[n-1] == (inCredit{in: in, n: w.credits[n-1].n, noPath: noPath}) {
		w.credits[n-1].n++
		return
	}
	w.credits = append(w.credits, inCredit{in: in, n: 1, noPath: noPath})
}

// dropPresettled counts a presettled delivery that reached no consumer as dropped, and returns its credit.
func (b *batch) lost(in *inLink) {
	w := b.to(in.conn)
	w.credits = append(w.credits, inCredit{in: in, n: 1, lost: true})
}

func (b *batch) end(c *Conn, e senderEnd) {
	w := b.to(c)
	w.next(workEnds)
	w.ends = append(w.ends, e)
}

// resumeSession queues the reopening of a session's incoming window.
func (b *batch) resume(s *session) {
	w := b.to(s.conn)
	w.resumes = append(w.resumes, s)
}

// reportOutcome passes the state of one copy to the delivery's sender. state may be nil. The sender of a multicast gets only the
// combined outcome of all copies.
func (b *batch) outcome(st *copyState, state amqp.Raw, settled bool) {
	d := st.d
	if st.alone() {
		if d.in == nil && settled && st.out.direct != nil && st.out.direct.control != nil {
			st.out.direct.control.settled(d.id, state)
		}
		b.inState(d, state, settled, false)
		return
	}
	m := d.many
	decided := false
	if !st.terminal {
		if strengthOf(state) == strengthNone && !settled {
			return // a multicast ignores non-terminal states (RT F37)
		}
		st.terminal = true
		decided = m.decide(state)
	}
	if decided && (!settled || m.unsettled.Load() > 1) {
		b.inState(d, strengthState[m.worst.Load()], false, false)
	}
	if settled && m.unsettled.Add(-1) == 0 { // d cannot be recycled before the last copy is settled
		b.inState(d, strengthState[m.worst.Load()], true, false)
	}
}

// run performs all pending work, including any that results from it. No connection may be locked.
func (b *batch) run() {
	b.count()
	for len(b.pending) > 0 {
		i := b.pending[len(b.pending)-1]
		b.pending = b.pending[:len(b.pending)-1]
		// Swap in empty lists, because this work may add more for the same connection.
		s := &b.scratch
		w := &b.work[i]
		c := w.c
		w.queued = false
		w.order, s.order = s.order[:0], w.order
		w.ops, s.ops = s.ops[:0], w.ops
		w.ends, s.ends = s.ends[:0], w.ends
		w.runs, s.runs = s.runs[:0], w.runs
		w.words, s.words = s.words[:0], w.words
		w.credits, s.credits = s.credits[:0], w.credits
		w.resumes, s.resumes = s.resumes[:0], w.resumes
		snd := c.lock()
		snd.readyOut()
		var done [workKinds]int
		for _, o := range s.order {
			from := done[o.kind]
			end := from + o.n
			done[o.kind] = end
			switch o.kind {
			case workOps:
				for i := from; i < end; i++ {
					snd.transmit(&s.ops[i], b)
				}
			case workEnds:
				for i := from; i < end; i++ {
					snd.senderEnded(&s.ends[i], b)
				}
			case workRuns:
				for i := from; i < end; i++ {
					snd.applyRun(&s.runs[i], b)
				}
			case workWords:
				for i := from; i < end; i++ {
					snd.linkSays(&s.words[i], b)
				}
			}
		}
		for _, k := range s.credits {
			if k.lost {
				k.in.counts.DroppedPresettled += uint64(k.n)
			}
			switch {
			case k.silent.Set:
				snd.reported(k.in, k.silent.V)
			case k.noPath:
				snd.withhold(k.in, k.n)
			default:
				snd.credit(k.in, k.n)
			}
		}
		for _, sess := range s.resumes {
			if sess.holding.CompareAndSwap(true, false) && !sess.s.Ended() {
				sess.s.Hold = false
				sess.s.FlowDue()
			}
		}
		if len(snd.committing)+len(snd.lanes) > 0 {
			snd.advance(b)
		}
		snd.flushSoonAndUnlock(b)
		clear(s.ops)
		clear(s.ends)
		clear(s.runs)
		clear(s.words)
		clear(s.credits)
		clear(s.resumes)
	}
}

// now returns the router's monotonic clock: nanoseconds since its start, never 0.
func (r *Router) now() int64 { return int64(time.Since(r.start)) + 1 }
