package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
)

// A stream is one copy of a message that is forwarded while it is still arriving (RT 2.10). The
// connection of its outgoing link guards it.
type stream struct {
	out       *outLink
	chosen    *outLink // the link that routing has chosen, which a streaming link may replace as out
	from      *inLink  // the sender, whose session's incoming window the buffered bytes count against
	chunks    []chunk
	size      int       // bytes that have arrived
	buffered  int       // bytes in chunks
	counted   int       // the newest of the buffered bytes, which count against the sender's session
	movedAt   int64     // when a part of the message last arrived or was sent, on the router's clock
	address   *movement // belongs to the message's address, if the copy goes to another router; otherwise nil
	multicast bool
	settled   bool   // the message arrived presettled
	position  uint32 // the position in the link's queue, while the stream is queued
	ended     bool   // the last chunk has arrived
	aborted   bool
	dead      bool // this copy was abandoned; later chunks are dropped

	// isOrdered is set if the sender's next message cannot arrive before the end of this one. That
	// is so unless a router that does not keep the order has forwarded the message (RT F60a).
	isOrdered bool

	// wasPresettled is set if the sender awaits no outcome, even if the router forwards the message unsettled.
	wasPresettled bool

	marked  bool // the message has the annotation x-opt-qd.stream
	hold    streamHold
	watched bool // a timer checks whether the rest of the message has stalled; see watchHeld
	// unblockedAt is when passHeld last ended backpressure that this held copy was causing.
	unblockedAt int64
}

// A chunk is buffered payload of a stream.
type chunk struct {
	data   []byte
	pooled *bufpool.Buffer // holds data, or nil
}

// chunkSize is the size of a pooled chunk, in bytes.
const chunkSize = 16384

// appendCopy buffers a copy of p. It extends the last chunk if possible, so that tiny frames do not
// take a buffer each.
func (s *stream) appendCopy(p []byte) {
	if n := len(s.chunks); n > 0 {
		if k := &s.chunks[n-1]; k.pooled != nil && len(p) <= cap(k.data)-len(k.data) {
			k.data = append(k.data, p...)
			return
		}
	}
	s.chunks = append(s.chunks, newChunk(p))
}

// newChunk returns a chunk with a copy of data, in a pooled buffer if data is at most 16 KiB.
func newChunk(data []byte) chunk {
	if len(data) > chunkSize {
		return chunk{data: append([]byte(nil), data...)}
	}
	buffer := bufpool.Get(chunkSize)
	return chunk{data: append(buffer.B, data...), pooled: buffer}
}

// free drops the chunk's data, and returns a pooled buffer to the pool.
func (k *chunk) free() {
	k.pooled.Release()
	*k = chunk{}
}

// releaseStreamBytes subtracts the first n buffered bytes of a stream, which were sent or dropped,
// from the memory charge and the backlog. That may reopen the sender's session window.
func (lc *lockedConn) releaseStreamBytes(s *stream, n int, b *batch) {
	s.buffered, s.movedAt = s.buffered-n, b.now
	lc.chargeQueued(s.out, -n)
	if s.hold == heldForBroker {
		return
	}
	if s.out.isRouted() {
		lc.addRoutedBacklog(s.out, -n, b)
		return
	}
	if more := s.counted - s.buffered; more > 0 {
		s.counted -= more
		s.from.sess.reduceBacklog(more, b)
	}
}

// discardStream frees what a stream has buffered, and makes it ignore the rest of its message.
func (lc *lockedConn) discardStream(s *stream, b *batch) {
	s.dead = true
	lc.dropChunks(s, b)
}

// dropChunks discards the buffered payload of a stream.
func (lc *lockedConn) dropChunks(s *stream, b *batch) {
	lc.releaseStreamBytes(s, s.buffered, b)
	for i := range s.chunks {
		s.chunks[i].free()
	}
	s.chunks = nil
}

// transmitStream sends or buffers one piece of a stream. The first piece queues the delivery on its
// link, and an aborted piece aborts it. The copy is abandoned if the link has closed, or if it is
// exempt from backpressure and exceeds the stream limit.
func (lc *lockedConn) transmitStream(o *outTransfer, b *batch) {
	out, s := o.out, o.stream
	if o.last || o.aborted {
		out.pooled.streaming = false
		defer lc.markIfIdle(out)
	}
	if s.dead {
		return
	}
	if out.closed || lc.dead {
		s.dead = true
		if o.kind == transferStreamStart { // otherwise closeOut handles the queued delivery
			lc.abandonCopy(o.copy, o.creditTo, o.settled, o.own, out, amqp.StateReleased, b)
		}
		return
	}
	if o.kind == transferStreamStart {
		it := queuedDelivery{copy: o.copy, settled: o.settled, format: o.format, state: o.state, stream: s, creditTo: o.creditTo, tracked: o.mayTrack(), arrivedAt: o.arrivedAt}
		it.span = o.span
		o.span = nil
		it.senderNumber = o.senderNumber
		lc.orderStream(o).add(&it)
		lc.book(o, &it, b.now)
		s.hold = out.holdFor(s.marked)
		if out.passesCredit() {
			it.tag, o.parts[2] = append([]byte{}, o.parts[2]...), nil
		} else {
			it.tag = slices.Clone(o.tag)
		}
		if lc.messageLog != 0 {
			lc.logMessage("Sent", out.amqp.Name, out.source, out.target, slices.Concat(o.parts[:]...), o.last)
		}
		lc.enqueue(out, it, b)
		if out.awaitsEarlierMessages() {
			lc.watchForStall(out, b.now+slowPollInterval)
		}
	}
	if o.aborted {
		s.aborted = true
		lc.sendQueued(out, b)
		lc.dropAborted(out, s, b)
		lc.closeIfAbortWaits(out, b)
		lc.refreshQueueEnd(&out.link, b)
		return
	}
	s.ended, s.size, s.movedAt = o.last, s.size+o.size(), b.now
	if s.hold != notHeld || len(s.chunks) == 0 { // otherwise earlier parts still wait for the receiver
		out.noteStreamMoved(s, b.second)
	}
	if s.hold != notHeld {
		lc.reviewHold(o, b)
	}
	if s.hold == notHeld && lc.sendUnbuffered(out, o, b) {
		if s.address != nil { // the other streams await their turn, but the flights do not move (noteStreamPart)
			s.address.large.note(b.now)
		}
		return
	}
	free := lc.exemptsStream(out, s)
	if free && lc.exceedsStreamLimit(out, o.size()) {
		lc.noteSlowConsumer(out, slowDropReason, b.now)
		lc.abandonStream(out, s, b)
		return
	}
	for i, p := range o.parts {
		if len(p) == 0 {
			continue
		}
		if o.owned && i == 0 && o.parts[1] == nil {
			s.chunks = append(s.chunks, chunk{data: p})
		} else {
			s.appendCopy(p)
		}
		s.buffered += len(p)
		lc.chargeQueued(out, len(p))
		if s.hold != heldForBroker && (out.isRouted() || !free) {
			lc.countStreamBytes(s, len(p), b)
		}
	}
	lc.sendQueued(out, b)
	if !s.multicast && s.buffered > 0 && lc.r.budget.Tight() {
		lc.noteBacklog(out)
	}
}

// countStreamBytes makes the newest n buffered bytes of a stream cause backpressure.
func (lc *lockedConn) countStreamBytes(s *stream, n int, b *batch) {
	if s.out.isRouted() {
		lc.addRoutedBacklog(s.out, n, b)
		return
	}
	s.counted += n
	s.from.sess.streams.backlog.Add(int64(n))
}

// endBackpressure stops counting the buffered bytes of a stream against its sender's session
// window.
func (s *stream) endBackpressure(b *batch) {
	s.from.sess.reduceBacklog(s.counted, b)
	s.counted = 0
}

// awaitsChunks reports whether nothing of the stream can be sent until more of it arrives.
func (s *stream) awaitsChunks() bool {
	return (s.hold != notHeld || len(s.chunks) == 0) && !s.ended && !s.aborted
}

// sendUnbuffered encodes a piece of a stream straight from the read buffer, if the stream is at the
// head of the queue and has nothing buffered. It removes the sent bytes from o.parts and reports
// whether all were sent. After the last piece it completes the delivery and sends those queued
// behind it.
func (lc *lockedConn) sendUnbuffered(out *outLink, o *outTransfer, b *batch) bool {
	s := o.stream
	if out.queue.n == 0 || out.isHalted() {
		return false
	}
	head := out.queue.at(0)
	isNext := head.stream == s && len(s.chunks) == 0
	isReady := isNext && (head.started || out.amqp.Credit() != 0)
	if !isReady || !lc.canTransfer(out) || out.refusalOf(s.size, head.state) != nil {
		return false
	}
	final := -1
	for i, p := range o.parts {
		if len(p) > 0 {
			final = i
		}
	}
	if final < 0 {
		return false
	}
	var od amqp.OutDelivery
	first := lc.startDelivery(out, head, &od, b)
	for i := range o.parts[:final+1] {
		if len(o.parts[i]) == 0 {
			continue
		}
		n, began := out.amqp.SendFrames(&od, first, s.ended && i == final, o.parts[i], lc.outputSpace(out))
		first = first && !began
		o.parts[i] = o.parts[i][n:]
		if len(o.parts[i]) > 0 || !began {
			return false
		}
	}
	if s.ended {
		lc.finishSend(out, head.copy, head.settled, head.own, head.creditTo, head.arrivedAt, b)
		lc.popQueue(out, b)
		lc.sendQueued(out, b)
	}
	return true
}

// sendChunks sends as many buffered chunks of a stream as it can, frees them, and reports whether
// the stream's last frame has been sent. first says that no frame of the delivery has been sent
// yet.
func (lc *lockedConn) sendChunks(out *outLink, it *queuedDelivery, od *amqp.OutDelivery, first bool, b *batch) bool {
	s := it.stream
	for len(s.chunks) > 0 {
		k := &s.chunks[0]
		last := s.ended && len(s.chunks) == 1
		n, began := out.amqp.SendFrames(od, first, last, k.data, lc.outputSpace(out))
		first = first && !began
		lc.releaseStreamBytes(s, n, b)
		if n > 0 { // on a slow link, no message of the address may end for long
			s.address.noteLarge(b.now)
			out.noteStreamMoved(s, b.second)
		}
		k.data = k.data[n:]
		if len(k.data) > 0 || !began {
			return false
		}
		k.free()
		s.chunks = s.chunks[1:]
		if last {
			return true
		}
	}
	if !s.ended {
		return false
	}
	_, began := out.amqp.SendFrames(od, first, true, nil, lc.outputSpace(out))
	return began
}

// abortQueued ends a stream that its sender aborted: it drops the chunks, and releases the load and
// the credit. If the stream had not started, the receiver sees nothing of it (RT F66). The caller
// removes it from the queue.
func (lc *lockedConn) abortQueued(out *outLink, it *queuedDelivery, b *batch) {
	if it.copy != nil || it.settled { // otherwise the load was released when the receiver settled
		out.releaseLoad(it.copy)
	}
	lc.dropChunks(it.stream, b)
	b.releaseHold(it.creditTo)
	if !it.started {
		if out.isRouted() { // the receiver keeps its credit, and so must the sender
			b.refundRoutedCredit(out.pair.in)
		}
		return
	}
	out.abortStarted(it)
}

// dropAborted removes an aborted stream that waits behind others in the queue.
func (lc *lockedConn) dropAborted(out *outLink, s *stream, b *batch) {
	it := out.queue.find(s.position)
	if it == nil || it.stream != s || it.started {
		return
	}
	lc.abortQueued(out, it, b)
	lc.releaseQueued(out, it, b)
	lc.delist(out, it.enlisted)
	out.queue.remove(it)
	out.noteRemoved(true)
	out.counts.Undelivered--
}

// abandonStream ends one queued copy of a message that is still arriving, as released, and sends
// the deliveries behind it. If the copy has started, its delivery is interrupted. The other copies
// continue.
func (lc *lockedConn) abandonStream(out *outLink, s *stream, b *batch) {
	s.dead = true // later chunks are dropped
	lc.dropChunks(s, b)
	it := out.queue.find(s.position)
	gone := *it
	if it.started {
		out.abortStarted(it)
	}
	lc.releaseQueued(out, it, b)
	out.queue.remove(it)
	out.noteRemoved(true)
	out.counts.Undelivered--
	if gone.settled {
		out.counts.Presettled++
	}
	if gone.copy != nil || gone.settled { // otherwise the receiver has settled it
		lc.abandonCopy(gone.copy, gone.creditTo, gone.settled, gone.own, out, amqp.StateReleased, b)
	}
	lc.sendQueued(out, b)
}
