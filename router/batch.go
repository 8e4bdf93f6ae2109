package router

import (
	"sync"
	"time"

	"qdrouter/amqp"
)

// A batch collects the work that handling one connection causes on other connections: copies to
// send, dispositions and credit. It exists because no goroutine may lock two connections at once,
// which could deadlock.
//
// A batch belongs to one goroutine. That goroutine gets it from newBatch, adds work with or without
// a lock held, calls run with no lock held, and returns it with release. run locks each connection
// once for all its pending work; any work that results is added to the same batch.
type batch struct {
	work      []connWork
	used      int           // the number of elements of work that are in use
	latest    *connWork     // the element of work that workFor has returned last, or nil
	pending   []int         // indexes into work of the connections that run must visit
	workIndex map[*Conn]int // indexes into work; used only above fewConnections
	now       int64         // nanoseconds on the router's clock
	second    uint32        // now, in whole seconds
	nonce     uint32        // stamps the messages of one read that go to queues; 0 = not drawn yet (QUEUE 9.10)
	counts    addressCounts
	toClients clientDeliveries
	writes    writePolicy

	// Scratch space of the reader that uses the batch.
	messages          []message
	hasRoutedMessages bool              // at least one of messages arrived on a routed link
	events            []event           // events for the core, which may alias the read buffer
	links             []*inLink         // the links that have received transfers in this read
	drained           []routedLinkEvent // reports of drained credit, deferred until messages has been routed
	legs              []leg
	arena             []byte // rewritten annotations; valid until the read or the batch is done
	scratch           connWork
	retained          []retainedBuffer
	congestion        congestion
	probe             message // the start of a message that may become a stream

	// detachPending reports that a link has detached in a session with routed links and the core
	// has not yet handled it. The detach must be forwarded before any later frame (see
	// frameHandler.Follow).
	detachPending bool
}

// connWork is a batch's pending work for one connection. Transfers, dispositions and routed link
// events are performed in the order in which they were added, as routed links require. The router's
// own credit and window updates come last.
type connWork struct {
	c                  *Conn
	queued             bool // this work's index is in batch.pending
	order              []workSegment
	transfers          []outTransfer
	senderDispositions []senderDisposition
	inDispositions     []inDisposition
	linkEvents         []routedLinkEvent
	credits            []inCredit
	tracked            []trackedRange
	resumes            []*session
}

// addressCounts accumulates the delivery counts of one address within a batch. All readers share
// the address's counters, and updating them for each delivery would cost more in cache misses than
// choosing a consumer.
type addressCounts struct {
	a                        *addressEntry
	ingress, egress, transit uint64
	edgeIngress              uint64
	offered, presettled      uint64
	queued                   uint64 // the clients' messages for a queue, which are not among offered
}

func (p *addressCounts) addIngress(from Role) {
	p.ingress++
	if from == RoleEdge {
		p.edgeIngress++
	}
}

// countsFor returns the batch's accumulator for an address. The batch has only one, so the counts
// of a different address are flushed first.
func (b *batch) countsFor(a *addressEntry) *addressCounts {
	if b.counts.a != a {
		b.flushCounts()
		b.counts.a = a
	}
	return &b.counts
}

// flushCounts adds the accumulated counts to the counters of their address.
func (b *batch) flushCounts() {
	if p := &b.counts; p.a != nil {
		p.a.Ingress.Add(p.ingress)
		p.a.Egress.Add(p.egress)
		p.a.Transit.Add(p.transit)
		if p.edgeIngress > 0 {
			p.a.EdgeIngress.Add(p.edgeIngress)
		}
		p.a.Offered.Add(p.offered)
		p.a.Presettled.Add(p.presettled)
		p.a.addFromClients(p.offered + p.queued)
		*p = addressCounts{}
	}
}

// A workKind names one of the ordered lists in connWork.
type workKind uint8

const (
	workTransfers workKind = iota
	workSenderDispositions
	workInDispositions
	workLinkEvents
	workKinds
)

// A workSegment records the order of work across the lists in connWork. It stands for the next n
// elements of the list that kind names.
type workSegment struct {
	kind workKind
	n    int
}

// recordOrder notes that an element of kind k is about to be appended to w.
func (w *connWork) recordOrder(k workKind) {
	if n := len(w.order); n > 0 && w.order[n-1].kind == k {
		w.order[n-1].n++
		return
	}
	w.order = append(w.order, workSegment{k, 1})
}

type transferKind uint8

const (
	transferWhole       transferKind = iota // a complete message
	transferStreamStart                     // the first bytes of a stream
	transferChunk                           // a later part of a stream
)

// An outTransfer is a copy of a message, or a part of one, to be sent on an outgoing link.
type outTransfer struct {
	kind    transferKind
	settled bool
	owned   bool // parts[0] is not in a read buffer and may be retained
	own     bool // the message originates at this router
	// fromOutbox marks a message that is sent from the router's buffer for its queue, instead of on
	// arrival. That buffer has already accounted for its memory.
	fromOutbox bool
	// isCleared marks a message for which its client's reader has found space, or has waited for it.
	// It may then wait in any backlog that moves, whatever other readers have added meanwhile.
	isCleared     bool
	last          bool // transferStreamStart, transferChunk: the message ends here
	aborted       bool
	out           *outLink
	from          *session      // the session in which the message arrived; nil for the router's own
	address       *addressEntry // the destination address; nil on a routed link or a path to a queue
	copy          *deliveryCopy // tracks the unsettled delivery on the outgoing link; nil when settled
	creditTo      creditHold    // the credit that this presettled copy holds until it has been sent
	arrival       int64         // when the copy first had to wait, for fair queueing between routers
	senderNumber  senderNumber  // the message's sender, if the copy goes to an address at another router; otherwise 0
	format        uint32
	arrivedAt     uint32 // second of arrival, on the router's clock
	ingressRouter int32  // for a copy to a client, the index of its ingress router; 0 = this router
	state         amqp.Raw
	parts         [3][]byte // the message's bytes, in order; on a routed link, the last part is the delivery tag
	tag           []byte    // the delivery tag that identifies a message to or from a queue
	stream        *stream
	via           *brokerLink // the link to or from a queue's broker whose credit this transfer uses
	span          *Span       // the tracing span; nil if the message is not traced
}

func (o *outTransfer) size() int { return len(o.parts[0]) + len(o.parts[1]) + len(o.parts[2]) }

// An inDisposition is a new state for the deliveries first..last that were received on a session.
type inDisposition struct {
	sess        *session
	first, last amqp.Serial
	state       amqp.Raw
	settled     bool
	noPath      bool // the address has no consumer, so credit is withheld (RT E47)
}

// An inCredit is credit to be returned to the sender on an incoming link.
type inCredit struct {
	in      *inLink
	n       uint32
	noPath  bool
	dropped bool // count the deliveries as dropped
	// unresponsive, if set, replaces n. It is the id of a delivery that waits only for unresponsive
	// consumers, and whose credit advanceCredit is to return before the settlement.
	unresponsive amqp.Opt[amqp.Serial]
	large        amqp.Opt[amqp.Serial] // the id of a presettled message to remove from the sender's largeMessages
}

// A senderDisposition is the sender's disposition of a delivery, to be passed to the receiver of
// one copy (RT F70, F71).
type senderDisposition struct {
	copy    *deliveryCopy
	state   amqp.Raw
	settled bool
	orphan  bool // the sender's link has ended; state and settled are unused
}

var batchPool = sync.Pool{New: func() any { return new(batch) }}

// newBatch returns an empty batch from the pool, set to the current time.
func (r *Router) newBatch() *batch {
	b := batchPool.Get().(*batch)
	b.setTime(r.now())
	b.nonce = 0
	return b
}

// finish runs the batch and releases it. The caller must hold no connection's lock.
func (b *batch) finish() {
	b.run()
	b.release()
}

// release returns the batch to the pool.
func (b *batch) release() {
	if cap(b.messages) > 8192 || cap(b.arena) > 1<<20 || len(b.work) > 1024 {
		return // do not pool an unusually large batch
	}
	for i := range b.work[:b.used] {
		b.work[i].c = nil
	}
	b.used = 0
	b.detachPending = false
	b.congestion = congestion{}
	clear(b.workIndex)
	b.arena = b.arena[:0]
	batchPool.Put(b)
}

// setTime sets the timestamp used for all work in the batch, in nanoseconds on the router's clock.
func (b *batch) setTime(now int64) { b.now, b.second = now, uint32(now/1e9) }

// workFor returns the pending work for a connection and schedules the connection for run.
func (b *batch) workFor(c *Conn) *connWork {
	if w := b.latest; w != nil && w.c == c && w.queued {
		return w
	}
	return b.switchWork(c)
}

// switchWork is workFor for another connection than that of the previous call.
func (b *batch) switchWork(c *Conn) *connWork {
	i := int(c.workHint.Load())
	if i >= b.used || b.work[i].c != c { // the hint is stale or comes from another batch
		i = b.findOrAddWork(c)
	}
	w := &b.work[i]
	if !w.queued {
		w.queued = true
		b.pending = append(b.pending, i)
	}
	b.latest = w
	return w
}

// findOrAddWork returns the index of a connection in b.work, adding it if necessary.
func (b *batch) findOrAddWork(c *Conn) int {
	i := b.used
	if b.used <= fewConnections {
		for j := range b.used {
			if b.work[j].c == c {
				i = j
				break
			}
		}
	} else if j, ok := b.workIndex[c]; ok {
		i = j
	}
	if i == b.used {
		if i == len(b.work) {
			b.work = append(b.work, connWork{})
		}
		b.used++
		b.work[i].c = c
		if b.used > fewConnections {
			b.indexWork(i)
		}
	}
	c.workHint.Store(int32(i))
	return i
}

// fewConnections is the number of connections up to which a linear search beats a map.
const fewConnections = 16

// indexWork adds b.work[i] to the map. The first call also adds all earlier elements.
func (b *batch) indexWork(i int) {
	if b.workIndex == nil {
		b.workIndex = make(map[*Conn]int)
	}
	if len(b.workIndex) == 0 {
		for j := range i {
			b.workIndex[b.work[j].c] = j
		}
	}
	b.workIndex[b.work[i].c] = i
}

// addTransfer appends a zeroed outTransfer for a connection; the caller must fill it in at once. It
// is built in place because copying so large a struct would cost more than processing it.
func (b *batch) addTransfer(c *Conn) *outTransfer {
	w := b.workFor(c)
	w.recordOrder(workTransfers)
	if len(w.transfers) < cap(w.transfers) {
		w.transfers = w.transfers[:len(w.transfers)+1]
	} else {
		w.transfers = append(w.transfers, outTransfer{})
	}
	return &w.transfers[len(w.transfers)-1]
}

// addMessage appends a zeroed message to b.messages and returns it.
func (b *batch) addMessage() *message {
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
func (b *batch) hasWork() bool {
	for _, i := range b.pending {
		if w := &b.work[i]; len(w.transfers)+len(w.senderDispositions)+len(w.inDispositions)+len(w.credits)+len(w.tracked)+len(w.linkEvents)+len(w.resumes) > 0 {
			return true
		}
	}
	return false
}

// scheduleFlush makes run visit a connection and write its output.
func (b *batch) scheduleFlush(c *Conn) { b.workFor(c) }

// addInDisposition queues a disposition for the sender of d, unless d has no incoming link. It
// extends the previous range where possible. With noPath, the sender's credit is withheld.
func (b *batch) addInDisposition(d *delivery, state amqp.Raw, settled, noPath bool) {
	if d.in == nil {
		return
	}
	w := b.workFor(d.in.conn)
	sess := d.in.sess
	if n := len(w.inDispositions); n > 0 && w.order[len(w.order)-1].kind == workInDispositions {
		r := &w.inDispositions[n-1]
		isNextInRange := r.sess == sess && r.last+1 == d.id
		if isNextInRange && r.settled == settled && r.noPath == noPath && sameRaw(r.state, state) {
			r.last = d.id
			return
		}
	}
	w.recordOrder(workInDispositions)
	w.inDispositions = append(w.inDispositions, inDisposition{sess: sess, first: d.id, last: d.id, state: state, settled: settled, noPath: noPath})
}

// sameRaw reports whether a and b are the same slice, or both empty. It does not compare their
// bytes.
func sameRaw(a, b amqp.Raw) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// returnCredit queues one credit for a sender. With noPath the credit is withheld instead.
func (b *batch) returnCredit(in *inLink, noPath bool) {
	w := b.workFor(in.conn)
	if n := len(w.credits); n > 0 {
		if k := &w.credits[n-1]; k.in == in && k.noPath == noPath && !k.dropped && !k.unresponsive.Set && !k.large.Set {
			k.n++
			return
		}
	}
	w.credits = append(w.credits, inCredit{in: in, n: 1, noPath: noPath})
}

// reviewCredit queues a check of whether a sender's window allows more credit.
func (b *batch) reviewCredit(in *inLink) {
	w := b.workFor(in.conn)
	if n := len(w.credits); n == 0 || w.credits[n-1] != (inCredit{in: in, n: w.credits[n-1].n}) {
		w.credits = append(w.credits, inCredit{in: in})
	}
}

// dropPresettled counts a presettled delivery that reached no consumer as dropped, and returns its
// credit.
func (b *batch) dropPresettled(in *inLink) {
	w := b.workFor(in.conn)
	w.credits = append(w.credits, inCredit{in: in, n: 1, dropped: true})
}

func (b *batch) addSenderDisposition(c *Conn, e senderDisposition) {
	w := b.workFor(c)
	w.recordOrder(workSenderDispositions)
	w.senderDispositions = append(w.senderDispositions, e)
}

// resumeSession queues the reopening of a session's incoming window.
func (b *batch) resumeSession(s *session) {
	w := b.workFor(s.conn)
	w.resumes = append(w.resumes, s)
}

// reportOutcome passes the delivery state that one receiver has reported to the message's sender.
// If the router itself has sent the message to a broker, the settlement goes to its brokerCall.
// state may be nil. The sender of a multicast gets only the combined outcome of all copies.
func (b *batch) reportOutcome(dc *deliveryCopy, state amqp.Raw, settled bool) {
	d := dc.d
	if dc.isUnicast() {
		settlesOwnMessage := d.in == nil && settled
		if settlesOwnMessage && dc.out.usesQueue() && dc.out.queueEnd.control != nil {
			dc.out.queueEnd.control.commandSettled(dc.out.conn.r, d.id, state)
		}
		b.addInDisposition(d, state, settled, false)
		return
	}
	m := d.multicast
	decided := false
	if !dc.terminal {
		if strengthOf(state) == strengthNone && !settled {
			return // a multicast ignores non-terminal states (RT F37)
		}
		dc.terminal = true
		decided = m.addOutcome(dc, state)
	}
	if decided && (!settled || m.unsettled.Load() > 1) {
		b.addInDisposition(d, m.outcome(), false, false)
	}
	if settled && m.unsettled.Add(-1) == 0 { // d cannot be recycled before the last copy is settled
		b.addInDisposition(d, m.outcome(), true, false)
	}
}

// run performs all pending work, including any that results from it. No connection may be locked.
func (b *batch) run() {
	b.flushCounts()
	for len(b.pending) > 0 {
		i := b.pending[len(b.pending)-1]
		b.pending = b.pending[:len(b.pending)-1]
		// Swap in empty lists, because this work may add more for the same connection.
		s := &b.scratch
		w := &b.work[i]
		c := w.c
		w.queued = false
		w.order, s.order = s.order[:0], w.order
		w.transfers, s.transfers = s.transfers[:0], w.transfers
		w.senderDispositions, s.senderDispositions = s.senderDispositions[:0], w.senderDispositions
		w.inDispositions, s.inDispositions = s.inDispositions[:0], w.inDispositions
		w.linkEvents, s.linkEvents = s.linkEvents[:0], w.linkEvents
		w.credits, s.credits = s.credits[:0], w.credits
		w.tracked, s.tracked = s.tracked[:0], w.tracked
		w.resumes, s.resumes = s.resumes[:0], w.resumes
		lc := c.lock()
		lc.ensureOutputBuffer()
		var done [workKinds]int
		for _, o := range s.order {
			from := done[o.kind]
			end := from + o.n
			done[o.kind] = end
			switch o.kind {
			case workTransfers:
				for i := from; i < end; i++ {
					lc.transmit(&s.transfers[i], b)
				}
			case workSenderDispositions:
				for i := from; i < end; i++ {
					lc.applySenderDisposition(&s.senderDispositions[i], b)
				}
			case workInDispositions:
				for i := from; i < end; i++ {
					lc.applyInDisposition(&s.inDispositions[i], b)
				}
			case workLinkEvents:
				for i := from; i < end; i++ {
					lc.handleLinkEvent(&s.linkEvents[i], b)
				}
			}
		}
		for _, k := range s.credits {
			if k.dropped {
				k.in.counts.DroppedPresettled += uint64(k.n)
			}
			if k.large.Set {
				k.in.window.large.remove(k.large.V)
			}
			switch {
			case k.unresponsive.Set:
				lc.advanceCredit(k.in, k.unresponsive.V)
			case k.noPath:
				lc.withholdCredit(k.in, k.n)
			default:
				lc.returnCredit(k.in, k.n)
			}
		}
		for _, r := range s.tracked {
			if !lc.dead && !r.sess.s.Ended() {
				lc.dispose(r.sess, amqp.RoleReceiver, r.first, r.last, true, nil)
			}
		}
		for _, sess := range s.resumes {
			sess.reopenWindow()
		}
		if len(lc.readyCommits)+len(lc.routes.lanes) > 0 {
			lc.advanceLanes(b)
		}
		lc.flushSoonAndUnlock(b)
		clear(s.transfers)
		clear(s.senderDispositions)
		clear(s.inDispositions)
		clear(s.linkEvents)
		clear(s.credits)
		clear(s.tracked)
		clear(s.resumes)
	}
	b.flushCounts() // an outbox may have sent messages meanwhile
	b.toClients.flush()
}

// now returns the router's monotonic clock: nanoseconds since its start, never 0.
func (r *Router) now() int64 { return int64(time.Since(r.start)) + 1 }
