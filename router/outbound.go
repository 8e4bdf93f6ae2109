package router

import (
	"iter"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/bufpool"
)

// transmit sends a copy, or what of it may go, and queues the rest. On a routed link it keeps its turn in
// the session.
func (c *sender) transmit(o *op, b *batch) {
	if o.entered != 0 {
		o.out.countFrom(int(o.entered))
	}
	if o.via != nil {
		o.via.arrived++
	}
	switch out := o.out; {
	case out.pair != nil && !out.closed && c.waits(out.sess, false):
		c.lineUp(o, b)
	case o.kind != opMessage:
		c.transmitStream(o, b)
	case c.overtake(out):
		c.transmitWhole(o, b)
		c.eng.EndOvertake()
	default:
		c.transmitWhole(o, b)
	}
	if o.via != nil {
		c.arrivedDirect(o.out, b)
	}
	if o.span != nil { // nothing of it waits
		o.span.letGo()
	}
}

// transmitWhole is transmit for a complete message.
func (c *sender) transmitWhole(o *op, b *batch) {
	out := o.out
	if out.closed || out.pair != nil && out.pair.ending != nil || c.dead {
		c.undeliverable(o.copy, o.in, o.settled, out, amqp.StateReleased, b)
		return
	}
	var tag []byte
	if out.pair != nil {
		tag, o.parts[2] = o.parts[2], nil
	}
	if c.messageLog != 0 {
		c.logMessage("Sent", out.l.Name, out.source, out.target, slices.Concat(o.parts[:]...), true)
	}
	if out.queue.n == 0 && out.l.Credit() > 0 && out.l.Fits(o.size()) && c.takes(out.sess) &&
		(out.pair == nil || out.up && !c.mustCommitLater(out)) {
		c.tags++
		id := out.l.Send(&amqp.OutDelivery{
			Tag: c.tags, RawTag: tag, Format: o.format, Settled: o.settled || out.settles, State: o.state,
		}, o.parts[0], o.parts[1], o.parts[2])
		out.credit.Add(-1)
		out.spent(out.l.Credit(), b.now)
		if o.copy != nil && !out.settles {
			out.enter(id, o.copy)
		}
		c.sent(out, o.copy, o.settled, o.in, o.at, b)
		return
	}
	if out.pair == nil && !c.hasRoom(o) {
		c.undeliverable(o.copy, o.in, o.settled, out, o.memoryRefusal(), b)
		c.refreshDirect(&out.link, b) // the message has not used its credit
		return
	}
	it := item{copy: o.copy, settled: o.settled, format: o.format, state: o.state, data: o.parts[0], tag: tag, owes: o.in, at: o.at}
	it.span, o.span = o.span, nil
	size := o.size()
	contiguous := size == len(o.parts[0])
	pooled := out.pair == nil && size >= bufpool.Min && size <= bufpool.Max
	switch {
	case o.owned && contiguous:
	case pooled && contiguous && out.queue.n == 0:
		c.sendThenHold(out, it, b)
		return
	case pooled:
		it.fill(o.parts[:]...)
	default:
		data := make([]byte, 0, size+len(tag))
		data = append(append(append(append(data, o.parts[0]...), o.parts[1]...), o.parts[2]...), tag...)
		if it.data = data[:size:size]; tag != nil {
			it.tag = data[size:]
		}
	}
	c.hold(out, it, b)
	if out.pair != nil {
		c.keep(out, len(it.data), b)
	}
	c.drain(out, b)
}

// sendThenHold sends a message of several frames straight from borrowed bytes, and copies only the part that has to
// wait. The link's queue is empty.
func (c *sender) sendThenHold(out *outLink, it item, b *batch) {
	it.data = slices.Clip(it.data)
	c.hold(out, it, b)
	c.drain(out, b)
	if out.queue.n == 0 {
		return
	}
	rest := out.queue.at(0)
	rest.fill(rest.data)
	c.charge(out, rest.size()-rest.kept)
	rest.kept = rest.size()
}

// fill copies the parts of a message into a pooled buffer of the item.
func (it *item) fill(parts ...[]byte) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	it.pooled = bufpool.Get(size)
	it.data = it.pooled.B
	for _, p := range parts {
		it.data = append(it.data, p...)
	}
}

// size is the memory of an item that has not been sent from since it got its data.
func (it *item) size() int { return cap(it.data) + len(it.tag) + itemOctets }

// takes reports whether a transfer may go out in the session now: the peer's window is open, and there is
// room in front of the socket.
func (c *sender) takes(s *session) bool { return s.s.OutWindow() > 0 && len(c.eng.Out) < outputRoom }

// sent accounts for a delivery that has completely left.
func (c *sender) sent(out *outLink, st *copyState, settled bool, owes *inLink, at uint32, b *batch) {
	out.counts.Deliveries++
	c.counts.LastDelivery = b.now
	switch {
	case settled:
		out.unload(st)
		out.counts.countSettled(true, b.second)
		out.counts.delay(b.second - at)
		if owes != nil {
			b.credit(owes, false)
		}
	case st != nil && out.settles: // RT F75
		out.unload(st)
		out.counts.count(amqp.CodeAccepted, 1, b.second)
		out.counts.delay(b.second - at)
		b.outcome(st, amqp.StateAccepted, true)
	case st != nil && out.heeded == 0 && !c.o.Role.OfRouters():
		c.heed(out, st, b.now)
	}
}

// undeliverable gives a copy up that nothing of was sent: its link has gone (RT 2.9), or there is
// no memory for it to wait in.
func (c *sender) undeliverable(st *copyState, owes *inLink, settled bool, out *outLink, outcome amqp.Raw, b *batch) {
	out.unload(st)
	if owes != nil {
		b.credit(owes, false)
	}
	if settled {
		out.counts.DroppedPresettled++
		c.r.droppedLate.Add(1)
		return
	}
	if st != nil {
		b.outcome(st, outcome, true)
	}
}

// hold queues an item. Settled deliveries that wait keep their sender's credit, so that a
// consumer that is merely behind slows its senders down; once the link has stalled they do not, and
// overload drops the older ones (RT F93). So it does at once with those that hold nobody's credit:
// further copies of a multicast, messages of this router, and those of others, which get their credit
// back on receipt (RT E46).
func (c *sender) hold(out *outLink, it item, b *batch) {
	if c.spares(out) && it.waivable() {
		it.waive(b)
	}
	if it.settled && out.pair == nil && out.direct == nil { // RT L30
		most := int(out.capacity)
		switch {
		case it.owes != nil && it.owes.router:
			it.owes = nil
			if !out.stalled.Load() {
				most = max(most, overloadRouters)
			}
		case it.owes != nil && out.stalled.Load():
			b.credit(it.owes, false)
			it.owes = nil
		}
		if it.owes != nil {
			if !out.watched {
				c.watch(out, b.now+stallAfter)
			}
		} else if c.overloaded(out, most) {
			c.dropOverload(out, b)
		}
	}
	if it.span != nil {
		it.span.waits(out, c.whyHeld(out), b.now)
	}
	it.kept = it.size()
	c.charge(out, it.kept)
	if out.pair != nil {
		c.enlist(out, &it)
	}
	out.queue.push(it)
	out.counts.Undelivered++
}

// itemOctets is about what an item and its delivery take besides the message.
const itemOctets = 256

// charge notes that n octets more wait in the link's queue, or less.
func (c *sender) charge(out *outLink, n int) {
	out.octets += n
	c.account.keep(n)
}

// discharge notes that an item waits no more, whatever became of it.
func (c *sender) discharge(out *outLink, it *item) {
	c.charge(out, -it.kept)
	it.pooled.Release()
	it.pooled = nil
	if it.span != nil {
		it.span.letGo()
	}
}

// popQueue takes the item at the head out of a link's queue.
func (c *sender) popQueue(out *outLink) {
	it := out.queue.at(0)
	c.discharge(out, it)
	if it.listed {
		c.delist(out)
	}
	out.swept = max(0, out.swept-1)
	out.queue.pop()
	out.counts.Undelivered--
	c.rest(out)
}

// rest notes that a streaming link has become idle, if it has.
func (c *sender) rest(out *outLink) {
	if out.kind != linkStream || out.taken || out.idle || out.closed || out.queue.n > 0 || out.counts.Unsettled > 0 {
		return
	}
	out.idle = true
	l := &out.conn.out.streams
	l.idle = append(l.idle, out)
}

// dropOverload drops all queued settled deliveries but one that is half sent at the head.
func (c *sender) dropOverload(out *outLink, b *batch) {
	head := true
	c.weed(out, b, func(it *item) bool {
		first := head
		head = false
		return !first && it.settled && it.copy == nil && !it.started && (!it.waived || out.forsaken)
	})
	out.swept = out.queue.len()
}

// weed takes out of a link's queue what unwanted says, of which nothing may have been sent, and returns
// how many deliveries that were. Settled ones are dropped, others go back released.
func (c *sender) weed(out *outLink, b *batch, unwanted func(*item) bool) (n int) {
	old := out.queue
	out.queue = queue{}
	for it := range old.all() {
		if !unwanted(it) {
			out.queue.push(*it)
			continue
		}
		if s := it.stream; s != nil {
			s.dead = true // what still comes of it is dropped
			c.drop(s, b)
		}
		n++
		c.discharge(out, it)
		out.counts.Undelivered--
		if it.settled {
			out.counts.Presettled++
		}
		c.undeliverable(it.copy, it.owes, it.settled, out, amqp.StateReleased, b)
	}
	return n
}

// drain sends from the head of a link's queue what credit, session window and output allow.
func (c *sender) drain(out *outLink, b *batch) {
	if out.pair != nil && !out.up { // the far end is not attached yet (RT L7)
		return
	}
	c.unstick(out)
	if out.queue.n > 0 && c.mustCommitLater(out) {
		c.commitLater(out)
		return
	}
	if c.overtake(out) {
		defer c.eng.EndOvertake()
	}
	first := out.sess.s.NextOutgoingID()
	for out.queue.n > 0 && c.sendHead(out, out.queue.at(0), b) {
		c.popQueue(out)
	}
	credit := out.l.Credit()
	open := c.takes(out.sess)
	if open || out.sess.s.NextOutgoingID() != first {
		out.heldUp, out.stands, out.forsaken = 0, false, false
		if open && credit > 0 || out.sess.s.NextOutgoingID() != first {
			out.stalled.Store(false)
		}
	}
	out.credit.Store(int32(min(credit, 1<<30)))
	complete := out.pair == nil // no more can come for the credit that is left
	if out.direct != nil {
		c.offerCredit(out, b)
		complete = out.direct.exhausted()
	}
	if out.l.Drain && !out.drained && (out.queue.n == 0 || credit == 0 && !out.queue.at(0).started) && (complete || credit == 0) {
		c.drained(out, b.now)
	}
	if out.queue.n == 0 {
		if out.pair != nil {
			c.emptied(out, b)
		}
		if credit == 0 || !out.stalled.Load() {
			return
		}
	} else {
		head := out.queue.at(0)
		if credit == 0 && !head.started {
			if out.direct != nil && out.direct.consumer {
				c.watch(out, b.now+stallAfter)
			}
			return // the peer's flow comes back to this
		}
		if head.stream != nil && len(head.stream.chunks) == 0 && !head.stream.ended && !head.stream.aborted {
			return // more of the message has to come
		}
		if out.pair == nil {
			if out.heldUp == 0 {
				out.heldUp = b.now
			}
			if !out.watched {
				c.watch(out, b.now+moveEvery)
			}
		}
	}
	if out.pair != nil {
		out.stuck = true
		out.sess.lane.stuck++
	}
	if !out.waiting {
		out.waiting = true
		c.waiting = append(c.waiting, out)
	}
}

// unstick notes that the link does not wait for room in its session's lane, or does no more.
func (c *sender) unstick(out *outLink) {
	if out.stuck {
		out.stuck = false
		out.sess.lane.stuck--
	}
}

// sendHead sends what may go of the item at the head of a queue and reports whether it is done.
func (c *sender) sendHead(out *outLink, it *item, b *batch) bool {
	if it.stream != nil && it.stream.aborted {
		c.abortItem(out, it, b)
		return true
	}
	if !it.started {
		if out.l.Credit() == 0 {
			return false
		}
		if it.stream != nil && len(it.stream.chunks) == 0 && !it.stream.ended {
			return false
		}
	}
	if !c.takes(out.sess) {
		return false
	}
	var od amqp.OutDelivery
	first := c.start(out, it, &od, b)
	if it.stream != nil {
		if !c.sendChunks(out, it, &od, first, b) {
			return false
		}
	} else {
		n, began := out.l.SendFrames(&od, first, true, it.data, outputRoom-len(c.eng.Out))
		it.data = it.data[n:]
		if out.pair != nil {
			c.keep(out, -n, b)
		}
		if len(it.data) > 0 || !began {
			return false
		}
	}
	c.sent(out, it.copy, it.settled, it.owes, it.at, b)
	return true
}

// start begins the delivery of an item, if it has not begun. A frame of it must follow at once.
func (c *sender) start(out *outLink, it *item, od *amqp.OutDelivery, b *batch) (first bool) {
	*od = amqp.OutDelivery{Format: it.format, Settled: it.settled || out.settles, State: it.state}
	if it.started {
		return false
	}
	c.tags++
	od.Tag, od.RawTag = c.tags, it.tag
	id := out.l.Start(od)
	out.spent(out.l.Credit(), b.now)
	it.started = true
	if it.span != nil {
		it.span.goes(out, b.now)
	}
	if it.copy != nil && !out.settles {
		out.enter(id, it.copy)
	}
	return true
}

// item is one delivery in the queue of an out-link.
type item struct {
	copy    *copyState // nil when settled, or no longer of interest
	state   amqp.Raw
	data    []byte          // what is left to send of a complete message
	pooled  *bufpool.Buffer // that data is in, or nil
	tag     []byte          // to be sent; nil = a new one
	stream  *stream
	span    *Span   // nil = the message has none
	owes    *inLink // gets one credit when this leaves the queue
	kept    int     // octets charged to the receiver's account
	format  uint32
	at      uint32
	settled bool // goes out settled
	waived  bool // and did not come so
	started bool
	listed  bool // in session.enlisted
	old     bool // counted in queue.old
	gap     bool // taken out of the queue; all else is zero
}

// queue is a FIFO of items in a ring. An item is found by its place, which its delivery and its stream
// know, and can be taken out of the middle: there it leaves a gap, never at the head. Gaps are closed
// when they are half of all.
type queue struct {
	ring []item
	head int
	n    int // items and gaps
	gaps int
	base uint32 // the place of the head
	old  int    // items that are known to be old
	aged int    // places from the head on that have been looked at for them
}

// len returns how many items there are. n is 0 when that is.
func (q *queue) len() int { return q.n - q.gaps }

// at returns the i-th from the head, which may be a gap unless i is 0.
func (q *queue) at(i int) *item { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

// all returns the items from the head on. What is changed in them stays.
func (q *queue) all() iter.Seq[*item] {
	return func(yield func(*item) bool) {
		for i := range q.n {
			if it := q.at(i); !it.gap && !yield(it) {
				return
			}
		}
	}
}

// age finds items that have become old, as that of a link does.
func (q *queue) age(before uint32) (more bool) {
	for range sweepAtOnce {
		if q.aged == q.n {
			return false
		}
		if it := q.at(q.aged); !it.gap {
			if it.at >= before {
				return false
			}
			it.old = true
			q.old++
		}
		q.aged++
	}
	return true
}

func (q *queue) push(it item) {
	if q.n == len(q.ring) {
		ring := make([]item, max(4, 2*len(q.ring)))
		for i := range q.n {
			ring[i] = *q.at(i)
		}
		q.ring, q.head = ring, 0
	}
	it.put(q.base + uint32(q.n))
	if it.old { // from another ring, where it was behind others that are
		q.old++
		q.aged = q.n + 1
	}
	q.ring[(q.head+q.n)&(len(q.ring)-1)] = it
	q.n++
}

// put tells those who look for an item where it is.
func (it *item) put(place uint32) {
	if it.copy != nil && !it.started {
		it.copy.id = amqp.Serial(place)
	}
	if it.stream != nil {
		it.stream.place = place
	}
}

// find returns what is at a place, nil when nothing is.
func (q *queue) find(place uint32) *item {
	if i := place - q.base; i < uint32(q.n) {
		if it := q.at(int(i)); !it.gap {
			return it
		}
	}
	return nil
}

// pop takes the item at the head out.
func (q *queue) pop() {
	q.drop()
	for q.n > 0 && q.at(0).gap {
		q.gaps--
		q.drop()
	}
	if q.n == 0 && len(q.ring) > 1024 {
		q.ring, q.head = nil, 0
	}
	q.close()
}

func (q *queue) drop() {
	if q.ring[q.head].old {
		q.old--
	}
	q.aged = max(0, q.aged-1)
	q.ring[q.head] = item{}
	q.head = (q.head + 1) & (len(q.ring) - 1)
	q.base++
	q.n--
}

// remove takes out an item that is in the queue, wherever it is.
func (q *queue) remove(it *item) {
	if it == q.at(0) {
		q.pop()
		return
	}
	if it.old {
		q.old--
	}
	*it = item{gap: true}
	q.gaps++
	q.close()
}

// close closes the gaps if there are too many.
func (q *queue) close() {
	if q.gaps <= 32 || q.gaps <= q.n/2 {
		return
	}
	old := *q
	*q = queue{}
	for it := range old.all() {
		q.push(*it)
	}
}
