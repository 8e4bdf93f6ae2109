package router

import (
	"sync"
	"time"

	"qdrouter/amqp"
)

// No two connections are ever locked at a time, or they could wait for each other. So who is at work on one
// notes in a batch what that owes to others: copies to send, settlements, credit.
//
// A batch belongs to one goroutine, which takes it with newBatch, adds to it (op, outcome, credit and the like, with
// or without a lock), has run do it all when it holds none, and gives it back with done. run locks each connection
// once; what is owed because of that is added to the same batch.
type batch struct {
	work    []work
	used    int
	pending []int         // indexes into work that have something to do
	many    map[*Conn]int // indexes into work by connection, once there are many
	now     int64         // nanoseconds on the router's clock
	second  uint32        // the same in whole seconds
	passed  passed
	writes  writePolicy

	// Scratch of the reader that uses the batch.
	messages []message
	ordered  bool      // some of them came on routed links
	events   []event   // for the core; what they hold may alias the read buffer
	links    []*inLink // with messages in this read
	legs     []leg
	arena    []byte // rewritten annotations; valid until the read or the batch is done
	scratch  work
	gathered []gathered
	probe    message // the start of a message that may become a stream

	// parted says that a link of a session with routed links has gone and the core does not know
	// yet: its detach goes on before anything that came after it (see engine.Follow).
	parted bool
}

// work is what is to be done on one connection. What a peer on a routed link has sent is done in
// the order in which it was added, whatever its kind; credit and windows of the router's own come
// last.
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

// passed is how many deliveries of an address have passed since run last began. All readers share its counters:
// if each delivery took them from another processor, that would cost more than the choice of a consumer.
type passed struct {
	a                        *entry
	ingress, egress, transit uint64
}

// counts returns what counts the deliveries of an address.
func (b *batch) counts(a *entry) *passed {
	if b.passed.a != a {
		b.count()
		b.passed.a = a
	}
	return &b.passed
}

// count adds what has passed to the counters of the address.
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

// stretch is work of one kind in a row: the next n in its list.
type stretch struct {
	kind workKind
	n    int
}

// next readies w for one more of a kind, which comes behind all there is.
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
	opStream                // the first octets of a stream
	opChunk                 // more of a stream
)

// op is a copy of a message, or a part of one, on its way to an out-link.
type op struct {
	kind    opKind
	settled bool
	owned   bool // parts[0] may be kept; it is in no read buffer
	last    bool // opStream, opChunk: the message ends here
	aborted bool
	out     *outLink
	copy    *copyState // nil when settled
	in      *inLink    // gets credit back when a settled one has left
	format  uint32
	at      uint32
	entered int32 // index of the router where it entered the network, of one for a client; 0 = here
	state   amqp.Raw
	parts   [3][]byte // of a routed link, the last one is the delivery tag
	stream  *stream
	via     *brokerLink // that counts it
	span    *Span       // nil = the message has none
}

func (o *op) size() int { return len(o.parts[0]) + len(o.parts[1]) + len(o.parts[2]) }

// inRun is a state of deliveries first..last that came in on a session.
type inRun struct {
	sess        *session
	first, last amqp.Serial
	state       amqp.Raw
	settled     bool
	noPath      bool // nobody wanted them: credit is withheld (RT E47)
}

type inCredit struct {
	in     *inLink
	n      uint32
	noPath bool
	lost   bool                  // the deliveries are to be counted as dropped
	silent amqp.Opt[amqp.Serial] // in place of all that: the id of a delivery that waits for silent consumers
}

// senderEnd is the sender's word on a delivery, for the receiver of a copy (RT F70, F71).
type senderEnd struct {
	copy    *copyState
	state   amqp.Raw
	settled bool
	orphan  bool // in place of both: the sender's link has ended
}

var batches = sync.Pool{New: func() any { return new(batch) }}

func (r *Router) newBatch() *batch {
	b := batches.Get().(*batch)
	b.at(r.now())
	return b
}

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

// at sets the time at which all that is done with the batch is done.
func (b *batch) at(now int64) { b.now, b.second = now, uint32(now/1e9) }

// to returns what is to be done on a connection, for more to be added. run will visit it.
func (b *batch) to(c *Conn) *work {
	i := int(c.slot.Load())
	if i >= b.used || b.work[i].c != c { // else it is where it was last time, in any batch
		i = b.find(c)
	}
	w := &b.work[i]
	if !w.queued {
		w.queued = true
		b.pending = append(b.pending, i)
	}
	return w
}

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

// fewConnections is up to how many connections looking through them beats a map.
const fewConnections = 16

// remember enters work into the map; the first to come there brings all before it.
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

// op returns a new op for a connection, all zero: a complete message, whose fields are to be set at once. It is
// written where it stays, as a copy of so many octets would cost more than what is done with it.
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

// message returns a new one of this read, of which nothing is set.
func (b *batch) message() *message {
	n := len(b.messages)
	if n < cap(b.messages) {
		b.messages = b.messages[:n+1] // what has been routed was cleared
	} else {
		b.messages = append(b.messages, message{})
	}
	return &b.messages[n]
}

// post adds what the core is to decide once the read is done.
func (b *batch) post(ev event) { b.events = append(b.events, ev) }

// busy reports whether run has more to do than to write.
func (b *batch) busy() bool {
	for _, i := range b.pending {
		if w := &b.work[i]; len(w.ops)+len(w.ends)+len(w.runs)+len(w.credits)+len(w.words)+len(w.resumes) > 0 {
			return true
		}
	}
	return false
}

// touch makes run visit a connection, to write what is in its output.
func (b *batch) touch(c *Conn) { b.to(c) }

// inState adds a state of one incoming delivery.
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

// credit returns credit to a sender.
func (b *batch) credit(in *inLink, noPath bool) {
	w := b.to(in.conn)
	if n := len(w.credits); n > 0 && w.credits[n-1] == (inCredit{in: in, n: w.credits[n-1].n, noPath: noPath}) {
		w.credits[n-1].n++
		return
	}
	w.credits = append(w.credits, inCredit{in: in, n: 1, noPath: noPath})
}

// lost returns the credit of a settled delivery that could be sent to nobody.
func (b *batch) lost(in *inLink) {
	w := b.to(in.conn)
	w.credits = append(w.credits, inCredit{in: in, n: 1, lost: true})
}

func (b *batch) end(c *Conn, e senderEnd) {
	w := b.to(c)
	w.next(workEnds)
	w.ends = append(w.ends, e)
}

func (b *batch) resume(s *session) {
	w := b.to(s.conn)
	w.resumes = append(w.resumes, s)
}

// outcome passes on what became of one copy. settled is the copy's end; state may be nil.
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
			return // not terminal: a multicast has no use for it (RT F37)
		}
		st.terminal = true
		decided = m.decide(state)
	}
	if decided && (!settled || m.unsettled.Load() > 1) {
		b.inState(d, strengthState[m.worst.Load()], false, false)
	}
	if settled && m.unsettled.Add(-1) == 0 { // before this is done, d is ours too
		b.inState(d, strengthState[m.worst.Load()], true, false)
	}
}

// run does all there is to do, and what comes of that. No connection may be locked.
func (b *batch) run() {
	b.count()
	for len(b.pending) > 0 {
		i := b.pending[len(b.pending)-1]
		b.pending = b.pending[:len(b.pending)-1]
		// What this causes on the same connection goes into fresh lists.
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

// now is the time since the router started, in nanoseconds; it only grows.
func (r *Router) now() int64 { return int64(time.Since(r.start)) + 1 }
