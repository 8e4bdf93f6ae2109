package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/bufpool"
	"qdrouter/router/internal/slowconsumer"
)

// transmit sends as much of a copy as flow control allows and queues the rest. On a routed link it preserves the order of the
// session.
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
	if o.span != nil { // the span was not passed on to a queue
		o.span.letGo()
	}
}

// transmitWhole is transmit for a complete message.
func (c *sender) transmitWhole(o *op, b *batch) {
	out := o.out
	if out.closed || (out.pair != nil && out.pair.ending != nil) || c.dead {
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
		(out.pair == nil || (out.up && !c.mustCommitLater(out))) {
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
		it.data = data[:size:size]
		if tag != nil {
			it.tag = data[size:]
		}
	}
	c.hold(out, it, b)
	if out.pair != nil {
		c.keep(out, len(it.data), b)
	}
	c.drain(out, b)
}

// sendThenEnqueue sends a message of several frames straight from borrowed bytes, and copies only the part that has to wait. The
// link's queue must be empty.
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

// canTransfer reports whether the session can send a transfer now: the peer's window is open and the output buffer has space.
func (c *sender) takes(s *session) bool { return s.s.OutWindow() > 0 && len(c.eng.Out) < outputRoom }

// finishSend accounts for a delivery whose last frame has been encoded.
func (c *sender) sent(out *outLink, st *copyState, settled bool, creditTo *inLink, at uint32, b *batch) {
	out.counts.Deliveries++
	c.counts.LastDelivery = b.now
	switch {
	case settled:
		out.unload(st)
		out.counts.countSettled(true, b.second)
		out.counts.delay(b.second - at)
		if creditTo != nil {
			b.credit(creditTo, false)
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

// abandonCopy settles or drops a copy that cannot be sent, because its link has closed (RT 2.9) or there is no memory to queue it.
func (c *sender) undeliverable(st *copyState, creditTo *inLink, settled bool, out *outLink, outcome amqp.Raw, b *batch) {
	out.unload(st)
	if creditTo != nil {
		b.credit(creditTo, false)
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

// enqueue appends a delivery to the link's queue.
//
// A queued presettled delivery holds its sender's credit, so a consumer that is merely behind applies backpressure. Once the link
// has stalled, the credit is returned and overload drops the older deliveries (RT F93). Overload applies from the start to
// deliveries that hold no credit: further copies of a multicast, this router's own messages, and those from other routers, which
// regain their credit on receipt (RT E46).
func (c *sender) hold(out *outLink, it item, b *batch) {
	if c.spares(out) && it.waivable() {
		c.skipCopy(out, &it, b)
	}
	if it.settled && out.pair == nil && out.direct == nil { // RT L30
		limit := int(out.capacity)
		switch {
		case it.owes != nil && it.owes.router:
			it.owes = nil
			if !out.isStalled() {
				limit = max(limit, overloadRouters)
			}
		case it.owes != nil && out.isStalled():
			b.credit(it.owes, false)
			it.owes = nil
		}
		if it.owes != nil {
			if !out.watched {
				c.watch(out, b.now+stallAfter)
			}
		} else if c.overloaded(out, limit) {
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

// chargeQueued adds n, which may be negative, to the bytes charged for the link's queue.
func (c *sender) charge(out *outLink, n int) {
	out.octets += n
	c.account.Charge(n)
}

// releaseQueued frees the memory charge, buffer and span of a delivery that leaves the queue for any reason.
func (c *sender) discharge(out *outLink, it *item) {
	c.charge(out, -it.kept)
	it.pooled.Release()
	it.pooled = nil
	if it.span != nil {
		it.span.letGo()
	}
}

// popQueue removes the delivery at the head of a link's queue.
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

// markIfIdle makes a streaming link available for reuse if it has nothing arriving, queued or unsettled.
func (c *sender) rest(out *outLink) {
	if out.kind != linkStream || out.taken || out.idle || out.closed || out.queue.n > 0 || out.counts.Unsettled > 0 {
		return
	}
	out.idle = true
	l := &out.conn.out.streams
	l.idle = append(l.idle, out)
}

// dropOverload drops the queued presettled deliveries, except the one at the head. Multicast copies that were settled on the
// consumer's behalf are dropped only once the link is abandoned.
func (c *sender) dropOverload(out *outLink, b *batch) {
	head := true
	c.weed(out, b, func(it *item) bool {
		first := head
		head = false
		return !first && it.settled && it.copy == nil && !it.started && (!it.waived || out.slowState() == slowconsumer.Abandoned)
	})
	out.swept = out.queue.len()
}

// removeQueuedIf removes the queued deliveries for which unwanted returns true, and returns their number. unwanted must not select
// a delivery that has started. Presettled deliveries are dropped; the others are released.
func (c *sender) weed(out *outLink, b *batch, unwanted func(*item) bool) (n int) {
	old := out.queue
	out.queue = queue{}
	for it := range old.all() {
		if !unwanted(it) {
			out.queue.push(*it)
			continue
		}
		if s := it.stream; s != nil {
			s.dead = true // later chunks are dropped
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

// sendQueued sends from the head of a link's queue as far as credit, session window and output space allow. It then answers a
// pending drain, and registers the link as blocked if it has to wait for window or space.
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
		out.resume((open && credit > 0) || out.sess.s.NextOutgoingID() != first)
	}
	out.credit.Store(int32(min(credit, 1<<30)))
	complete := out.pair == nil // no further message can arrive to use the remaining credit
	if out.direct != nil {
		c.offerCredit(out, b)
		complete = out.direct.exhausted()
	}
	if out.l.Drain && !out.drained && (out.queue.n == 0 || (credit == 0 && !out.queue.at(0).started)) && (complete || credit == 0) {
		c.drained(out, b.now)
	}
	if out.queue.n == 0 {
		if out.pair != nil {
			c.emptied(out, b)
		}
		if credit == 0 || !out.isStalled() {
			return
		}
	} else {
		head := out.queue.at(0)
		if credit == 0 && !head.started {
			if out.direct != nil && out.direct.consumer {
				c.watch(out, b.now+stallAfter)
			}
			return // LinkFlow calls sendQueued again
		}
		if head.stream != nil && len(head.stream.chunks) == 0 && !head.stream.ended && !head.stream.aborted {
			return // wait for more of the message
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

// unblockLane records that the link no longer blocks its session's lane.
func (c *sender) unstick(out *outLink) {
	if out.stuck {
		out.stuck = false
		out.sess.lane.stuck--
	}
}

// sendHead sends as much as possible of the delivery at the head of a queue, and reports whether it is finished.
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

// startDelivery fills in od and starts the delivery unless it has started already. If it returns true, the first frame must follow
// at once.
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
