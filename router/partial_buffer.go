package router

import (
	"encoding/binary"
	"unsafe"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
)

// This file holds the frames of a message until it is routed. They are in one of three places,
// tried in this order:
//
//   - the read buffer, while they follow each other there and the read lasts. Nothing is charged.
//   - a pooled buffer, for a message that starts with a large frame. Its capacity is charged to the
//     sender's account.
//   - an allocated buffer that grows by doubling. Its capacity is charged in the same way.
//
// A large message to a queue's consumer then moves to a buffer that growLarge allocates.

// pooledPartialSize is the size of a pooled buffer. It fits a message at the streaming threshold
// plus the frame that crosses it.
const pooledPartialSize = streamThreshold + 65536

// pooledPartialLimit is the size of incomplete messages up to which a connection still takes pooled
// buffers, which are larger than their contents.
const pooledPartialLimit = 1 << 20

// An inPlaceMessage locates a message whose frames are being joined inside the read buffer, which
// saves copying them to another buffer. A reader has at most one at a time.
type inPlaceMessage struct {
	in         *inLink // the message's link; nil if no message is being joined
	start, end int     // offsets of the joined payload in the read buffer
	frameEnd   int     // offset at which the message's latest frame ended, before its payload was moved
}

// A retainedBuffer is the pooled buffer of a complete message, which is in use until the batch has
// run.
type retainedBuffer struct {
	buffer  *bufpool.Buffer
	charged int
}

// appendPart adds a frame's payload to a message, and reports false if there is no memory for it.
// more is the transfer's more flag.
func (cr *connReader) appendPart(in *inLink, p *partialDelivery, payload []byte, more bool) bool {
	if cr.joinInPlace(in, p, payload, more) {
		return true
	}
	if (cr.joining.in == in || len(p.buf)+len(payload) > cap(p.buf)) && !cr.growBuffer(in, p, len(payload), more) {
		return false
	}
	p.buf = append(p.buf, payload...)
	return true
}

// joinInPlace adds a frame to a message inside the read buffer. The first frame's payload stays
// where it is. A later frame's payload is moved back over its frame header, to follow the previous
// payload. It reports false if the payload has to be copied out instead.
func (cr *connReader) joinInPlace(in *inLink, p *partialDelivery, payload []byte, more bool) bool {
	j := &cr.joining
	from, ok := cr.offsetOf(payload)
	switch {
	case !ok:
		return false
	case j.in == nil && p.buf == nil && more && len(payload) >= bufpool.Min:
		*j = inPlaceMessage{in: in, start: from, end: from + len(payload), frameEnd: from + len(payload)}
	case j.in == in && j.frameEnd+amqp.FrameHeaderSize <= from &&
		j.frameEnd+int(binary.BigEndian.Uint32(cr.borrowed[j.frameEnd:])) == from+len(payload):
		// This is the very next frame. Any frame in between may still be referred to, and must not
		// be overwritten.
		j.end += copy(cr.borrowed[j.end:], payload)
		j.frameEnd = from + len(payload)
	default:
		return false
	}
	p.buf = cr.borrowed[j.start:j.end:j.end]
	return true
}

// offsetOf returns where a payload starts in the borrowed read buffer, if it is there.
func (cr *connReader) offsetOf(payload []byte) (offset int, ok bool) {
	if cr.borrowed == nil || len(payload) == 0 {
		return 0, false
	}
	at := uintptr(unsafe.Pointer(&payload[0])) - uintptr(unsafe.Pointer(cr.borrowed))
	return int(at), at < readBufferSize
}

// leaveReadBuffer copies an incomplete message out of the read buffer, at the end of a read. It
// refuses the message if there is no memory.
func (cr *connReader) leaveReadBuffer() {
	if in := cr.joining.in; in != nil && !cr.growBuffer(in, in.partial, 0, true) {
		cr.refusePartial(in, in.partial, cr.noMemoryOutcome(in, in.partial, 0), true)
	}
}

// growBuffer moves a message to a buffer with space for n more bytes and charges it to the peer, or
// reports false if there is no memory. more says that further frames follow. It doubles the
// capacity, within the message's limits, because append grows a long slice by only a quarter.
func (cr *connReader) growBuffer(in *inLink, p *partialDelivery, n int, more bool) bool {
	need := len(p.buf) + n
	first := p.buf == nil || cr.joining.in == in
	var pooled *bufpool.Buffer
	var buf []byte
	startsBuffering := first && (more || p.buf != nil)
	suitsPool := startsBuffering && need >= bufpool.Min && need <= pooledPartialSize && !cr.r.budget.Tight()
	if suitsPool && cr.partialBytes < pooledPartialLimit && cr.canChargePartial(p, pooledPartialSize) {
		pooled = bufpool.Get(pooledPartialSize)
		buf = pooled.B
	} else {
		size := 2 * cap(p.buf)
		if p.sizeLimit > 0 && !in.control {
			size = int(min(int64(size), int64(p.sizeLimit), cr.r.partialLimit(p)))
		}
		size = max(size, need)
		if p.buf == nil {
			size = 2*n + 64
		}
		cr.awaitBuffer(in, size-p.charged)
		if !in.control && !cr.canChargePartial(p, size-p.charged) {
			return false
		}
		buf = make([]byte, 0, size)
	}
	buf = appendPieces(buf, p.buf)
	cr.dropBuffer(p)
	p.buf = buf
	p.pooled = pooled
	cr.chargeBuffer(p)
	return true
}

// growLarge makes space for n more bytes of a message that is long enough to stream but is
// preferably forwarded whole. It reports whether the message may stay buffered after these bytes;
// if not, it must be streamed. Such buffers leave half of messageMemory to other messages.
func (cr *connReader) growLarge(p *partialDelivery, n int) (stays bool) {
	need := len(p.buf) + n
	if need <= cap(p.buf) {
		return true
	}
	size := max(need, len(p.buf)*3/2)
	stays = int64(size) <= cr.r.budget.IncompleteLimit() && cr.r.budget.HalfFree(size-p.charged)
	if !stays {
		size = need
	}
	buf := appendPieces(make([]byte, 0, size), p.buf)
	cr.freePartial(p)
	p.buf = buf
	p.isLarge = true
	cr.chargeBuffer(p)
	return stays
}

// appendPieces is append in 64 KiB steps. Copying megabytes into untouched memory takes tens of
// milliseconds, during which the goroutine cannot be preempted. The garbage collector would wait
// for it, and so would the other connections.
func appendPieces(b, p []byte) []byte {
	for len(p) > 0 {
		n := min(len(p), 64<<10)
		b = append(b, p[:n]...)
		p = p[n:]
	}
	return b
}

// chargeBuffer updates the peer's charge to the current capacity of p's buffer.
func (cr *connReader) chargeBuffer(p *partialDelivery) {
	if n := cap(p.buf) - p.charged; p.isLarge {
		cr.account.Charge(n)
		cr.inPartials.Add(int64(n))
	} else {
		cr.chargePartialBytes(n)
	}
	p.charged = cap(p.buf)
}

func (cr *connReader) chargePartialBytes(n int) {
	cr.partialBytes += n
	cr.account.Charge(n)
	cr.inPartials.Add(int64(n))
}

// canChargePartial reports whether the connection may hold n more bytes of incomplete messages. A
// message from a queue is never refused, because later messages would overtake it. That is safe
// because its link has only one incomplete message, which is streamed if it grows.
//
// Another router interleaves the messages of many clients, so each message gets its own share of
// memory. The incomplete messages of a client or a restricted edge router get one share together.
// The rest of the connection's account is ignored: it is the backlog in the opposite direction,
// which other clients have caused, and copies for queues, which have limits of their own.
func (cr *connReader) canChargePartial(p *partialDelivery, n int) bool {
	used := int64(p.charged)
	if !cr.interleavesClients() {
		used = int64(cr.partialBytes)
	}
	return p.in.fromQueue || (cr.account.FitsPart(used, n) && used+int64(n) <= cr.r.partialLimit(p))
}

// interleavesClients reports whether the peer is a router whose incomplete messages are each judged
// alone, because they belong to different clients.
func (c *Conn) interleavesClients() bool { return c.opts.Role.OfRouters() && c.sponsor() == "" }

// freePartial frees p's buffer and its charge.
func (cr *connReader) freePartial(p *partialDelivery) {
	cr.dropBuffer(p)
	cr.chargeBuffer(p)
}

// dropBuffer releases p's buffer, or ends its joining in the read buffer. It leaves the charge
// unchanged.
func (cr *connReader) dropBuffer(p *partialDelivery) {
	if p.in == cr.joining.in {
		cr.joining.in = nil
	}
	p.pooled.Release()
	p.buf = nil
	p.pooled = nil
}

// moveToMessage overwrites m with the complete message in p, then clears p and keeps it for reuse,
// so the caller must not use p again. Unless m owns the bytes, they stay valid only until
// releaseRetained or the end of the read.
func (cr *connReader) moveToMessage(p *partialDelivery, m *message) {
	*m = p.message(p.in)
	switch {
	case cr.joining.in == p.in:
		cr.joining.in = nil
	case p.pooled != nil:
		cr.b.retained = append(cr.b.retained, retainedBuffer{p.pooled, p.charged})
	default:
		m.owned = true
		cr.freePartial(p)
	}
	*p = partialDelivery{}
	cr.sparePartial = p
}

// releaseRetained frees the buffers of complete messages. They must have been routed, and the batch
// run.
func (cr *connReader) releaseRetained() {
	for _, g := range cr.b.retained {
		cr.chargePartialBytes(-g.charged)
		g.buffer.Release()
	}
	clear(cr.b.retained)
	cr.b.retained = cr.b.retained[:0]
}

// newPartial returns an empty partialDelivery, reusing the reader's spare if it has one.
func (cr *connReader) newPartial() *partialDelivery {
	p := cr.sparePartial
	cr.sparePartial = nil
	if p == nil {
		p = new(partialDelivery)
	}
	return p
}
