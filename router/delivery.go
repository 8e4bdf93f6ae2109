package router

import (
	"bytes"
	"sync/atomic"

	"qdrouter/amqp"
)

// delivery is one unsettled delivery between the in-link it came on and the out-links that its
// copies went to. The in side holds it in session.in, each copy in a queue or in session.out;
// the side that lets go last leaves it to be used again or to the garbage collector.
//
// Its way: the in-link enters it, before anybody can answer; the out-link enters the copy when that begins to leave,
// and lets it leave when the receiver has settled it; the batch takes the outcome back, and applyRun ends it.
//
// One of a single copy has two cache lines, which go from processor to processor with it.
type delivery struct {
	in *inLink // nil when this router made the message

	// Guarded by the in-link's connection.
	prev, next *delivery // unsettled on the same link
	id         amqp.Serial
	at         uint32 // second of arrival, on the router's clock
	told       bool   // a word of the sender may be on its way to receivers: never used again
	old        bool   // counted in inLink.old
	traced     bool   // in sender.spans
	spread     bool   // a multicast, whose copies are in many
	advanced   bool   // its sender has had the credit for it
	arriving   *arriving

	many *multicast // kept to be used again
	one  [1]copyState
}

// arriving is what has been decided of a delivery while it still comes in. It is nil when all of that is here.
type arriving struct {
	decided   bool // by the receivers, who have settled it
	senderEnd bool // its sender has settled it
	state     amqp.Raw
}

// copyState is what is known of one copy of a delivery. It is guarded by the connection of its out-link; out
// itself is written by the in-link's reader before the copy is posted.
type copyState struct {
	d          *delivery
	out        *outLink
	prev, next *copyState    // unsettled on the same link
	track      *atomic.Int64 // counts this copy while it is unsettled (RT F25)
	state      amqp.Raw
	id         amqp.Serial // on the outgoing session; until it is started, the place in the queue of the link
	started    bool
	terminal   bool // the receiver has decided
	old        bool // counted in outLink.old
	silence    copySilence
}

// copies returns what is known of each.
func (d *delivery) copies() []copyState {
	if d.spread {
		return d.many.copies
	}
	return d.one[:]
}

// alone reports whether there are no other copies: it is no multicast.
func (st *copyState) alone() bool { return st == &st.d.one[0] }

// multicast is the sum over the copies of one delivery (RT F36). The sender may hear only one outcome, so fanOut says
// how many copies there will be before the first is on its way, decide takes in the outcome of each, and the last one
// to be settled settles the delivery.
type multicast struct {
	copies []copyState
	// Each starts at the number of copies, before the first of them is posted.
	undecided, unsettled atomic.Int32
	silent               atomic.Int32  // unsettled ones with silent consumers
	worst                atomic.Uint32 // the strongest outcome so far, by strength
}

// fanOut readies d for a copy on each of these ways.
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

// freeMax bounds the deliveries that a connection keeps for use again.
const freeMax = 2048

// recycle keeps a delivery that neither side knows any more.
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

// What is unsettled is in the table of its session, by its id, and in the list of its link: one that
// goes finds its own, and does not look at those of all others. The lists are guarded by the
// connection's mutex, as the tables are.

// enter notes an unsettled copy that has begun to leave under that id.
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

// leave forgets an unsettled copy that has left.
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

// leave forgets an unsettled delivery that has come, which arrive has entered. state is what became of it, nil when nobody
// has said.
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

// Disposition takes in the peer's word on deliveries: as receiver on those we sent, as sender
// on those it sent.
func (e engine) Disposition(s *amqp.Session, d *amqp.Disposition) {
	sess, _ := s.Owner.(*session)
	if sess == nil {
		return
	}
	state, code := relayed(d.State)
	first := amqp.Serial(d.First)
	last := amqp.Serial(d.Last.Or(d.First))
	looks := 0
	if d.Role == amqp.RoleReceiver {
		sess.heardAt = e.in.b.now
		var verbatim amqp.Raw // a queue counts a failed delivery only when the consumer says so
		var ack *acknowledgement
		if code == amqp.CodeModified {
			verbatim = d.State.Clone()
		} else if code == amqp.CodeTransactionalState && e.servesClients() {
			ack = e.out.parseAcknowledgement(state, d.Settled)
		}
		tell := func(first, last amqp.Serial) (latest amqp.Serial, some bool) {
			var run settling
			for id, st, ok := sess.out.Next(first, last); ok; id, st, ok = sess.out.Next(id+1, last) {
				latest, some = id, true
				looks++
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
			return latest, some
		}
		if d.Settled {
			tell(first, last)
		} else {
			sess.outSaid.say(first, last, state, isTerminal(code), tell)
			if !sess.bearsOut.bears(looks, sess.out.Len(), sess.s.NextOutgoingID()) {
				e.endSession(s, errManyWords)
			}
		}
		if ack != nil && ack.t != nil && looks <= int(last.Diff(first)) && sess.forgotten.overlaps(first, last) {
			ack.t.fail(lostDelivery)
		}
		return
	}
	tell := func(first, last amqp.Serial) (latest amqp.Serial, some bool) {
		for id, x, ok := sess.in.Next(first, last); ok; id, x, ok = sess.in.Next(id+1, last) {
			e.senderSays(x, state, d.Settled)
			latest, some = id, true
			looks++
		}
		return latest, some
	}
	if d.Settled {
		tell(first, last)
		e.in.settleAhead(sess, first, last, state)
	} else {
		sess.inSaid.say(first, last, state, false, tell)
		if !sess.bearsIn.bears(looks, sess.in.Len(), sess.s.NextIncomingID()) {
			e.endSession(s, errManyWords)
		}
	}
}

// endSession ends a session whose peer asks too much.
func (e engine) endSession(s *amqp.Session, err *amqp.Error) {
	e.loseSession(s)
	s.End(err)
	e.in.b.touch(e.Conn)
}

// settleAhead notes that the sender has settled deliveries of which only a part is here, and
// which are not routed yet (RT F67).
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

// receiverSays handles one delivery of a receiver's disposition (RT F70, F76).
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
		case st.terminal: // final: nothing later counts but settlement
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

// settling is copies in a row that left on the same way and come to the same end. What others look at when they
// choose a link changes once for all of them.
type settling struct {
	out   *outLink
	track *atomic.Int64
	code  uint64
	n     uint32
}

// settle takes a copy off the books that has left, and that one of the two ends has settled. With settled the
// caller ends the row.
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

// came counts n messages by their outcome.
func (a *entry) came(code, n uint64) {
	if i := code - amqp.CodeAccepted; i < uint64(len(a.Outcomes)) {
		a.Outcomes[i].Add(n)
	}
}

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

// senderSays handles one delivery of a sender's disposition (RT F71).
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

// tellCopies passes the sender's word on a delivery on to its receivers.
func (e engine) tellCopies(d *delivery, state amqp.Raw, settled bool) {
	copies := d.copies()
	for i := range copies {
		if out := copies[i].out; out != nil {
			e.in.b.end(out.conn, senderEnd{copy: &copies[i], state: state, settled: settled})
		}
	}
}

// senderEnded carries out the sender's word on a copy, on the connection of its out-link.
func (c *sender) senderEnded(e *senderEnd, b *batch) {
	st := e.copy
	out := st.out
	if out.closed {
		return
	}
	if e.orphan || (e.settled && e.state == nil && st.d.in.far != nil) { // a queue settles with an outcome, a router on the way without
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
				it.state = e.state // goes with the transfer (RT F38, F72)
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

// applyRun tells the sender what became of deliveries first..last, and returns its credit.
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
	var in *inLink // of the last ones settled
	var settled uint32
	start, n := r.first, 0 // deliveries of the current stretch
	for id := r.first; ; id++ {
		d := s.in.Get(id)
		tell := d != nil
		if d != nil && r.settled {
			if d.arriving != nil {
				d.arriving.decided, d.arriving.state = true, r.state
				s.s.Dispose(amqp.RoleReceiver, id, id, false, r.state) // RT F57
				tell = false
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
		if tell {
			if n == 0 {
				start = id
			}
			n++
		}
		if (!tell || id == r.last) && n > 0 {
			s.s.Dispose(amqp.RoleReceiver, start, start+amqp.Serial(n-1), r.settled, r.state)
			n = 0
		}
		if id == r.last {
			break
		}
	}
	c.ended(in, settled, code, now, r.noPath)
}

// ended counts n deliveries that the router has settled, and returns their credit.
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

// said is what the peer has said last, without settling them, of deliveries in a row. To say it again
// changes nothing, and must not cost a look at each of them: a frame of thirty octets may name a hundred
// thousand. The zero value is nothing.
type said struct {
	first amqp.Serial
	n     uint32 // ids from the first on
	state amqp.Raw
	final bool // nothing that is said later counts (RT F76)
}

// say has tell go through what of first..last may not have heard that state yet. tell returns the last
// delivery that it found.
func (s *said) say(first, last amqp.Serial, state amqp.Raw, final bool, tell func(first, last amqp.Serial) (latest amqp.Serial, some bool)) {
	next := s.first + amqp.Serial(s.n)
	known := s.n > 0 && s.n < 1<<30 && (s.final || !final && bytes.Equal(s.state, state))
	if !known || next.Before(first) || (last + 1).Before(s.first) {
		if latest, some := tell(first, last); some {
			*s = said{first, uint32(latest-first) + 1, state, final}
		}
		return
	}
	more := s.final == final // else what is told now is not as final as the rest
	if first.Before(s.first) {
		tell(first, s.first-1)
		if more {
			s.first, s.n = first, s.n+uint32(s.first-first)
		}
	}
	if !last.Before(next) {
		if latest, some := tell(next, last); some && more {
			s.n = uint32(latest-s.first) + 1
		}
	}
}

// enter notes a new delivery, which has heard nothing.
func (s *said) enter(id amqp.Serial) {
	if uint32(id-s.first) < s.n {
		*s = said{}
	}
}

// A patience bounds what the peer may have looked at by words that settle nothing. A frame of thirty octets
// may name a hundred thousand deliveries, and the next one give them another state. For each delivery it has
// a few such words, which is more than any client needs; frames that name few deliveries are free.
type patience struct {
	left int
	next amqp.Serial // the transfer-id up to which there is some
	some bool
}

const (
	wordsEach = 16
	wordsFree = 64 // deliveries that any frame may name
)

// bears reports whether the peer may say something of that many of its unsettled deliveries once more. next
// is the id of the next transfer.
func (p *patience) bears(looks, unsettled int, next amqp.Serial) bool {
	if looks <= wordsFree {
		return true
	}
	if !p.some {
		p.left, p.some = wordsEach*unsettled, true
	}
	p.left = min(p.left+wordsEach*int(uint32(next-p.next)), wordsEach*unsettled) - looks
	p.next = next
	return p.left >= 0
}

var errManyWords = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "many deliveries are given one state after another, and never settled"}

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

// decide adds the outcome of one copy and reports whether it was the last.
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

// relayed returns a state as it goes on to the other side (RT F72 to F74). The result shares no
// memory with the input.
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
