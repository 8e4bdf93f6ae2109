package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/router/internal/slowconsumer"
)

// transmit sends as much of a copy as flow control allows and queues the rest. On a routed link it
// preserves the order of the session.
func (lc *lockedConn) transmit(o *outTransfer, b *batch) {
	if o.ingressRouter != 0 {
		o.out.countIngressRouter(int(o.ingressRouter))
	}
	if o.via != nil {
		o.via.noteArrival()
	}
	if o.via == nil && o.out.lateRefusal != nil {
		lc.refuseLate(o.out, b)
	}
	if o.state != nil && o.out.closed {
		lc.noteLateWork(o.out, o.state)
	}
	if o.out.leadsToCoordinator() {
		lc.eng.Prepare() // keeps a commit behind the pending acknowledgements of other sessions
	}
	switch out := o.out; {
	case o.via != nil && o.via.feedsClient && lc.intercept(o, b):
	case out.isRouted() && !out.closed && lc.mustWaitInLane(out.sess, false):
		lc.deferTransfer(o, b)
	case o.kind != transferWhole:
		lc.transmitStream(o, b)
	case lc.beginOvertake(out):
		lc.transmitWhole(o, b)
		lc.eng.EndOvertake()
	default:
		lc.transmitWhole(o, b)
	}
	if o.via != nil {
		lc.afterQueueTransmit(o.out, b)
	}
	if o.span != nil { // no queued delivery has taken over the span
		o.span.unref()
	}
}

// transmitWhole sends a copy of a complete message as far as flow control allows, and queues the
// rest. It abandons the copy if the link has closed or there is no memory to queue it.
func (lc *lockedConn) transmitWhole(o *outTransfer, b *batch) {
	var step *orderStep
	if len(lc.streams.orders) > 0 {
		step = lc.followSender(o)
	}
	out := o.out
	linkIsEnding := out.closed || (out.isRouted() && out.pair.pendingDetach != nil)
	if linkIsEnding || lc.dead {
		o.span.noteDropped()
		lc.abandonCopy(o.copy, o.creditTo, o.settled, o.own, out, amqp.StateReleased, b)
		return
	}
	tag := o.tag
	if out.isRouted() {
		tag, o.parts[2] = o.parts[2], nil
	}
	if lc.messageLog != 0 {
		lc.logMessage("Sent", out.amqp.Name, out.source, out.target, slices.Concat(o.parts[:]...), true)
	}
	fitsNow := out.queue.n == 0 && out.amqp.Credit() > 0 && out.amqp.Fits(o.size()) && lc.canTransfer(out)
	maySendNow := fitsNow && !out.isHalted() && (!out.hasTerms() || out.refusalOf(o.size(), o.state) == nil)
	if maySendNow && (!out.isRouted() || !lc.mustDeferMessage(out, o.parts[0])) {
		if out.leadsToCoordinator() {
			lc.prepareCommand(o.parts[0], b)
		}
		tracked := o.creditTo.isSet() && o.mayTrack() && !lc.isSilent(b.now)
		id := out.amqp.Send(&amqp.OutDelivery{
			Tag: lc.nextTag(o.senderNumber, tracked), RawTag: lc.tagOnWire(out, tag), Format: o.format,
			Settled: (o.settled && !tracked) || out.presettles, State: lc.boundary.TransferState(o.state),
		}, o.parts[0], o.parts[1], o.parts[2])
		if tracked {
			lc.track(out, out, id, o.creditTo, b)
			o.creditTo = creditHold{}
		}
		out.credit.Add(-1)
		out.noteZeroCredit(out.amqp.Credit(), b.now)
		if o.copy != nil && !out.presettles {
			out.addUnsettled(id, o.copy)
		}
		if o.tag != nil && o.via.feedsClient {
			lc.noteReceipt(out, o.copy, o.tag)
		}
		lc.finishSend(out, o.copy, o.settled, o.own, o.creditTo, o.arrivedAt, b)
		return
	}
	if !lc.canQueue(o, b) {
		o.span.noteDropped()
		lc.noteLateWork(out, o.state)
		lc.abandonCopy(o.copy, o.creditTo, o.settled, o.own, out, o.memoryRefusal(), b)
		lc.refreshQueueEnd(&out.link, b) // the message has not used its credit
		return
	}
	it := queuedDelivery{copy: o.copy, settled: o.settled, format: o.format, state: o.state, data: o.parts[0], tag: tag, creditTo: o.creditTo, arrivedAt: o.arrivedAt}
	it.tracked = o.mayTrack()
	it.span = o.span
	o.span = nil
	it.own = o.own
	it.senderNumber = o.senderNumber
	step.add(&it)
	lc.book(o, &it, b.now)
	if o.tag != nil {
		it.tag = slices.Clone(o.tag)
		tag = nil
	}
	size := o.size()
	contiguous := size == len(o.parts[0])
	pooled := !out.isRouted() && size >= bufpool.Min && size <= bufpool.Max
	switch {
	case o.owned && contiguous:
	case pooled && contiguous && out.queue.n == 0:
		lc.sendThenEnqueue(out, it, b)
		return
	case pooled:
		it.copyToPooled(o.parts[:]...)
	default:
		data := make([]byte, 0, size+len(tag))
		data = append(append(append(append(data, o.parts[0]...), o.parts[1]...), o.parts[2]...), tag...)
		it.data = data[:size:size]
		if tag != nil {
			it.tag = data[size:]
		}
	}
	lc.enqueue(out, it, b)
	if out.isRouted() {
		lc.addRoutedBacklog(out, len(it.data), b)
	}
	lc.sendQueued(out, b)
}

// awaitsAnswer reports whether a routed link or a broker link must not send yet, because its far
// end has not attached (RT L7).
func (out *outLink) awaitsAnswer() bool { return !out.up && (out.isRouted() || out.leadsToBroker()) }

// isHalted reports whether the link must send nothing, whatever its credit.
func (out *outLink) isHalted() bool {
	return out.interrupted || out.awaitsAnswer() || out.awaitsEarlierMessages()
}

// nextTag generates a delivery tag. It has the number of the message's sender unless that is 0, and
// is marked if the message is a tracked presettled one.
func (lc *lockedConn) nextTag(sender senderNumber, tracked bool) uint64 {
	lc.lastTag++
	tag := lc.lastTag
	if sender != 0 {
		tag = uint64(sender)<<senderTagShift | uint64(uint32(tag))
	}
	if tracked {
		return tag | trackedTag
	}
	return tag
}

// tagOnWire returns the tag with which a delivery is sent, or nil to generate one. The tags with
// which a queue identifies its messages are not passed to clients.
func (lc *lockedConn) tagOnWire(out *outLink, tag []byte) []byte {
	if tag != nil && !out.isRouted() && lc.servesClients() {
		return nil
	}
	return tag
}

// sendThenEnqueue sends a message of several frames straight from it.data, which it must not
// retain, and copies only the part that has to wait. The link's queue must be empty.
func (lc *lockedConn) sendThenEnqueue(out *outLink, it queuedDelivery, b *batch) {
	it.data = slices.Clip(it.data)
	lc.enqueue(out, it, b)
	lc.sendQueued(out, b)
	if out.queue.n == 0 {
		return
	}
	rest := out.queue.at(0)
	rest.copyToPooled(rest.data)
	lc.chargeQueued(out, rest.size()-rest.charged)
	rest.charged = rest.size()
}

// canTransfer reports whether a link can send a transfer now: the peer's session window is open and
// the output has space for it.
func (lc *lockedConn) canTransfer(out *outLink) bool {
	return out.sess.s.OutWindow() > 0 && lc.outputSpace(out) > 0
}

// outputSpace returns how many more bytes the link may add to the output buffer. The result may be
// negative.
func (lc *lockedConn) outputSpace(out *outLink) int { return lc.outputLimit(out) - len(lc.eng.Out) }

// finishSend accounts for a delivery whose last frame has been encoded. If settled is true, the
// delivery was presettled and the credit creditTo returns. On a link that
// presettles, the copy dc is reported as accepted. Otherwise the consumer is watched for an
// outcome. own says that the message originates at this router, and at is its arrival time, in
// seconds on the router's clock.
func (lc *lockedConn) finishSend(out *outLink, dc *deliveryCopy, settled, own bool, creditTo creditHold, at uint32, b *batch) {
	if out.holds(settled || out.presettles, own) {
		lc.output.encoded++
	}
	if out.leadsToBroker() {
		out.brokerLink.entry.noteMoved(b.now)
	}
	out.counts.Deliveries++
	if lc.servesClients() {
		b.toClients.count(out)
	}
	lc.counts.LastDelivery, lc.deliveredAt = b.now, b.now
	switch {
	case settled:
		if out.isUrgent() && lc.probe != nil {
			lc.probe.start(out.amqp, b.now)
		}
		out.releaseLoad(dc)
		out.counts.countPresettled(true, b.second)
		out.counts.countDelay(b.second - at)
		b.releaseHold(creditTo)
	case dc != nil && out.presettles: // the receiver will send no outcome (RT F75)
		out.releaseLoad(dc)
		out.counts.countOutcome(amqp.CodeAccepted, 1, false, b.second)
		out.counts.countDelay(b.second - at)
		b.reportOutcome(dc, amqp.StateAccepted, true)
	case dc != nil && out.response.suspectSince == 0 && !lc.opts.Role.OfRouters():
		lc.watchUnresponsive(out, dc, b.now)
	}
}

// abandonCopy ends a copy that cannot be sent, for example because its link has closed (RT 2.9) or
// there is no memory to queue it. It returns the credit creditTo. A presettled copy (settled) is
// counted as dropped; otherwise dc is settled with outcome. dc may be nil. own says that the
// message originates at this router.
func (lc *lockedConn) abandonCopy(dc *deliveryCopy, creditTo creditHold, settled, own bool, out *outLink, outcome amqp.Raw, b *batch) {
	lc.noteLostOn(out, oneIf(out.holds(settled, own)))
	out.releaseLoad(dc)
	b.releaseHold(creditTo)
	if settled {
		out.counts.DroppedPresettled++
		lc.r.droppedLate.Add(1)
		if out.isRouted() && !out.pair.toConsumer {
			out.reportDrop(outcome)
		}
		return
	}
	if dc != nil && sameRaw(outcome, amqp.StateReleased) {
		b.reportLoss(dc, outcome, false)
	} else if dc != nil {
		b.reportOutcome(dc, outcome, true)
	}
}

// enqueue appends a delivery to the link's queue and charges the connection for its memory.
//
// A queued presettled delivery holds its sender's credit, so a consumer that is merely behind
// applies backpressure. Once the link sheds, the credit is returned, and older deliveries are
// dropped whenever the queue is overloaded (RT F93).
//
// Some presettled deliveries hold no credit: further copies of a multicast, this router's own
// messages, and the messages that another router does not track (presettled.go). Until the link
// sheds, only these deliveries count towards overload and can be dropped.
func (lc *lockedConn) enqueue(out *outLink, it queuedDelivery, b *batch) {
	if lc.canSkipCopy(out) && it.skippable() {
		lc.skipCopy(out, &it, b)
	}
	if it.settled && !out.isRouted() && !out.usesQueue() { // links with end-to-end credit never drop for overload (RT L30)
		limit := int(out.capacity)
		switch {
		case it.creditTo.isSet() && !it.creditTo.slowsSender():
			it.creditTo = creditHold{}
			it.relayed = true
		case out.stall.sheds:
			b.releaseHold(it.creditTo)
			it.creditTo = creditHold{}
		}
		if out.isStalled() {
			lc.spareAnonymous(out, &it, b)
		}
		isRouterTraffic := it.relayed || it.own || lc.opts.Role.OfRouters()
		if isRouterTraffic && !out.stall.sheds {
			limit = max(limit, overloadFromRouters)
		}
		if !it.isDroppable() {
			if !out.stall.watched {
				lc.watchForStall(out, b.now+stallAfter)
			}
		} else if lc.isOverloaded(out, limit) && (out.stall.sheds || lc.isOverloadedWithoutCredit(out, limit)) {
			lc.dropOverload(out, b)
		}
	}
	if it.span != nil {
		it.span.beginWait(out, lc.waitReason(out), b.now)
	}
	it.charged = it.size()
	lc.chargeQueued(out, it.charged)
	if out.isRouted() {
		lc.enlistQueued(out, &it)
	}
	out.queue.push(it)
	out.counts.Undelivered++
}

// chargeQueued adds n, which may be negative, to the bytes charged for the link's queue.
func (lc *lockedConn) chargeQueued(out *outLink, n int) {
	out.queuedBytes += n
	lc.queuedBytes += int64(n)
	if out.backlog != nil {
		out.backlog.Used.Add(int64(n))
		lc.inBacklogs.Add(int64(n))
	}
	lc.account.Charge(n)
}

// releaseQueued frees the memory charge, buffer and span of a delivery that leaves the queue for
// any reason, and its place in its sender's order.
func (lc *lockedConn) releaseQueued(out *outLink, it *queuedDelivery, b *batch) {
	if it.step != nil {
		lc.leaveStep(it.step, b)
	}
	lc.chargeQueued(out, -it.charged)
	it.pooled.Release()
	it.pooled = nil
	if it.span != nil {
		it.span.unref()
	}
}

// popQueue removes the delivery at the head of a link's queue and frees its resources. A streaming
// link may become idle.
func (lc *lockedConn) popQueue(out *outLink, b *batch) {
	it := out.queue.at(0)
	lc.releaseQueued(out, it, b)
	lc.delist(out, it.enlisted)
	out.stall.noteDequeued(out.queuedBytes)
	out.fair.noteSent(it)
	out.queue.pop()
	out.noteRemoved(false)
	out.counts.Undelivered--
	lc.markIfIdle(out)
}

// dropOverload drops the queued deliveries that hold no credit, except the one at the head.
// Multicast copies that were settled on the consumer's behalf are dropped only once the link is
// abandoned.
func (lc *lockedConn) dropOverload(out *outLink, b *batch) {
	head := true
	dropped := lc.removeQueuedIf(out, b, func(it *queuedDelivery) bool {
		first := head
		head = false
		return !first && it.isDroppable() && !it.started && (!it.waived || out.slowState() == slowconsumer.Abandoned)
	})
	if dropped > 0 {
		lc.noteSlowConsumer(out, slowDropReason, b.now)
	}
	out.postponeOverloadScan()
}

// removeQueuedIf removes the queued deliveries for which unwanted returns true, and returns their
// number. unwanted must not select a delivery that has started. Presettled deliveries are dropped;
// the others are released.
func (lc *lockedConn) removeQueuedIf(out *outLink, b *batch, unwanted func(*queuedDelivery) bool) (n int) {
	old := out.queue
	out.queue = linkQueue{}
	for it := range old.all() {
		if !unwanted(it) {
			out.queue.push(*it)
			continue
		}
		if s := it.stream; s != nil {
			lc.discardStream(s, b)
		}
		n++
		lc.releaseQueued(out, it, b)
		out.counts.Undelivered--
		if it.settled {
			out.counts.Presettled++
		}
		lc.abandonCopy(it.copy, it.creditTo, it.settled, it.own, out, amqp.StateReleased, b)
	}
	out.noteRemoved(n > 0)
	return n
}

// sendQueued sends from the head of a link's queue as far as credit, session window and output
// space allow. It then answers a pending drain, and registers the link as blocked if it has to wait
// for window or space.
func (lc *lockedConn) sendQueued(out *outLink, b *batch) {
	if out.isHalted() {
		return
	}
	lc.unblockLane(out)
	if lc.beginOvertake(out) {
		defer lc.eng.EndOvertake()
	}
	first := out.sess.s.NextOutgoingID()
	endsDrain := false
	for out.queue.n > 0 {
		if out.isRouted() && lc.mustDeferCommit(out, out.queue.at(0).command) {
			out.publishCredit(out.amqp.Credit())
			return
		}
		if out.queue.at(0).isHeldForConsumer() && out.amqp.Credit() > 0 {
			endsDrain = lc.passHeld(out, b)
		}
		if !lc.sendHead(out, out.queue.at(0), b) {
			break
		}
		lc.popQueue(out, b)
		if out.interrupted {
			return
		}
	}
	credit := out.amqp.Credit()
	open := lc.canTransfer(out) || (lc.fair != nil && out.queue.n == 0 && out.sess.s.OutWindow() > 0) // fair queueing gives a link with an empty queue no output space
	if open || out.sess.s.NextOutgoingID() != first {
		out.stall.resume((open && credit > 0) || out.sess.s.NextOutgoingID() != first)
	}
	out.publishCredit(credit)
	complete := !out.passesCredit() // no further message can arrive to use the remaining credit
	if out.usesQueue() {
		lc.offerCredit(out, b)
		complete = out.queueEnd.exhausted() && !out.pausesProducer()
	}
	nothingToSend := out.queue.n == 0 || endsDrain || (credit == 0 && !out.queue.at(0).started)
	if out.amqp.Drain && !out.drainAnswered && nothingToSend {
		if out.drainsHere() {
			lc.answerDrainWhenQuiet(out, b.now)
		} else if complete || credit == 0 {
			lc.answerDrain(out, b.now)
		}
	}
	if out.queue.n == 0 {
		if out.isRouted() {
			lc.routedQueueEmptied(out, b)
		}
		if credit == 0 || !out.isStalled() {
			return
		}
	} else {
		head := out.queue.at(0)
		if credit == 0 && !head.started {
			if out.usesQueue() && out.queueEnd.consumer {
				lc.watchForStall(out, b.now+stallAfter)
			} else if out.drainsHere() {
				lc.detachOverSurplus(out, b)
			}
			return // LinkFlow calls sendQueued again
		}
		if head.stream != nil && head.stream.awaitsChunks() {
			return // wait for more of the message
		}
		if !out.isRouted() {
			lc.noteBlocked(out, b.now)
		}
	}
	if out.isRouted() {
		lc.blockLane(out)
	}
	lc.awaitOutput(out)
}

// sendHead sends as much as possible of the delivery at the head of a link's queue. It reports
// whether the delivery is completely sent, aborted or refused; the caller then removes it from the
// queue.
func (lc *lockedConn) sendHead(out *outLink, it *queuedDelivery, b *batch) bool {
	if it.stream != nil && it.stream.aborted {
		lc.abortQueued(out, it, b)
		return true
	}
	if out.hasTerms() && lc.refuseHead(out, it, b) {
		return true
	}
	if !it.started {
		if out.amqp.Credit() == 0 {
			return false
		}
		if it.stream != nil && it.stream.awaitsChunks() {
			return false
		}
	}
	if !lc.canTransfer(out) {
		return false
	}
	var od amqp.OutDelivery
	first := lc.startDelivery(out, it, &od, b)
	if it.stream != nil {
		if !lc.sendChunks(out, it, &od, first, b) {
			return false
		}
	} else {
		n, began := out.amqp.SendFrames(&od, first, true, it.data, lc.outputSpace(out))
		it.data = it.data[n:]
		if out.isRouted() {
			lc.addRoutedBacklog(out, -n, b)
		}
		if len(it.data) > 0 || !began {
			return false
		}
	}
	lc.finishSend(out, it.copy, it.settled, it.own, it.creditTo, it.arrivedAt, b)
	return true
}

// startDelivery fills in od and, unless the delivery has started already, starts it and tracks it
// as unsettled if necessary. It reports whether it started the delivery; the first frame must then
// follow at once.
func (lc *lockedConn) startDelivery(out *outLink, it *queuedDelivery, od *amqp.OutDelivery, b *batch) (first bool) {
	if !it.started {
		it.tracked = it.tracked && it.creditTo.isSet() && !lc.isSilent(b.now)
	}
	*od = amqp.OutDelivery{Format: it.format, Settled: (it.settled && !it.tracked) || out.presettles, State: lc.boundary.TransferState(it.state)}
	if it.started {
		return false
	}
	if out.leadsToCoordinator() {
		lc.prepareCommand(it.data, b)
	}
	od.Tag, od.RawTag = lc.nextTag(it.senderNumber, it.tracked), lc.tagOnWire(out, it.tag)
	id := out.amqp.Start(od)
	if it.tracked {
		chosen := out
		if it.stream != nil {
			chosen = it.stream.chosen
		}
		lc.track(out, chosen, id, it.creditTo, b)
		it.creditTo = creditHold{}
	}
	out.noteZeroCredit(out.amqp.Credit(), b.now)
	it.started = true
	if it.span != nil {
		it.span.endWait(out, b.now)
	}
	if it.copy != nil && !out.presettles {
		out.addUnsettled(id, it.copy)
	}
	if it.tag != nil && od.RawTag == nil {
		lc.noteReceipt(out, it.copy, it.tag)
	}
	return true
}
