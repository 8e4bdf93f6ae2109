package router

import (
	"bytes"
	"sync/atomic"

	"qdrouter/amqp"
)

// A delivery is an unsettled delivery that the router has received and forwards as one or more copies. The incoming side holds it
// in session.in. The outgoing side holds each copy in a link queue or in session.out. Once both sides have let go of it, it is
// recycled or garbage collected.
//
// Life cycle: recordArrival registers it before any receiver can answer. outLink.addUnsettled registers a copy when sending starts,
// and removeUnsettled drops the copy when the receiver settles. A batch carries the outcome back, and applyInDisposition settles
// the delivery.
//
// A delivery with a single copy fills two cache lines, which move between CPUs as it is handled.
type delivery struct {
	in *inLink // nil if this router created the message

	// Guarded by the in-link's connection.
	prev, next *delivery // list of the link's unsettled deliveries
	id         amqp.Serial
	at         uint32 // second of arrival, on the router's clock
	told       bool   // a sender's disposition may be in flight to the receivers, so never recycle
	old        bool   // counted in inLink.oldCount
	traced     bool   // in lockedConn.spans
	spread     bool   // the copies are in multicast, not in single
	advanced   bool   // its credit was granted in advance
	arriving   *arriving

	many *multicast // retained when the delivery is recycled
	one  [1]copyState
}

// deferredSettlement records a settlement that occurred while the delivery was still arriving. delivery.arriving is nil once the
// message is complete.
type arriving struct {
	decided   bool
	senderEnd bool
	state     amqp.Raw
}

// deliveryCopy is the state of one copy of a delivery. The connection of its outgoing link guards it, except that the incoming
// link's reader sets out before it hands the copy over.
type copyState struct {
	d          *delivery
	out        *outLink
	prev, next *copyState    // list of the link's unsettled copies
	track      *atomic.Int64 // counts this copy while it is unsettled (RT F25)
	state      amqp.Raw
	id         amqp.Serial // delivery id on the outgoing session; until started, the position in the link's queue
	started    bool
	terminal   bool // the receiver has sent an outcome
	old        bool // counted in outLink.oldCount
	silence    copySilence
}

func (d *delivery) copies() []copyState {
	if d.spread {
		return d.many.copies
	}
	return d.one[:]
}

// isUnicast reports whether st is the copy of a delivery that is not a multicast.
func (st *copyState) alone() bool { return st == &st.d.one[0] }

// multicast combines the outcomes of the copies of one delivery, because the sender gets only one outcome (RT F36). initMulticast
// fixes the number of copies before the first is sent, addOutcome records the outcome of each, and the last copy to be settled
// settles the delivery.
type multicast struct {
	copies []copyState
	// Both start at the number of copies, before the first copy is handed over.
	undecided, unsettled atomic.Int32
	silent               atomic.Int32  // unsettled copies whose consumers are unresponsive
	worst                atomic.Uint32 // a strength constant
}

// initMulticast gives d one copy for each destination.
func (d *delivery) fanOut(legs []leg) {
	n := len(legs)
	if d.many == nil {
		d.many = new(multicast)
	}
	d.spread = true
	m := d.many
	if cap(m.copies) < n {
		m.copies = make([]copyState, n)
	} else {
		m.copies = m.copies[:n]
	}
	for i := range legs {
		m.copies[i].d = d
		legs[i].copy = &m.copies[i]
	}
	m.worst.Store(strengthNone)
	m.undecided.Store(int32(n))
	m.unsettled.Store(int32(n))
}

// maxFreeDeliveries limits the deliveries that a connection keeps for reuse.
const freeMax = 2048

// recycleDelivery keeps for reuse a delivery to which neither side refers any more.
func (c *sender) recycle(d *delivery) {
	if d.told || len(c.free) >= freeMax {
		return
	}
	many := d.many
	*d = delivery{}
	if many != nil && cap(many.copies) <= 64 {
		clear(many.copies)
		d.many = many
	}
	c.free = append(c.free, d)
}

// An unsettled delivery is both in its session's table, by id, and in its link's list. The list lets a closing link find its
// deliveries without scanning those of the whole session. The connection's mutex guards both.

// addUnsettled registers an unsettled copy whose transfer has started with this delivery id.
func (out *outLink) enter(id amqp.Serial, st *copyState) {
	st.id, st.started = id, true
	if st.prev = out.last; st.prev == nil {
		out.first = st
	} else {
		st.prev.next = st
	}
	out.last = st
	out.counts.Unsettled++
	out.sess.outSaid.enter(id)
	out.sess.out.Put(id, st)
}

// removeUnsettled unregisters a copy that addUnsettled registered.
func (out *outLink) leave(st *copyState) {
	if st.silence != copyAwaited {
		st.endSilence()
	}
	if st.old {
		st.old = false
		out.old--
		if out.aged == st {
			out.aged = st.prev
		}
	}
	if st.prev == nil {
		out.first = st.next
	} else {
		st.prev.next = st.next
	}
	if st.next == nil {
		out.last = st.prev
	} else {
		st.next.prev = st.prev
	}
	st.prev, st.next = nil, nil
	out.counts.Unsettled--
	out.sess.out.Take(st.id)
}

// removeUnsettled unregisters a delivery that recordArrival registered. state is its outcome, or nil if it has none.
func (in *inLink) leave(d *delivery, state amqp.Raw) {
	if d.traced {
		in.conn.out.endSpan(d, state)
	}
	if d.advanced {
		in.advanced++
		in.ahead.Add(-1)
	}
	if d.old {
		d.old = false
		in.old--
		if in.aged == d {
			in.aged = d.prev
		}
	}
	if d.prev == nil {
		in.first = d.next
	} else {
		d.prev.next = d.next
	}
	if d.next == nil {
		in.last = d.prev
	} else {
		d.next.prev = d.prev
	}
	d.prev, d.next = nil, nil
	in.counts.Unsettled--
	in.sess.in.Take(d.id)
}

// Disposition handles a disposition frame, in which the peer acts either as receiver of the router's deliveries or as sender of its
// own.
func (e engine) Disposition(s *amqp.Session, d *amqp.Disposition) {
	sess, _ := s.Owner.(*session)
	if sess == nil {
		return
	}
	state, code := relayed(d.State)
	first := amqp.Serial(d.First)
	last := amqp.Serial(d.Last.Or(d.First))
	touched := 0
	if d.Role == amqp.RoleReceiver {
		sess.heardAt = e.in.b.now
		var verbatim amqp.Raw // a queue counts a failed delivery only when the consumer says so
		var ack *acknowledgement
		if code == amqp.CodeModified {
			verbatim = d.State.Clone()
		} else if code == amqp.CodeTransactionalState && e.servesClients() {
			ack = e.out.parseAcknowledgement(state, d.Settled)
		}
		apply := func(first, last amqp.Serial) (latest amqp.Serial, found bool) {
			var run settling
			for id, st, ok := sess.out.Next(first, last); ok; id, st, ok = sess.out.Next(id+1, last) {
				latest, found = id, true
				touched++
				state, code := state, code
				if verbatim != nil && st.fromQueue() {
					state = verbatim
				} else if ack != nil {
					if state = e.out.enlistAcknowledgement(ack, st, e.in.b); state == nil && !d.Settled {
						continue
					}
					code, _ = amqp.StateCode(state)
				}
				e.receiverSays(st, state, code, d.Settled, &run)
			}
			e.out.settled(&run, e.in.b.second)
			return latest, found
		}
		if d.Settled {
			apply(first, last)
		} else {
			sess.outSaid.say(first, last, state, isTerminal(code), apply)
			if !sess.bearsOut.bears(touched, sess.out.Len(), sess.s.NextOutgoingID()) {
				e.endSession(s, errManyWords)
			}
		}
		if ack != nil && ack.t != nil && touched <= int(last.Diff(first)) && sess.forgotten.overlaps(first, last) {
			ack.t.fail(lostDelivery)
		}
		return
	}
	apply := func(first, last amqp.Serial) (latest amqp.Serial, found bool) {
		for id, x, ok := sess.in.Next(first, last); ok; id, x, ok = sess.in.Next(id+1, last) {
			e.senderSays(x, state, d.Settled)
			latest, found = id, true
			touched++
		}
		return latest, found
	}
	if d.Settled {
		apply(first, last)
		e.in.settleAhead(sess, first, last, state)
	} else {
		sess.inSaid.say(first, last, state, false, apply)
		if !sess.bearsIn.bears(touched, sess.in.Len(), sess.s.NextIncomingID()) {
			e.endSession(s, errManyWords)
		}
	}
}

// endSession closes the links of a session and ends it with an error.
func (e engine) endSession(s *amqp.Session, err *amqp.Error) {
	e.loseSession(s)
	s.End(err)
	e.in.b.touch(e.Conn)
}

// settlePartials records that the sender has settled deliveries that are incomplete and not yet routed (RT F67).
func (c *reader) settleAhead(s *session, first, last amqp.Serial, state amqp.Raw) {
	for id, p, ok := s.begun.Next(first, last); ok; id, p, ok = s.begun.Next(id+1, last) {
		if p.d == nil {
			p.settledAhead, p.settled = true, true
			if state != nil && p.copies == nil {
				p.state = state
			}
		}
	}
}

// handleReceiverDisposition applies a receiver's disposition to one copy (RT F70, F76).
func (e engine) receiverSays(st *copyState, state amqp.Raw, code uint64, settled bool, run *settling) {
	b := e.in.b
	if st.orphan() && !settled && isTerminal(code) { // no sender is left to settle first
		st.out.sess.s.Dispose(amqp.RoleSender, st.id, st.id, true, nil)
		b.touch(e.Conn)
		settled = true
	}
	if state == nil && !settled && st.out.pair == nil && e.o.Role.OfRouters() {
		e.out.silentAfar(st, b.now)
		return
	}
	if st.alone() {
		switch {
		case st.terminal: // the outcome is final; only settlement can follow
			state = st.state
			code, _ = amqp.StateCode(state)
			if !settled {
				return
			}
		case isTerminal(code):
			st.terminal, st.state = true, state
		default:
			if !settled && string(state) == string(st.state) {
				return
			}
			st.state = state
		}
	} else if code == amqp.CodeDeclared { // counts as rejected: RT F37
		e.r.logf("ROUTER_CORE", Warning, "[C%d][L%d] Transactions are not supported for multicast messages", e.o.ID, st.out.id)
	}
	if !settled {
		b.outcome(st, state, false)
		return
	}
	e.out.settle(run, st, code, b.second)
	b.outcome(st, state, true)
}

// A settleRun is a series of settled copies with the same link, in-flight counter and outcome. The counters that other goroutines
// read for balancing are updated once for the whole run.
type settling struct {
	out   *outLink
	track *atomic.Int64
	code  uint64
	n     uint32
}

// settleCopy unregisters a sent copy that either end has settled, and adds it to run. The caller must end with flushSettleRun.
func (c *sender) settle(run *settling, st *copyState, code uint64, now uint32) {
	out := st.out
	if run.out != out || run.track != st.track || run.code != code {
		c.settled(run, now)
		*run = settling{out: out, track: st.track, code: code}
	}
	run.n++
	st.track = nil
	out.leave(st)
	out.counts.delay(now - st.d.at)
	if out.queue.n > 0 {
		if head := out.queue.at(0); head.copy == st {
			head.copy = nil // the rest is still sent
		}
	}
}

// countOutcome counts n messages with the outcome code.
func (a *entry) came(code, n uint64) {
	if i := code - amqp.CodeAccepted; i < uint64(len(a.Outcomes)) {
		a.Outcomes[i].Add(n)
	}
}

// flushSettleRun applies a run to the load and the statistics of its link.
func (c *sender) settled(run *settling, now uint32) {
	if run.n == 0 {
		return
	}
	run.out.load.Add(-int32(run.n))
	if run.track != nil {
		run.track.Add(-int64(run.n))
	}
	run.out.counts.count(run.code, run.n, now)
	if a := run.out.addr; a != nil && !c.o.Role.OfRouters() {
		a.came(run.code, uint64(run.n))
	}
	c.rest(run.out)
}

// handleSenderDisposition applies a sender's disposition to one delivery (RT F71).
func (e engine) senderSays(d *delivery, state amqp.Raw, settled bool) {
	if d.arriving != nil && settled {
		d.arriving.senderEnd, d.arriving.state = true, state // acted on when the message is complete (RT F67)
		return
	}
	d.told = true
	if settled {
		d.in.leave(d, nil)
		e.out.credit(d.in, 1)
		e.in.b.touch(e.Conn)
	}
	e.tellCopies(d, state, settled)
}

// forwardSenderDisposition queues the sender's disposition for the receiver of each copy.
func (e engine) tellCopies(d *delivery, state amqp.Raw, settled bool) {
	copies := d.copies()
	for i := range copies {
		if out := copies[i].out; out != nil {
			e.in.b.end(out.conn, senderEnd{copy: &copies[i], state: state, settled: settled})
		}
	}
}

// applySenderDisposition passes the sender's disposition to the receiver of one copy. c is the connection of the copy's outgoing
// link.
func (c *sender) senderEnded(e *senderEnd, b *batch) {
	st := e.copy
	out := st.out
	if out.closed {
		return
	}
	if e.orphan || (e.settled && e.state == nil && st.d.in.far != nil) { // a queue settles with an outcome; an intermediate router settles without one
		if !c.orphaned(st, b) {
			return
		}
		e.settled = true
	}
	if st.started && out.pair != nil && c.waits(out.sess, true) {
		e := *e
		c.line(out.sess, b, &turn{passes: true, do: func(b *batch) { c.senderEnded(&e, b) }})
		return
	}
	if !st.started {
		if it := out.queue.find(uint32(st.id)); it != nil && it.copy == st {
			if e.state != nil {
				it.state = e.state // sent with the transfer (RT F38, F72)
			}
			if e.settled {
				st.untrack()
				it.settled, it.copy = true, nil
			}
			return
		}
		if o := c.linedUp(out, st); o != nil {
			if e.state != nil {
				o.state = e.state
			}
			if e.settled {
				st.untrack()
				o.settled, o.copy = true, nil
			}
		}
		return
	}
	if out.sess.out.Get(st.id) != st {
		return
	}
	out.sess.s.Dispose(amqp.RoleSender, st.id, st.id, e.settled, e.state)
	if !e.settled {
		return
	}
	code, _ := amqp.StateCode(st.state)
	var run settling
	c.settle(&run, st, code, b.second)
	c.settled(&run, b.second)
}

// applyInDisposition sends the state of deliveries first..last to their sender, and returns the credit of those that it settles.
func (c *sender) applyRun(r *inRun, b *batch) {
	s := r.sess
	if c.dead || s.s.Ended() {
		return
	}
	if c.waits(s, true) {
		r := *r
		c.line(s, b, &turn{passes: true, do: func(b *batch) { c.applyRun(&r, b) }})
		return
	}
	code, _ := amqp.StateCode(r.state)
	now := b.second
	var in *inLink // link of the deliveries counted in settled
	var settled uint32
	start, n := r.first, 0 // the range for the next disposition frame
	for id := r.first; ; id++ {
		d := s.in.Get(id)
		report := d != nil
		if d != nil && r.settled {
			if d.arriving != nil {
				d.arriving.decided, d.arriving.state = true, r.state
				s.s.Dispose(amqp.RoleReceiver, id, id, false, r.state) // RT F57
				report = false
			} else {
				k := d.in
				k.leave(d, r.state)
				k.counts.delay(now - d.at)
				if k != in {
					c.ended(in, settled, code, now, r.noPath)
					in, settled = k, 0
					in.settledTo.Store(int64(id) + 1)
				}
				settled++
				c.recycle(d)
			}
		}
		if report {
			if n == 0 {
				start = id
			}
			n++
		}
		if (!report || id == r.last) && n > 0 {
			s.s.Dispose(amqp.RoleReceiver, start, start+amqp.Serial(n-1), r.settled, r.state)
			n = 0
		}
		if id == r.last {
			break
		}
	}
	c.ended(in, settled, code, now, r.noPath)
}

// finishSettled counts n deliveries that the router has settled, and returns or withholds their credit.
func (c *sender) ended(in *inLink, n uint32, code uint64, now uint32, noPath bool) {
	if n == 0 {
		return
	}
	in.counts.count(code, n, now)
	if noPath {
		c.withhold(in, n)
	} else {
		c.credit(in, n)
	}
}

// dispositionCache remembers the peer's latest unsettled disposition of a range of deliveries. Repeating it changes nothing, and
// must not cost a visit to each delivery: one 30-byte frame can cover 100,000. The zero value is empty.
type said struct {
	first amqp.Serial
	n     uint32 // length of the range
	state amqp.Raw
	final bool // state is an outcome, so later states are ignored (RT F76)
}

// applyUncached calls apply for the parts of first..last that may not have this state yet. apply returns the last delivery that it
// found.
func (s *said) say(first, last amqp.Serial, state amqp.Raw, final bool, apply func(first, last amqp.Serial) (latest amqp.Serial, found bool)) {
	next := s.first + amqp.Serial(s.n)
	known := s.n > 0 && s.n < 1<<30 && (s.final || !final && bytes.Equal(s.state, state))
	if !known || next.Before(first) || (last + 1).Before(s.first) {
		if latest, found := apply(first, last); found {
			*s = said{first, uint32(latest-first) + 1, state, final}
		}
		return
	}
	more := s.final == final // a non-final state must not extend a final range
	if first.Before(s.first) {
		apply(first, s.first-1)
		if more {
			s.first, s.n = first, s.n+uint32(s.first-first)
		}
	}
	if !last.Before(next) {
		if latest, found := apply(next, last); found && more {
			s.n = uint32(latest-s.first) + 1
		}
	}
}

// invalidate empties the cache if a new delivery has an id within the cached range.
func (s *said) enter(id amqp.Serial) {
	if uint32(id-s.first) < s.n {
		*s = said{}
	}
}

// dispositionLimit caps the work that a peer can cause with dispositions that do not settle: one 30-byte frame can cover 100,000
// deliveries, and the next can give them another state. Each delivery allows updatesPerDelivery such updates, which is more than
// any client needs. Frames that touch few deliveries are not counted.
type patience struct {
	left int
	next amqp.Serial // the transfer id up to which updates have been credited
	some bool
}

const (
	wordsEach = 16
	wordsFree = 64 // a frame that touches at most this many deliveries is not counted
)

// allow charges a disposition for the deliveries that it touched, and reports whether the peer is within its limit. next is the id of
// the session's next transfer.
func (p *patience) bears(touched, unsettled int, next amqp.Serial) bool {
	if touched <= wordsFree {
		return true
	}
	if !p.some {
		p.left, p.some = wordsEach*unsettled, true
	}
	p.left = min(p.left+wordsEach*int(uint32(next-p.next)), wordsEach*unsettled) - touched
	p.next = next
	return p.left >= 0
}

var errManyWords = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "too many dispositions change the state of deliveries without settling them"}

// Outcomes of a multicast by strength, weakest first (RT F36).
const (
	strengthNone uint32 = iota
	strengthReleased
	strengthModified
	strengthAccepted
	strengthRejected
)

var (
	stateModifiedFailed = amqp.Raw(amqp.AppendModified(nil, true, false, nil))
	statePlainRejected  = amqp.Raw(amqp.AppendRejected(nil, nil))
	strengthState       = [...]amqp.Raw{nil, amqp.StateReleased, stateModifiedFailed, amqp.StateAccepted, statePlainRejected}
)

func strengthOf(state amqp.Raw) uint32 {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeReleased:
		return strengthReleased
	case amqp.CodeModified:
		return strengthModified
	case amqp.CodeAccepted:
		return strengthAccepted
	case amqp.CodeRejected, amqp.CodeDeclared: // a declared state has no meaning here (RT F37)
		return strengthRejected
	}
	return strengthNone
}

// addOutcome records the outcome of one copy and reports whether all copies now have one.
func (m *multicast) decide(state amqp.Raw) bool {
	s := strengthOf(state)
	for {
		w := m.worst.Load()
		if s <= w || m.worst.CompareAndSwap(w, s) {
			return m.undecided.Add(-1) == 0
		}
	}
}

// isTerminal reports whether a state ends a delivery (AMQP 1.0 part 3 §3.4).
func isTerminal(code uint64) bool {
	return code >= amqp.CodeAccepted && code <= amqp.CodeModified
}

// relayedState returns a delivery state as it is forwarded to the other side (RT F72 to F74). The result shares no memory with the
// input.
func relayed(state amqp.Raw) (out amqp.Raw, code uint64) {
	if state == nil {
		return nil, 0
	}
	code, _ = amqp.StateCode(state)
	switch code {
	case amqp.CodeAccepted:
		return amqp.StateAccepted, code
	case amqp.CodeReleased:
		return amqp.StateReleased, code
	case amqp.CodeModified:
		m, err := amqp.DecodeModified(state)
		if err != nil {
			return stateModifiedFailed, code
		}
		if !m.UndeliverableHere && m.MessageAnnotations == nil {
			return stateModifiedFailed, code
		}
		return amqp.AppendModified(nil, true, m.UndeliverableHere, m.MessageAnnotations), code
	}
	return append(amqp.Raw(nil), state...), code
}
