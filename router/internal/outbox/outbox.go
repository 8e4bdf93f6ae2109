// Package outbox retains a client's messages for a queue until they have an outcome, so that they
// survive the loss of a broker link (QUEUE 9.3).
//
// The client's router keeps a copy of each message. If its link to the broker is lost, the router
// asks the broker once which of that link's messages it has stored, and [Buffer.Resend] settles
// those and resends the others. The broker therefore need not check each message for a duplicate,
// and a message can go to any shard unless it has a group.
//
// By granting credit, the router promises to take a message. It therefore "owns" a message whose
// sender awaits no outcome, because the message is presettled or its link has closed. An owned
// message is sent like any other, and its refusal is reported in [Result].
//
// The lock of the client's connection must be held for every method.
package outbox

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
)

// A Host provides the callbacks from a Buffer into the router.
type Host interface {
	// Wake schedules a call of [Buffer.Resend] in the router's core.
	Wake()
	// Later runs f in the router's core, without the connection's lock.
	Later(f func())
	// NoteScarcity notifies the router that the buffer needs memory while the memory budget is
	// tight.
	NoteScarcity()
	// IsQueueMoving reports whether the queue is available and has recently taken a message.
	IsQueueMoving() bool
	// Repay cancels one credit. The sender was given it early, through [Result.Credit], so the
	// message's outcome must not return it again.
	Repay()
	// WarnOfSplit reports that a message goes to the broker of its transaction instead of the shard
	// of its group. It is called at most once for a buffer.
	WarnOfSplit(to queuelink.Host)
}

// A Client tracks the buffers of one client connection, so that their memory can be limited
// together. The zero value is ready to use.
type Client struct {
	buffers    map[*Buffer]struct{}
	incomplete int // the bytes charged for messages that are still arriving
}

// A Session sums the usage of the buffers of one AMQP session. The router closes the session's
// window as the last means of stopping its senders.
type Session struct {
	bytes int // the bytes charged for complete messages
	owned int
}

// HasOwned reports whether the session's buffers contain a message whose sender awaits no outcome.
func (s *Session) HasOwned() bool { return s.owned > 0 }

// scarceSessionBytes is how many bytes a session's buffers may retain once half of the memory
// budget is used.
const scarceSessionBytes = 64 << 10

// KeepsTooMuch reports whether the session's buffers use so much of the memory budget that its
// window must be closed.
func (s *Session) KeepsTooMuch(b *budget.Budget) bool {
	return b.Tight() && (int64(s.bytes) > b.Share() || (s.bytes > scarceSessionBytes && !b.HalfFree(0)))
}

// A Sender describes the link whose messages a Buffer keeps.
type Sender struct {
	Queue     string
	User      string // the name under which the sender's quotas are kept
	Session   *Session
	Anonymous bool // the link has no target address, and gets its credit from the router
	// IsBroker is set if the sender is a broker, which retains a released message. Other senders
	// get a rejection instead, because client libraries mistake a release for success.
	IsBroker bool
}

// ErrNotAQueue is the refusal for a name that has turned out to be an ordinary address. Its
// messages are released.
var ErrNotAQueue = &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "the address had no consumer, and no broker has reported such a queue or topic"}

// refusal returns the outcome of a message that cannot wait for its queue.
func (s Sender) refusal(why *amqp.Error) amqp.Raw {
	if s.IsBroker || why == ErrNotAQueue {
		return amqp.StateReleased
	}
	return amqp.AppendRejected(nil, why)
}

// A Buffer retains the messages from one sender to one queue until their outcomes are known, so
// that they can wait through an outage and be resent in order.
type Buffer struct {
	client  *Client
	account *budget.Account
	host    Host
	sender  Sender

	first, last *Message
	onTrial     *Message // the latest message sent alone to test whether it caused a broker's refusal, or nil
	count       int
	owned       int
	drops       Drops // the messages refused since the last Resend whose senders await no outcome
	seen        progress

	holding     bool // new messages wait behind earlier ones
	outlasts    bool // the sender's link has ended, and the buffer continues to send its messages
	chargesUser bool // the messages count against their user's quota
	external    bool
	freesCredit bool        // waiting messages return their credit early; see SetOutage
	resendDue   bool        // Host.Wake has been called, and Resend has yet to finish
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

// DropCopies frees memory by dropping the content of the messages that are incomplete, and of those
// whose queue has stopped and whose senders await an outcome. Any of these that wait to be sent are
// then refused. It returns the bytes of the remaining messages.
func (c *Client) DropCopies() (spared int64) {
	for s := range c.buffers {
		s.review()
		isMoving := s.first != nil && s.host.IsQueueMoving()
		for k := s.first; k != nil; k = k.next {
			if !k.incomplete && (k.owned || isMoving) {
				spared += int64(k.charged)
			} else {
				k.dropContent()
				s.wake()
			}
		}
	}
	return spared
}

// CountDrop makes the next Resend report a presettled message that was dropped without entering the
// buffer.
func (s *Buffer) CountDrop(reason string) {
	s.drops.Count++
	s.drops.Reason = reason
	s.wake()
}

// SetExternal records whether the queue is at an external broker. If so, the messages of a sender
// with a target address wait through any outage (QUEUE 12.5).
func (s *Buffer) SetExternal(external bool) { s.external = external }

// SetOutage records whether the queue is unavailable. An anonymous sender's messages for an
// unavailable external queue return their credit early, so that the sender can still reach its
// other destinations. The caller must then call Resend.
func (s *Buffer) SetOutage(outage bool) {
	if frees := outage && s.external && s.sender.Anonymous; frees != s.freesCredit {
		s.freesCredit = frees
		s.review()
	}
}

// Owned returns the number of messages whose sender awaits no outcome, so that the router is
// responsible for them.
func (s *Buffer) Owned() int { return s.owned }

// Len returns the number of messages.
func (s *Buffer) Len() int { return s.count }

// IsHolding reports whether a new message must wait behind earlier ones.
func (s *Buffer) IsHolding() bool { return s.holding }

// HasWaiting reports whether Resend may have something to send.
func (s *Buffer) HasWaiting() bool { return s.holding || s.groups.passed > 0 }

// Refuse sets the error with which messages are refused instead of waiting for the queue. nil lets
// them wait again. The caller must then call Resend.
func (s *Buffer) Refuse(why *amqp.Error) {
	s.refusal = why
	s.review()
}

// Refusal returns the error that [Buffer.Refuse] has set. Only the router's core changes it, so the
// core needs no lock to read it.
func (s *Buffer) Refusal() *amqp.Error { return s.refusal }

// RefusalOutcome returns the outcome of a new message that would have to wait, or nil if it can.
func (s *Buffer) RefusalOutcome() amqp.Raw {
	if s.refusal == nil {
		return nil
	}
	return s.sender.refusal(s.refusal)
}

// An Arrival describes a message, or the first part of a streamed message, for [Buffer.Keep].
type Arrival struct {
	Parts      [3][]byte
	Format     uint32
	Group      uint64 // the hash of the message's group-id, or 0; see [Buffer.GroupOf]
	Incomplete bool
	Waits      bool // the caller will call [Message.Wait], and not [Message.Sent]
	Owned      bool
	IsCopy     bool // an exchange has made this copy, and may have other destinations
	// Delivery is the router's state for the delivery. It is nil for a presettled message of a
	// transaction, which is retained only until it is sent.
	Delivery any
}

// Keep adds a copy of a message to the end of the buffer. If there is no memory for the content,
// the entry is a placeholder that cannot be resent.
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

// mayKeep reports whether there is memory for n more bytes of a message. needed means that the
// message waits or is owned by the router. Otherwise the copy serves only a possible resend.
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
	return s.account.MayKeepCopy(n)
}

// Arriving returns the message that the sender is streaming, or nil. s may be nil.
func (s *Buffer) Arriving() *Message {
	if s == nil || s.last == nil || !s.last.incomplete {
		return nil
	}
	return s.last
}

// HoldForRetired makes new messages wait if an earlier message is in flight on a link that is no
// longer used for new ones, because that message may have to be resent first. The router's core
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

// NoteCredit schedules Resend, if messages wait, after a broker link has got credit. s may be nil.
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

// flushOverhead approximates the bytes that the binding, link and connection of a closed sender use
// while its messages wait.
const flushOverhead = 8 << 10

// Outlast is called when the sender's link has ended. It reports whether the buffer must stay,
// because it has messages that can still be sent. Resend is then scheduled at once, and when the
// last message leaves the buffer or, for a sharded queue, when any does. It runs in the router's
// core.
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
	s.wake()
	return true
}

// chargeUser makes the buffer's messages count against their user's quota, or ends that. They count
// once their sender has closed, except in an outage, which the user has not caused.
func (s *Buffer) chargeUser(counts bool) {
	if counts == s.chargesUser {
		return
	}
	s.chargesUser = counts
	var bytes int64
	for k := s.first; k != nil; k = k.next {
		bytes += int64(k.charged)
	}
	if !counts {
		bytes = -bytes
	}
	s.account.Budget.ChargeLeftover(s.sender.User, bytes)
}
