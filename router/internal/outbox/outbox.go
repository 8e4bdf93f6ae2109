// Package outbox decides what happens to a client's message for a queue while it has no outcome (QUEUE 9.3).
//
// The client's router keeps a copy of the message. If its link to the broker is lost, the router asks the broker once which of that link's
// messages it has stored, and [Buffer.Resend] settles or sends them. The broker therefore checks no message for a duplicate, and a message
// can go to any shard unless it has a group.
//
// The lock of the client's connection must be held for every method.
package outbox

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
)

// A Host is the router's side of a Buffer.
type Host interface {
	// Wake has [Buffer.Resend] called in the core.
	Wake()
	// Later runs f in the core, without the lock.
	Later(f func())
	// NoteScarcity says that a message is kept while memory is scarce.
	NoteScarcity()
	// WarnOfSplit says, once, that a transaction has taken a message away from its group's shard.
	WarnOfSplit(to queuelink.Host)
}

// A Client has the buffers of one connection. The zero value has none.
type Client struct {
	buffers    map[*Buffer]struct{}
	incomplete int // the bytes of their messages that are still arriving
}

// A Sender describes the link whose messages a Buffer keeps.
type Sender struct {
	Queue     string
	Anonymous bool // it gets its credit from the router
	IsBroker  bool // it keeps a message that is released, which client libraries take for success
}

// refusal returns the outcome of a message that cannot wait for its queue.
func (s Sender) refusal(why *amqp.Error) amqp.Raw {
	if s.IsBroker {
		return amqp.StateReleased
	}
	return amqp.AppendRejected(nil, why)
}

// A Buffer has the messages of one sender to one queue, in the order of their arrival.
type Buffer struct {
	client  *Client
	account *budget.Account
	host    Host
	sender  Sender

	first, last *Message
	count       int

	holding   bool        // new messages wait behind earlier ones
	resendDue bool        // Wake has been called
	refusal   *amqp.Error // why messages cannot wait for the queue; nil = they can
	groups    groupRouting
}

// NewBuffer returns a buffer whose memory is charged to an account.
func (c *Client) NewBuffer(account *budget.Account, host Host, sender Sender) *Buffer {
	s := &Buffer{client: c, account: account, host: host, sender: sender}
	if c.buffers == nil {
		c.buffers = map[*Buffer]struct{}{}
	}
	c.buffers[s] = struct{}{}
	return s
}

// Close removes the buffer from its client.
func (s *Buffer) Close() { delete(s.client.buffers, s) }

// DropCopies frees the content of all messages. Those that wait are then refused.
func (c *Client) DropCopies() {
	for s := range c.buffers {
		for k := s.first; k != nil; k = k.next {
			k.dropContent()
			s.wake()
		}
	}
}

// Queue returns the name of the sender's queue.
func (s *Buffer) Queue() string { return s.sender.Queue }

// Len returns the number of messages.
func (s *Buffer) Len() int { return s.count }

// IsHolding reports whether a new message must wait behind earlier ones.
func (s *Buffer) IsHolding() bool { return s.holding }

// HasWaiting reports whether Resend may have something to send.
func (s *Buffer) HasWaiting() bool { return s.holding || s.groups.passed > 0 }

// Refuse says why messages cannot wait for the queue, or with nil that they can. Resend must follow.
func (s *Buffer) Refuse(why *amqp.Error) { s.refusal = why }

// Refusal returns that reason. Only the core changes it, and so needs no lock to read it.
func (s *Buffer) Refusal() *amqp.Error { return s.refusal }

// RefusalOutcome returns the outcome of a new message that would have to wait, or nil if it can.
func (s *Buffer) RefusalOutcome() amqp.Raw {
	if s.refusal == nil {
		return nil
	}
	return s.sender.refusal(s.refusal)
}

// An Arrival is a message that has arrived, or its start.
type Arrival struct {
	Parts      [3][]byte
	Format     uint32
	Group      uint64 // see [Buffer.GroupOf]
	Incomplete bool
	Waits      bool // [Message.Wait] follows; otherwise [Message.Sent] does
	Delivery   any  // the router's; nil if the message is presettled, and so kept only while it waits
}

// Keep adds a message. Without memory for its content, the entry only keeps its place.
func (s *Buffer) Keep(a *Arrival) *Message {
	size := len(a.Parts[0]) + len(a.Parts[1]) + len(a.Parts[2])
	fits := s.mayKeep(size, a.Waits, a.Incomplete)
	if !fits {
		size = 0
	}
	k := newMessage(size)
	if fits {
		k.content = append(append(append(k.content, a.Parts[0]...), a.Parts[1]...), a.Parts[2]...)
	}
	k.delivery, k.format, k.incomplete, k.dropped, k.group = a.Delivery, a.Format, a.Incomplete, !fits, a.Group
	s.insert(k, nil)
	return k
}

// insert charges for an entry, and adds it before next, or with nil at the end.
func (s *Buffer) insert(k, next *Message) {
	k.buffer, k.next = s, next
	if next == nil {
		k.prev, s.last = s.last, k
	} else {
		k.prev, next.prev = next.prev, k
	}
	if k.prev == nil {
		s.first = k
	} else {
		k.prev.next = k
	}
	s.count++
	k.charge(cap(k.content) + messageOverhead)
}

// mayKeep reports whether there is memory for n more bytes of a message. A copy of one that is on its way is only a precaution, and
// leaves half of the budget to others.
func (s *Buffer) mayKeep(n int, waits, incomplete bool) bool {
	all := s.account.Budget
	if incomplete && int64(s.client.incomplete+n) > all.IncompleteLimit() {
		return false
	}
	if !all.Tight() {
		return true
	}
	s.host.NoteScarcity()
	if waits {
		return s.account.Fits(n)
	}
	return all.HalfFree(n)
}

// Arriving returns the message that the sender is streaming, or nil. s may be nil.
func (s *Buffer) Arriving() *Message {
	if s == nil || s.last == nil || !s.last.incomplete {
		return nil
	}
	return s.last
}

// HoldForRetired makes new messages wait if an earlier one is on a link that gets no more, because that may have to go first. It runs in the core.
func (s *Buffer) HoldForRetired() {
	for k := s.first; k != nil; k = k.next {
		if k.state == sent && k.via.Retired() {
			s.hold()
			return
		}
	}
}

func (s *Buffer) hold() {
	s.holding = true
	s.wake()
}

func (s *Buffer) wake() {
	if !s.resendDue {
		s.resendDue = true
		s.host.Wake()
	}
}

// flushOverhead approximates the bytes that the binding, link and connection of a closed sender use while its messages wait.
const flushOverhead = 8 << 10

// Outlast reports whether a sender whose link has ended has left messages that can still be sent. Such messages leave a part of the
// memory's reserve to clients that are connected. It runs in the core.
func (s *Buffer) Outlast() bool {
	if s.refusal != nil || s.last == nil {
		return false
	}
	if !s.account.Budget.HalfOfReserveFree() {
		s.refusal = errNotKept
		s.wake()
		return false
	}
	s.last.charge(flushOverhead)
	return true
}

// Unsent copies a message without an entry from the queue of a link that ends. number is that of the last numbered message up to it. It
// needs no lock.
func Unsent(content []byte, format uint32, via Link, number uint64) *Message {
	k := newMessage(len(content))
	k.content, k.format, k.group, k.via, k.number = append(k.content, content...), format, unknownGroup, via, number
	return k
}

// Restore puts such messages of one link at their places among those that wait, and returns how many it has dropped instead. closed says that
// the buffer outlasts its sender.
func (s *Buffer) Restore(unsent []*Message, closed bool) (dropped int) {
	next, unpaid := s.first, closed && s.first == nil
	for _, k := range unsent {
		if s.refusal != nil || !s.mayKeep(len(k.content), true, false) {
			dropped++
			k.releaseBuffers()
			continue
		}
		next = k.successorFrom(next)
		s.insert(k, next)
	}
	if unpaid && s.last != nil {
		s.last.charge(flushOverhead)
	}
	s.hold()
	return dropped
}

// successorFrom returns the entry before which an unsent message belongs, which is next or a later one, or nil for the end. It follows the
// earlier messages of its link, and precedes the later ones and those that have never been sent. An incomplete message stays the last.
func (k *Message) successorFrom(next *Message) *Message {
	for later := next; later != nil && !later.incomplete; later = later.next {
		if later.via == k.via && later.number <= k.number {
			next = later.next
		}
	}
	for next != nil && !next.incomplete && next.via != nil && next.via != k.via {
		next = next.next
	}
	return next
}
