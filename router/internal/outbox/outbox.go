// Package outbox decides what happens to a client's message for a queue while it has no outcome (QUEUE 9.3).
//
// The client's router keeps a copy of the message. If its link to the broker is lost, the router asks the broker once which of that link's
// messages it has stored, and [Buffer.Resend] settles or sends them. The broker therefore checks no message for a duplicate, and a message
// can go to any shard unless it has a group.
//
// Credit is a promise, so the router owns a message whose sender awaits no outcome: one that is presettled, or whose link has closed. It is
// sent like any other, and its refusal is reported in [Result].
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
	// Repay says that the credit which is about to return was in [Result.Credit].
	Repay()
	// WarnOfSplit says, once, that a transaction has taken a message away from its group's shard.
	WarnOfSplit(to queuelink.Host)
}

// A Client has the buffers of one connection. The zero value has none.
type Client struct {
	buffers    map[*Buffer]struct{}
	incomplete int // the bytes of their messages that are still arriving
}

// A Session sums the buffers of one AMQP session, whose window is the last means of stopping their senders.
type Session struct {
	bytes int // of complete messages
	owned int
}

// HasOwned reports whether the router owns one of its messages.
func (s *Session) HasOwned() bool { return s.owned > 0 }

// scarceSessionBytes is what a session may keep once half of the budget is used.
const scarceSessionBytes = 64 << 10

// KeepsTooMuch reports whether the session's window must be closed.
func (s *Session) KeepsTooMuch(b *budget.Budget) bool {
	return b.Tight() && (int64(s.bytes) > b.Share() || (s.bytes > scarceSessionBytes && !b.HalfFree(0)))
}

// A Sender describes the link whose messages a Buffer keeps.
type Sender struct {
	Queue     string
	Session   *Session
	Anonymous bool // it gets its credit from the router
	IsBroker  bool // it keeps a message that is released, which client libraries take for success
}

// ErrNotAQueue is the refusal for a name that has turned out to be an ordinary address. Its messages are released.
var ErrNotAQueue = &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "the address had no consumer, and no broker has reported such a queue or topic"}

// refusal returns the outcome of a message that cannot wait for its queue.
func (s Sender) refusal(why *amqp.Error) amqp.Raw {
	if s.IsBroker || why == ErrNotAQueue {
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
	onTrial     *Message // the latest suspect that was sent, or nil
	count       int
	owned       int
	drops       Drops // since the last Resend
	seen        progress

	holding     bool // new messages wait behind earlier ones
	outlasts    bool // the sender's link has ended
	external    bool
	freesCredit bool        // see SetOutage
	resendDue   bool        // Wake has been called
	refusal     *amqp.Error // why messages cannot wait for the queue; nil = they can
	groups      groupRouting
}

// NewBuffer returns a buffer whose memory is charged to an account.
func (c *Client) NewBuffer(account *budget.Account, host Host, sender Sender) *Buffer {
	s := &Buffer{client: c, account: account, host: host, sender: sender}
	if c.buffers == nil {
		c.buffers = map[*Buffer]struct{}{}
	}
	c.buffers[s] = struct{}{}
	account.Retain()
	return s
}

// Close removes the buffer from its client. It is called once.
func (s *Buffer) Close() {
	delete(s.client.buffers, s)
	s.account.Leave()
}

// DropCopies frees the content of the messages whose senders await an outcome. Those that wait are then refused. It returns the bytes of
// the others.
func (c *Client) DropCopies() (spared int64) {
	for s := range c.buffers {
		s.review()
		for k := s.first; k != nil; k = k.next {
			if k.owned && !k.incomplete {
				spared += int64(k.charged)
			} else {
				k.dropContent()
				s.wake()
			}
		}
	}
	return spared
}

// CountDrop has the next Resend report a presettled message that was not added.
func (s *Buffer) CountDrop(reason string) {
	s.drops.Count++
	s.drops.Reason = reason
	s.wake()
}

// SetExternal says whether the queue is an external broker's. A named sender's messages then wait through any outage (QUEUE 12.5).
func (s *Buffer) SetExternal(external bool) { s.external = external }

// SetOutage says whether the queue is unavailable. An anonymous sender's messages for an external one then hold no credit, so that its other
// destinations still get theirs. Resend must follow.
func (s *Buffer) SetOutage(outage bool) {
	if frees := outage && s.external && s.sender.Anonymous; frees != s.freesCredit {
		s.freesCredit = frees
		s.review()
	}
}

// Owned returns how many of the messages the router owns.
func (s *Buffer) Owned() int { return s.owned }

// Len returns the number of messages.
func (s *Buffer) Len() int { return s.count }

// IsHolding reports whether a new message must wait behind earlier ones.
func (s *Buffer) IsHolding() bool { return s.holding }

// HasWaiting reports whether Resend may have something to send.
func (s *Buffer) HasWaiting() bool { return s.holding || s.groups.passed > 0 }

// Refuse says why messages cannot wait for the queue, or with nil that they can. Resend must follow.
func (s *Buffer) Refuse(why *amqp.Error) {
	s.refusal = why
	s.review()
}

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
	Owned      bool
	IsCopy     bool // an exchange has made it, and may have other destinations
	Delivery   any  // the router's; nil for presettled work of a transaction, which is kept only while it waits
}

// Keep adds a message. Without memory for its content, the entry only keeps its place.
func (s *Buffer) Keep(a *Arrival) *Message {
	size := len(a.Parts[0]) + len(a.Parts[1]) + len(a.Parts[2])
	fits := s.mayKeep(size, a.Waits || a.Owned, a.Incomplete) && (!a.Owned || s.account.MayOwnMore())
	if !fits {
		size = 0
	}
	k := newMessage(size)
	if fits {
		k.content = append(append(append(k.content, a.Parts[0]...), a.Parts[1]...), a.Parts[2]...)
	}
	k.delivery, k.format, k.incomplete, k.dropped, k.group = a.Delivery, a.Format, a.Incomplete, !fits, a.Group
	k.isCopy, k.presettled = a.IsCopy, a.Owned
	k.buffer, k.prev, s.last = s, s.last, k
	if k.prev == nil {
		s.first = k
	} else {
		k.prev.next = k
	}
	s.count++
	k.charge(cap(k.content) + messageOverhead)
	if a.Owned {
		k.own()
	}
	return k
}

// mayKeep reports whether there is memory for n more bytes of a message. A copy that is not needed is only a precaution, and
// leaves half of the budget to others.
func (s *Buffer) mayKeep(n int, needed, incomplete bool) bool {
	all := s.account.Budget
	if incomplete && int64(s.client.incomplete+n) > all.IncompleteLimit() {
		return false
	}
	if !all.Tight() {
		return true
	}
	s.host.NoteScarcity()
	if needed {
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

// HoldForRetired makes new messages wait if an earlier one is on a link that gets no more, because that may have to go first. The core
// calls it after each change of the links.
func (s *Buffer) HoldForRetired() {
	s.review()
	for k := s.first; k != nil; k = k.next {
		if k.state == sent && k.via.Retired() {
			s.hold()
			return
		}
	}
}

// NoteCredit says that a link may take more messages. s may be nil.
func (s *Buffer) NoteCredit() {
	if s != nil && s.holding {
		s.wake()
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

// Outlast reports whether a sender whose link has ended has left messages that can still be sent. Resend then follows the last, or with
// shards each of them. It runs in the core.
func (s *Buffer) Outlast() bool {
	if s.refusal != nil || s.last == nil {
		return false
	}
	if !s.account.MayOwnMore() {
		s.Refuse(errNotKept)
		s.wake()
		return false
	}
	s.outlasts = true
	s.last.charge(flushOverhead)
	return true
}
