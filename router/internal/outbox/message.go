package outbox

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// A state says where a message is.
//
//	waiting <-> sent -> inDoubt -> waiting
type state uint8

const (
	waiting state = iota // no broker has the message
	sent                 // the message is in flight on a link
	inDoubt              // its link was lost before the outcome arrived
)

// A Message is the router's copy of a client's message, which a Buffer retains so that it can be
// sent later, or sent again.
type Message struct {
	prev, next *Message
	buffer     *Buffer
	delivery   any
	state      state
	incomplete bool // the message is streamed, and its last frame has not arrived
	dropped    bool // the content is not retained, so the message cannot be sent again
	owned      bool // the sender awaits no outcome, so the router is responsible for the message
	isCopy     bool // an exchange has made the message; see Arrival.IsCopy
	wasSent    bool // the message was sent before, and a broker may have received it
	presettled bool
	suspect    bool  // it was in flight when an external broker refused a message, so it is sent alone
	credited   bool  // the message's credit was returned to the sender early; see Buffer.SetOutage
	repeats    uint8 // how often the message was in doubt at an external broker
	passed     uint8 // how many shards have rejected the message; see PassOver
	format     uint32
	nonce      uint32 // the stamp with which the message was last sent
	group      uint64
	via        Link   // the link on which the message was last sent
	number     uint64 // the message's number on via
	sentAt     int64  // nanoseconds on the router's clock
	heldSince  int64

	txn      *txn.Transaction // the message's transaction, until the message is first sent
	txnState amqp.Raw

	content []byte            // the start of the message, or all of it
	pooled  *bufpool.Buffer   // backs content if that is of a size that bufpool serves
	rest    []*bufpool.Buffer // the further pieces of a streamed message
	charged int
	small   []byte // backs small content, and is reused with the Message
}

const (
	messageOverhead = 192 // approximates the bytes of an entry besides its content
	pieceSize       = 128 << 10
	minSmallBits    = 7
)

// pools recycle Message values, by the capacity of their small buffers: none, 128 bytes, 256 bytes
// and so on.
var pools [7]sync.Pool

// newMessage returns an entry with space for size bytes of content.
func newMessage(size int) *Message {
	class := 0
	if size > 0 && size <= bufpool.Min {
		class = max(bits.Len(uint(size-1)), minSmallBits) - minSmallBits + 1
	}
	k, _ := pools[class].Get().(*Message)
	if k == nil {
		k = &Message{}
		if class > 0 {
			k.small = make([]byte, 0, 1<<(class+minSmallBits-1))
		}
	}
	switch {
	case size <= bufpool.Min:
		k.content = k.small
	case size <= bufpool.Max:
		k.pooled = bufpool.Get(size)
		k.content = k.pooled.B
	default:
		k.content = make([]byte, 0, size)
	}
	return k
}

// Delivery returns the [Arrival.Delivery] with which the message was added.
func (k *Message) Delivery() any { return k.delivery }

// Via returns the link on which the message was last sent, or nil.
func (k *Message) Via() Link { return k.via }

// Sent records that the message is sent on the link via, with the given number and stamp. It
// appends the delivery tag to b and returns the result.
func (k *Message) Sent(via Link, m queuelink.Stamped, now int64, b []byte) []byte {
	k.state, k.via, k.number, k.nonce, k.sentAt, k.heldSince = sent, via, m.Number, m.Stamp.Nonce, now, 0
	return queuelink.AppendNumber(b, m, k.wasSent)
}

// Stamped returns the number and stamp with which the message was last sent.
func (k *Message) Stamped() queuelink.Stamped {
	return queuelink.Stamped{Number: k.number, Stamp: queuelink.Stamp{Nonce: k.nonce}}
}

// Wait makes a new message wait for a link. If the message belongs to a transaction t, the commit
// of t waits for it. state is the delivery state of the message's transfer.
func (k *Message) Wait(t *txn.Transaction, state amqp.Raw, now int64) {
	if t != nil {
		k.txn, k.txnState = t, state
		t.Await()
	}
	k.heldSince = now
	k.buffer.hold()
}

// TakeBack records that the message's link has ended, which leaves the message in doubt. If unsent
// reports that the message never left the router, or if it is incomplete, it waits to be sent again
// instead.
func (k *Message) TakeBack(unsent bool, now int64) {
	k.state = inDoubt
	if unsent || k.incomplete {
		k.state = waiting
	}
	k.heldSince = cmp.Or(k.heldSince, now)
	k.buffer.review()
	k.buffer.hold()
}

// PassOver counts a rejection of the message by one of the queue's shards, and reports whether
// another shard may be tried. If so, the caller must call TakeBack.
func (k *Message) PassOver(shards int) bool {
	k.passed++
	return int(k.passed) < min(shards, math.MaxUint8) && !k.dropped
}

// Own makes the router responsible for delivering the message, because its sender awaits no outcome
// any more.
func (k *Message) Own() {
	k.own()
	if !k.outlastsOutage() && !k.buffer.seen.online { // the message may have a deadline now
		k.buffer.review()
	}
}

func (k *Message) own() {
	k.owned = true
	k.buffer.owned++
	k.buffer.sender.Session.owned++
}

// IsCopy reports whether an exchange has made the message.
func (k *Message) IsCopy() bool { return k.isCopy }

// IsOwned reports whether the sender awaits no outcome, so that the router is responsible for the
// message.
func (k *Message) IsOwned() bool { return k.owned }

// IsDurable reports whether the message's header has the durable flag. It also returns true if the
// content was dropped.
func (k *Message) IsDurable() bool { return k.dropped || amqp.IsDurable(k.content) }

// End removes a message that has got its outcome, as Forget does. If its sender awaits no outcome
// and it was not accepted, the next Resend reports it in [Result.Drops].
func (k *Message) End(outcome amqp.Raw) {
	if code, _ := amqp.StateCode(outcome); k.owned && code != amqp.CodeAccepted && code != amqp.CodeTransactionalState {
		k.buffer.drops.add(outcome, k.buffer.sender.Anonymous)
		k.buffer.wake()
	}
	k.Forget()
}

// Append adds a frame to a streamed message. The content is dropped if memory is short. If the copy
// is retained only for a possible resend, it is also dropped once it exceeds one connection's share
// of the memory budget.
func (k *Message) Append(payload []byte, last bool) {
	s := k.buffer
	needed := k.state == waiting || k.owned
	tooLong := !needed && int64(k.charged+len(payload)) > s.account.Budget.Share()
	if !k.dropped && (tooLong || !s.mayKeep(len(payload), needed, true)) {
		k.dropContent()
	}
	spare := min(len(payload), cap(k.content)-len(k.content))
	k.content, payload = append(k.content, payload[:spare]...), payload[spare:]
	for len(payload) > 0 && !k.dropped {
		if n := len(k.rest); n == 0 || len(k.rest[n-1].B) == cap(k.rest[n-1].B) {
			k.rest = append(k.rest, bufpool.Get(pieceSize))
			k.charge(pieceSize)
		}
		piece := k.rest[len(k.rest)-1]
		n := min(len(payload), cap(piece.B)-len(piece.B))
		piece.B, payload = append(piece.B, payload[:n]...), payload[n:]
	}
	if !last {
		return
	}
	s.client.incomplete -= k.charged
	s.sender.Session.bytes += k.charged
	k.incomplete = false
	if k.state != sent {
		s.wake()
	}
}

// Abort removes a message that its sender has aborted. Unlike Forget, it does not fail the
// message's transaction.
func (k *Message) Abort() {
	if t := k.txn; t != nil {
		k.txn = nil
		k.buffer.host.Later(t.CancelAwaited)
	}
	k.Forget()
}

// Forget removes the message from its buffer and frees it. A transaction that waits for the message
// fails.
func (k *Message) Forget() {
	s := k.buffer
	if k.prev == nil {
		s.first = k.next
	} else {
		k.prev.next = k.next
	}
	if k.next == nil {
		s.last = k.prev
	} else {
		k.next.prev = k.prev
	}
	if s.onTrial == k {
		s.onTrial = nil
	}
	s.count--
	s.seen.remove(k)
	if k.credited {
		s.host.Repay()
	}
	if k.owned {
		s.owned--
		s.sender.Session.owned--
	}
	if t := k.txn; t != nil {
		s.host.Later(func() { t.FailAwaited("a message of the transaction did not reach its queue") })
	}
	if s.holding || k.state != sent || (s.outlasts && (s.count == 0 || s.IsSharded())) {
		s.wake()
	}
	k.charge(-k.charged)
	k.releaseBuffers()
	small := k.small
	*k = Message{small: small}
	pools[max(bits.Len(uint(cap(small)))-minSmallBits, 0)].Put(k)
}

func (k *Message) charge(n int) {
	k.charged += n
	if k.incomplete {
		k.buffer.client.incomplete += n
	} else {
		k.buffer.sender.Session.bytes += n
	}
	k.buffer.account.ChargeKept(n)
	if k.buffer.chargesUser {
		k.buffer.account.Budget.ChargeLeftover(k.buffer.sender.User, int64(n))
	}
}

// whole returns a new copy of the content.
func (k *Message) whole() []byte {
	parts := [][]byte{k.content}
	for _, piece := range k.rest {
		parts = append(parts, piece.B)
	}
	return slices.Concat(parts...)
}

func (k *Message) dropContent() {
	k.releaseBuffers()
	k.dropped = true
	k.charge(messageOverhead + cap(k.small) - k.charged)
}

func (k *Message) releaseBuffers() {
	k.pooled.Release()
	for _, piece := range k.rest {
		piece.Release()
	}
	k.content, k.pooled, k.rest = nil, nil, nil
}
