package broker

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

// A partialMessage is a message that is arriving in several frames.
type partialMessage struct {
	parts    [][]byte
	size     int   // bytes that have arrived
	held     int   // bytes that are allocated and charged
	expected int   // the size up to the end of its first body section; 0 = unknown
	target   *node // the message's queue or topic; nil = unknown
	// refusal is set when the message will be refused. Its frames are then dropped, and the outcome
	// follows the last one.
	refusal *amqp.Error
}

// longMessage is the size, in bytes, from which a message is copied without the broker's lock.
const longMessage = 256 << 10

// newPartial returns an empty partial message, with the size and target that the payload of the
// first frame shows, if any. It does not add that frame.
func (l *inLink) newPartial(k *core, first []byte) *partialMessage {
	p := &partialMessage{target: l.n, expected: expectedSize(first)}
	if l.n == nil && !l.control && l.claimant == "" {
		p.target, _ = l.resolveRecipient(k, first) // an error recurs when the message is complete
	}
	return p
}

// expectedSize returns the offset in the message at which the first body section ends. It returns 0
// unless the first frame shows a binary or string body with a 32-bit length.
func expectedSize(first []byte) int {
	s, err := amqp.WalkMessage(first, amqp.DepthApplicationProperties, false)
	if err != nil || len(first) < s.End+8 {
		return 0
	}
	const smallDescriptor, binary32, string32 = 0x53, 0xb0, 0xb1
	if body := first[s.End:]; body[1] == smallDescriptor && (body[3] == binary32 || body[3] == string32) {
		return int(min(uint64(s.End)+8+uint64(binary.BigEndian.Uint32(body[4:])), math.MaxInt))
	}
	return 0
}

// addFrame adds a frame's payload to the link's partial message. If the message is too large or
// memory is short, it sets the message's refusal and frees its parts; lack of memory also detaches
// a direct client's link.
func (l *inLink) addFrame(k *core, y yielder, payload []byte) {
	p := l.partial
	p.size += len(payload)
	if p.refusal != nil {
		return
	}
	p.refusal = p.checkSize()
	if p.refusal == nil {
		p.refusal = l.bufferFrame(k, y, payload)
		if p.refusal != nil && !l.s.c.uplink { // a router's link may carry other clients, and would hide the reason
			p.target.countSent()
			p.target.countRefused(k, l, p.refusal)
			l.detachWithError(k, p.refusal)
		}
	}
	if p.refusal != nil {
		p.release(k, l.payer())
	}
}

// checkSize returns the refusal for a message that its queue could not take even when empty, or
// nil. The queue counts a refusal at its size limit. The check allows for a frame of delivery
// annotations, which the queue does not keep.
func (p *partialMessage) checkSize() *amqp.Error {
	size := int64(max(p.size, p.expected))
	if n := p.target; n != nil && n.log == nil && n.q.Definition.MaxSize > 0 && size-defaultMaxFrameSize > n.q.Definition.MaxSize {
		n.q.CountRefusal()
		return errFullFor(n, queue.FullSize, size)
	}
	if size > math.MaxUint32 {
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf("a queued message may have at most %d bytes", uint32(math.MaxUint32))}
	}
	return nil
}

// bufferFrame copies a frame and charges its memory, or returns the refusal if there is none. Once
// an eighth of a long message has arrived, it allocates the expected size, so that the message is
// not held twice at the end. Waiting until then keeps a peer from allocating memory by a mere
// announcement.
func (l *inLink) bufferFrame(k *core, y yielder, payload []byte) *amqp.Error {
	p := l.partial
	if last := len(p.parts) - 1; last >= 0 && p.size <= p.held {
		p.parts[last] = append(p.parts[last], payload...)
		return nil
	}
	held, allocate := p.size, p.expected > max(p.size, longMessage) && p.size >= p.expected/8
	if allocate {
		held = p.expected
	}
	if e := k.checkMemory(l.payer(), int64(held-p.held)); e != nil {
		return k.markIfBeyondQuota(e, quota.ClientHeadroom, l.payer().User(), quota.Usage{Memory: int64(max(p.size, p.expected))})
	}
	k.quotas.Charge(l.payer(), int64(held-p.held))
	p.parts, p.held = append(p.parts, bytes.Clone(payload)), held
	if allocate {
		p.parts = [][]byte{p.concat(y, held)}
	}
	return nil
}

// concat copies the parts into one buffer of the given capacity. Only the connection's reader uses
// the parts, so the lock is released while a long message is copied.
func (p *partialMessage) concat(y yielder, capacity int) (whole []byte) {
	if capacity < longMessage {
		y = neverYield
	}
	parts := p.parts
	y.unlocked(func() {
		whole = make([]byte, 0, capacity)
		for _, part := range parts {
			whole = append(whole, part...)
		}
	})
	return whole
}

// assemble returns the complete message.
func (p *partialMessage) assemble(y yielder) []byte {
	if len(p.parts) == 1 && p.size == p.held {
		return p.parts[0]
	}
	return p.concat(y, p.size)
}

// release drops the buffered parts and refunds their memory to payer.
func (p *partialMessage) release(k *core, payer *quota.Account) {
	k.quotas.Charge(payer, -int64(p.held))
	p.parts = nil
	p.held = 0
}

// dropPartial drops the link's partial message, if it has one.
func (l *inLink) dropPartial(k *core) {
	if l.partial != nil {
		l.partial.release(k, l.payer())
		l.partial = nil
	}
}
