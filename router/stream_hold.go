package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/slowconsumer"
)

// A stream is aborted when its sender or its path fails, and many receivers mishandle that. Qpid
// JMS and go-amqp never get another message, and RabbitMQ stores the fragment. So the last router
// holds such a receiver's copy until it is complete (RT F66a, L38).

// A streamHold is the reason why the router buffers a whole streamed message before it sends any of
// it to a receiver that would mishandle an aborted delivery.
type streamHold uint8

const (
	notHeld streamHold = iota
	// heldForBroker protects a broker that would store an aborted message. The stream causes no
	// backpressure, and keeps its place in the link's queue.
	heldForBroker
	// heldForConsumer protects a client that may not survive an abort. The stream causes
	// backpressure only while its consumer lacks credit, or while it waits behind another delivery.
	// Other senders' messages may pass it.
	heldForConsumer
)

// maxHeldStream is the size in bytes up to which a streamed message is buffered until it is
// complete, for a receiver that mishandles an aborted delivery. It is twice RabbitMQ's default size
// limit.
const maxHeldStream = 32 << 20

// holdFor returns whether, and why, a new streamed message must be complete before it is sent on
// the link. marked says that its sender has asked for streaming.
func (out *outLink) holdFor(marked bool) streamHold {
	switch {
	case out.external && out.conn.product().StoresAborted:
		return heldForBroker
	case marked, out.conn.opts.StreamMessages:
		return notHeld
	case out.usesQueue(): // bufferFrame has held the queue's message for as long as memory allowed
		return notHeld
	case out.endsOnAbort():
		return heldForConsumer
	}
	return notHeld
}

// endsOnAbort reports whether the link leads to a client's consumer that may not survive an aborted
// delivery. It is false for a routed link, which relays the broker's behaviour unchanged and is
// detached when its path fails.
func (out *outLink) endsOnAbort() bool {
	c := out.conn
	if !c.servesClients() || out.hasOwner() || out.isRouted() {
		return false
	}
	peer := c.remote.Load()
	if c.opts.StreamMessages {
		return peer.traits.HangsOnAbort
	}
	return !peer.isProton // only Proton is known to survive an aborted delivery
}

// mayHold reports whether there is memory for n more bytes of a streamed message that is withheld
// from its receiver until it is complete.
func (lc *lockedConn) mayHold(s *stream, n int) bool {
	if s.hold == heldForConsumer {
		if lc.account.Used.Load() > lc.r.budget.IncompleteLimit() { // one client must not use up the memory that protects the others
			return false
		}
		if s.size <= minStreamBacklog && !s.multicast { // a stream may buffer this much even if it is not held
			return lc.account.Fits(n)
		}
	}
	return s.size <= maxHeldStream && lc.r.budget.HalfFree(n)
}

// reviewHold decides whether a streamed message that is withheld until it is complete may be sent
// now: if the piece o completes it, or it has become too large. All its bytes then cause
// backpressure.
func (lc *lockedConn) reviewHold(o *outTransfer, b *batch) {
	s := o.stream
	if !o.last && lc.mayHold(s, o.size()) {
		return
	}
	s.hold = notHeld
	if s.out.isRouted() || !lc.exemptsStream(s.out, s) {
		lc.countStreamBytes(s, s.buffered-s.counted, b)
	}
}

func (it *queuedDelivery) isHeldForConsumer() bool {
	return it.stream != nil && it.stream.hold == heldForConsumer && !it.stream.aborted
}

// isArriving reports whether the delivery is an unfinished stream. Two unfinished streams must have
// the same order on all links that have copies of both. Otherwise each would wait for the other,
// and backpressure would stop both senders.
func (it *queuedDelivery) isArriving() bool {
	s := it.stream
	return s != nil && !s.ended && !s.aborted
}

// passHeld deals with the streams that wait for their last chunk at the head of a consumer's queue.
// It lets all their senders continue: another consumer may have the same streams in another order, and
// each stream would then wait for the other. It moves the first delivery behind the streams to the head
// if they all may be passed, or if the router would otherwise soon drop that delivery (RT F93). An
// unfinished stream never passes.
//
// It reports whether a drain may be answered although the queue is not empty: the queue has only held
// streams, or waits for a multicast, which other consumers can stop.
func (lc *lockedConn) passHeld(out *outLink, b *batch) (endsDrain bool) {
	mayPass, waitingBytes := true, out.queuedBytes
	for i := range out.queue.n {
		it := out.queue.at(i)
		if it.gap {
			continue
		}
		if !it.isHeldForConsumer() {
			nearsDrop := it.isDroppable() && out.nearsOverload(waitingBytes)
			if it.isArriving() || !(mayPass || nearsDrop) {
				return endsDrain
			}
			out.queue.moveToHead(it)
			return false
		}
		s := it.stream
		if s.counted > 0 {
			s.unblockedAt = b.now
			s.endBackpressure(b)
		}
		if wait := s.untilPassable(b.now); wait > 0 {
			mayPass = false
			lc.watchHeld(s, wait)
		}
		endsDrain, waitingBytes = endsDrain || s.multicast, waitingBytes-it.bytes()
	}
	return true
}

// multicastPause is how long a held multicast from another router must be silent before other
// messages pass it. It is longer than for other streams, because a slow consumer at any router stops
// a multicast (RT F65).
const multicastPause = 20 * time.Second

// untilPassable returns how long other messages must still wait behind a held stream, if no more of
// the stream arrives (RT F66a).
//
// A sender's next message normally starts only after its stream has ended, so passing that stream
// reorders no sender. But a router of 0.5.0 or 1.19 sends the next message on another link, where it
// may arrive first. A stream that has crossed such a router is therefore passed only after it has
// been silent for a while. That wait must not depend on the stream's session window, which the
// waiting messages can keep closed.
func (s *stream) untilPassable(now int64) time.Duration {
	if s.isOrdered {
		return 0
	}
	pause := slowconsumer.NetworkPause
	if s.multicast {
		pause = multicastPause
	}
	return s.from.conn.withRoundTrips(pause) - time.Duration(now-max(s.movedAt, s.unblockedAt))
}

// watchHeld checks a held stream again after wait, unless a check is already scheduled.
func (lc *lockedConn) watchHeld(s *stream, wait time.Duration) {
	if s.watched {
		return
	}
	s.watched = true
	review := func(lc *lockedConn, b *batch) {
		s.watched = false
		if s.hold == heldForConsumer && !s.out.closed {
			lc.sendQueued(s.out, b)
		}
	}
	lc.r.postCall(func(co *core) {
		co.after(wait, func() { co.withConnLocked(s.out.conn, review) })
	})
}

var (
	errQueueMessageInterrupted = &amqp.Error{Condition: queuelink.Unavailable, Description: "the delivery of a message was interrupted, and " +
		"the router's messageMemory was too small to hold it whole: create the consumer again"}
	errStreamInterrupted = &amqp.Error{Condition: amqp.ErrCondDetachForced, Description: "the delivery of a message was interrupted, because its " +
		"sender or path has failed, or the consumer was too slow: create the consumer again. The router had not held the message whole, " +
		"because it was too large (32 MiB, or messageMemory), or because of x-opt-qd.stream or streamMessages"}
)

// interrupt ends the delivery that the link has started to send. A consumer that may not survive an
// abort is detached instead, and gets no further frame until then.
func (out *outLink) interrupt() {
	if !out.endsOnAbort() {
		out.amqp.Abort(&amqp.OutDelivery{})
		return
	}
	out.interrupted = true
	err := errStreamInterrupted
	if out.usesQueue() {
		err = errQueueMessageInterrupted
	}
	out.conn.r.postCall(func(co *core) {
		if qb := out.binding; qb == nil {
			co.detachReceiver(out, err)
		} else if !qb.isClosed() {
			qb.fail(err)
		}
	})
}
