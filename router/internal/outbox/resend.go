package outbox

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/txn"
)

// A Link is a current or former link to a broker. Its methods are called in the router's core.
type Link interface {
	// Retired reports whether the link is no longer used for new messages.
	Retired() bool
	// Ended reports whether the link is detached or lost.
	Ended() bool
	// Loss returns what is known about which of the ended link's messages the broker has enqueued.
	Loss() Loss
}

// A Loss is what the router knows about the messages of a link that has ended.
type Loss struct {
	Host        queuelink.Host
	Answer      *queuelink.Numbers // the numbers of the messages that the broker has enqueued; nil until it answers
	Reused      bool               // Answer is about other messages that had the same numbers, so it proves nothing (QUEUE 9.10)
	Final       bool               // no further answer will arrive
	ViaDispatch bool               // Qpid Dispatch is on the path, so the broker cannot answer
	Repeat      bool               // the broker is external, and a duplicate is better than a rejection
	Cause       *amqp.Error        // the error that ended a link to an external broker; may be nil
	Refusal     *amqp.Error        // the error with which an external broker refused a message, or nil; see external.RefusalIn
	OtherShards bool               // the sender's links lead to other brokers, and this one cannot be asked
	// Deleted is set if the link ended because its temporary node was deleted. The messages that
	// were enqueued got their outcomes before that.
	Deleted *amqp.Error
}

// A Sink carries out the decisions of one call of [Buffer.Resend]: it finds links to brokers, and
// sends or settles the buffered messages.
type Sink interface {
	// LinkTo returns the link to a broker, or nil if that link is not up.
	LinkTo(queuelink.Host) Link
	// Choose returns the link to the preferred broker if it is up, and otherwise the best available
	// link.
	Choose(preferred queuelink.Host) Link
	// Takes reports whether a message can be sent on x now, without waiting for credit. t is the
	// message's transaction, or nil.
	Takes(x Link, t *txn.Transaction, grouped bool) bool
	// Enlist adds a message that has waited for a link to its transaction
	// ([txn.Transaction.AddAwaited]), and reports whether the message may be sent.
	Enlist(*txn.Transaction, Link) bool
	// Send sends a message, and calls [Message.Sent] if it stays in the buffer.
	Send(*Message, Transfer)
	// Settle gives a message its outcome, or returns the credit of a message whose sender awaits no
	// outcome. The message is forgotten afterwards.
	Settle(k *Message, outcome amqp.Raw)
}

// A Transfer describes how a buffered message is sent to its broker.
type Transfer struct {
	Link    Link
	Content []byte
	Format  uint32
	Txn     *txn.Transaction // the message's transaction, or nil
	State   amqp.Raw
	Stays   bool // the message stays in the buffer until its outcome; false in a transaction
}

// A Result tells the caller of Resend what to do next.
type Result struct {
	Awaited  []Link // the lost links whose messages have no result yet
	Enlisted bool   // a message that a transaction waited for was passed to [Sink.Enlist]
	Credit   uint32 // credit to return to the sender early; see [Buffer.SetOutage]
	Expiry   int64  // when Resend must be called because a message has waited too long, or to check the memory; 0 = never

	Drops    Drops
	NoMemory int // the number of messages refused for lack of memory
}

// Drops counts messages that were refused and are lost, because their sender awaits no outcome.
type Drops struct {
	Count  int
	Reason string
	Detach *amqp.Error // the error with which to detach the sender, the only way to notify it; nil = stay attached
}

// add counts a lost message, and decides whether its sender is detached. A sender stays attached at
// a full queue that is set to refuse messages, and if the message may have been stored. An
// anonymous sender has other destinations, so only the router's own lack of memory detaches it.
func (d *Drops) add(outcome amqp.Raw, anonymous bool) {
	d.Count++
	why, _ := amqp.DecodeRejected(outcome)
	if why == nil {
		d.Reason = "they were released or modified: the queue is full, or the path to it has failed"
		return
	}
	d.Reason = why.Description
	reason, _ := queuelink.Lookup(why.Info, "reason").Text()
	if anonymous && why.Description != errNotKept.Description && why.Description != budget.Exhausted {
		return
	}
	if why.Condition != queuelink.SendInDoubt && string(reason) != "maxlen" && string(reason) != "maxsize" {
		d.Detach = &amqp.Error{Condition: why.Condition, Description: "a presettled message was refused: " + why.Description}
	}
}

var (
	errNotKept = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
		Description: "the message was not stored: its queue was full or unavailable, and the router's messageMemory did not allow it to wait"}
	errTooManyWait = &amqp.Error{Condition: queuelink.Unavailable,
		Description: "the message was not stored: its external broker is unavailable, and too many messages of anonymous senders wait"}
	stateFailed = amqp.Raw(amqp.AppendModified(nil, true, false, nil))
)

// expired returns the refusal of a message that has waited too long for a queue.
func expired(queue string) *amqp.Error {
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
		"the message was not stored: the queue or topic %q has been unavailable for %v", queue, timing.SendPatience)}
}

// A pass is the state of one call of Resend, which settles and sends a buffer's messages.
type pass struct {
	*Buffer
	Result
	sink    Sink
	now     int64
	online  bool
	blocked bool // messages wait, and so must new ones
	hasSent bool
}

// Resend settles the messages whose result is known or that have waited too long. It then sends the
// waiting messages, unless an earlier message is in doubt. online means that a broker link is up.
// It runs in the router's core.
func (s *Buffer) Resend(online bool, now int64, sink Sink) Result {
	p := pass{Buffer: s, sink: sink, now: now, online: online}
	s.resendDue = true // keeps the messages that this pass frees from scheduling another pass
	s.chargeUser(s.outlasts && online)
	clear(s.groups.stalled)
	s.groups.passed = 0
	if seen := s.seen; seen.checked == nil || seen.online != online || (seen.expiry != 0 && seen.expiry <= now) {
		s.review()
	}
	p.Expiry = s.seen.expiry
	p.settle()
	s.seen.online, s.seen.expiry = online, p.Expiry
	p.send()
	p.Drops, s.drops = s.drops, Drops{}
	s.resendDue, s.holding = false, p.blocked || s.awaitsTrial()
	if p.hasSent { // new messages must not overtake those that the sink has yet to pass on
		s.hold()
	}
	return p.Result
}

// settle removes the messages that are stored, refused or timed out. It sets p.blocked if the
// remaining messages must not be sent yet.
func (p *pass) settle() {
	losses := map[Link]Loss{}
	for k, next := p.after(p.seen.checked), (*Message)(nil); k != nil; k = next {
		next = k.next
		switch {
		case k.state == waiting:
			p.checkWaiting(k)
		case k.via.Ended() == (k.state == sent): // only one of Link.Ended and TakeBack has reported the link's end so far
			p.await(k.via, true)
		case k.state == sent && p.external && k.via.Retired(): // messages on a new path must not overtake those on the old one
			p.blocked = true
		case k.state == inDoubt:
			if _, known := losses[k.via]; !known {
				losses[k.via] = k.via.Loss()
			}
			p.resolve(k, losses[k.via])
		}
	}
	for k := p.after(p.seen.checked); k != nil && k.isSteady(); k = k.next {
		p.seen.checked = k
	}
}

func (p *pass) await(x Link, blocks bool) {
	p.blocked = p.blocked || blocks
	if !slices.Contains(p.Awaited, x) {
		p.Awaited = append(p.Awaited, x)
	}
}

// hasExpired reports whether a message has waited for timing.SendPatience. If not, it makes sure
// that Resend is called by the message's deadline.
func (p *pass) hasExpired(k *Message) bool {
	k.heldSince = cmp.Or(k.heldSince, p.now)
	at := k.heldSince + int64(timing.SendPatience)
	if at > p.now {
		p.reviewBy(at)
	}
	return at <= p.now
}

// reviewBy requests a call of Resend that visits all messages, no later than the time at.
func (p *pass) reviewBy(at int64) { p.Expiry = min(at, cmp.Or(p.Expiry, at)) }

// maxRepeats bounds how often a message in doubt is sent again, because it may be what ends the
// link.
const maxRepeats = 3

// resolve decides from loss whether a message in doubt is accepted, resent or failed, or continues
// to wait for the broker's answer.
func (p *pass) resolve(k *Message, loss Loss) {
	enqueued, known := false, false
	if loss.Reused { // a duplicate is better than a loss
		known = !k.dropped
	} else if loss.Answer != nil {
		enqueued, known = loss.Answer.Has(k.number)
		known = known && (!loss.Answer.IsEmpty() || p.now-k.sentAt < int64(timing.SendMemory)) // after SendMemory, an empty answer may mean that the broker's record has expired
	}
	patient := (!p.online || loss.OtherShards) && k.outlastsOutage()
	if patient {
		k.heldSince = 0
	}
	switch {
	case known && enqueued:
		p.end(k, amqp.StateAccepted)
	case known:
		k.state, k.wasSent = waiting, true
		p.checkWaiting(k)
	case k.takesBlame(loss.Refusal):
		p.end(k, amqp.AppendRejected(nil, loss.Refusal))
	case loss.Repeat && !k.presettled && k.repeats < maxRepeats:
		k.state, k.repeats = waiting, k.repeats+1
		k.suspect = k.suspect || loss.Refusal != nil
		p.checkWaiting(k)
	case loss.ViaDispatch:
		p.end(k, stateFailed)
	case p.refusal != nil && loss.Deleted != nil:
		p.refuse(k, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: loss.Deleted.Description})
	case p.refusal != nil:
		p.endInDoubt(k, p.refusal.Description)
	case loss.Cause != nil:
		p.endInDoubt(k, loss.Cause.Description)
	case loss.Final:
		p.endInDoubt(k, fmt.Sprintf("the link to %v was lost, and no broker can answer for it", loss.Host))
	case !patient && p.hasExpired(k):
		p.endInDoubt(k, fmt.Sprintf("the link to %v was lost, and no broker has answered for it within %v", loss.Host, timing.SendPatience))
	default:
		p.await(k.via, !loss.OtherShards)
		if k.isGrouped() {
			k.stallShard()
		}
	}
}

// takesBlame reports whether a message in doubt is rejected with refusal, the error that ended its
// link (QUEUE 12.8). A message that was resent alone after an earlier refusal is, because no other
// can be the cause. A presettled message is too, because it is never resent. But its rejection
// detaches a sender with a target address, so a temporary fault of the broker is not blamed on it.
func (k *Message) takesBlame(refusal *amqp.Error) bool {
	if refusal == nil || refusal.Condition == queuelink.SendInDoubt {
		return false
	}
	return k.suspect || (k.presettled && !queuelink.IsOutage(refusal))
}

// awaitsTrial reports whether a message is in flight alone, to find out whether it caused an
// external broker's refusal. No other message may be sent meanwhile.
func (s *Buffer) awaitsTrial() bool { return s.onTrial != nil && s.onTrial.state == sent }

// checkWaiting refuses a message that cannot wait any longer.
func (p *pass) checkWaiting(k *Message) {
	switch {
	case k.incomplete:
	case p.refusal != nil:
		p.refuse(k, p.refusal)
	case k.dropped:
		p.NoMemory++
		p.refuse(k, errNotKept)
	case p.freesCredit && !k.credited:
		p.freeCredit(k)
	default:
		p.checkDeadline(k)
	}
}

// memoryInterval is how often the memory is checked for a paused sender. Any connection may free
// some, and none reports that.
const memoryInterval = time.Second

// freeCredit returns the credit of a message that waits in an outage, if the memory allows that
// (QUEUE 12.5).
func (p *pass) freeCredit(k *Message) {
	switch {
	case p.hasMemoryForOutage():
		k.credited = true
		p.Credit++
	case !k.owned: // refusing an owned message would lose it, so it retains its credit instead
		p.refuse(k, errTooManyWait)
		return
	case !p.outlasts:
		p.reviewBy(p.now + int64(memoryInterval))
	}
	p.checkDeadline(k)
}

func (p *pass) checkDeadline(k *Message) {
	switch {
	case p.hasNoDeadline(k):
		k.heldSince = 0
	case p.hasExpired(k):
		p.refuse(k, expired(p.sender.Queue))
	}
}

// hasMemoryForOutage reports whether there is memory for more waiting messages whose credit is
// returned early. Credit does not limit their number.
func (p *pass) hasMemoryForOutage() bool {
	all := p.account.Budget
	return int64(p.sender.Session.bytes) <= all.Share() && all.Used.Load() < all.Limit.Load()/8
}

// hasNoDeadline reports whether a message outside a transaction may wait indefinitely. It may while
// its queue is reachable and only lacks space. It may also wait through an outage if its refusal
// would lose it, or if it blocks only its own sender, as a lack of credit would.
func (p *pass) hasNoDeadline(k *Message) bool {
	reachable := p.online && (!k.isGrouped() || p.sink.LinkTo(k.shardHost()) != nil)
	pausesSender := !p.sender.Anonymous && !k.owned && (k.via == nil || p.external) && !p.online
	return k.txn == nil && (reachable || pausesSender || k.outlastsOutage())
}

// outlastsOutage reports whether a message is retained through an outage of any length: its sender
// awaits no outcome, and its queue is not temporary. An exchange's copy is excluded, because it
// would hold memory that its sender needs for the other destinations.
func (k *Message) outlastsOutage() bool {
	return k.owned && !k.isCopy && !queuelink.IsTemporary(k.buffer.sender.Queue)
}

// refuse settles a waiting message with the error why, and removes it. A message that an external
// broker may already have is reported as in doubt instead.
func (p *pass) refuse(k *Message, why *amqp.Error) {
	if k.repeats > 0 {
		p.endInDoubt(k, "the link to its external broker was lost, and it could not be sent again")
		return
	}
	if k.txn != nil && (why == errNotKept || queuelink.IsOutage(why)) {
		k.txn.Excuse()
	}
	owned := k.owned
	p.end(k, p.sender.refusal(why))
	if owned {
		p.drops.Reason = why.Description // the outcome released carries no reason
	}
}

func (p *pass) endInDoubt(k *Message, reason string) {
	outcome := stateFailed
	if !p.sender.IsBroker {
		outcome = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.SendInDoubt, Description: "the message may or may not have been stored: " + reason})
	}
	p.end(k, outcome)
}

func (p *pass) end(k *Message, outcome amqp.Raw) {
	p.sink.Settle(k, outcome)
	k.End(outcome)
}

// send sends the waiting messages in order.
func (p *pass) send() {
	for k := p.after(p.seen.sent); k != nil && k.state == sent; k = k.next {
		p.seen.sent = k
	}
	// A message that stays in the buffer is in memory twice until it is written. If memory is
	// short, the next outcome continues the work.
	memory := p.account.Budget
	room, inFlight := memory.Limit.Load()/2-memory.Used.Load(), p.seen.sent != nil
	// passedTxns are the transactions with a message that this pass has skipped. Once such a
	// transaction is bound to a broker, the next pass sends its messages there, in order.
	passedTxns := map[*txn.Transaction]bool{}
	hasLink := func(host queuelink.Host) bool { return p.sink.LinkTo(host) != nil }
	for k, next := p.after(p.seen.sent), (*Message)(nil); k != nil; k = next {
		next, inFlight = k.next, inFlight || k.state == sent
		if k.state != waiting {
			continue
		}
		if p.online && p.awaitsShard(k.txn, hasLink) {
			p.groups.passed++
			continue
		}
		var x Link
		if t := k.txn; k.isGrouped() && !k.incomplete && (t == nil || !t.RollingBack()) {
			if t.Broker() == "" || !passedTxns[t] {
				x = p.sink.LinkTo(p.hostOf(k.group, t, hasLink))
			}
			if x == nil && p.online {
				k.stallShard()
				p.groups.passed++
				passedTxns[t] = true
				continue
			}
		}
		stays := k.delivery != nil && k.txn == nil
		if stays {
			room -= int64(k.charged)
		}
		lacksMemory := stays && inFlight && room < 0
		p.blocked = p.blocked || k.incomplete || !p.online || lacksMemory || (k.suspect && inFlight) || p.awaitsTrial()
		if p.blocked {
			return
		}
		inFlight = inFlight || stays
		if x == nil {
			x = p.sink.Choose(k.txn.Broker())
		}
		p.blocked = !p.sink.Takes(x, k.txn, k.isGrouped())
		if p.blocked {
			return
		}
		if k.suspect {
			p.onTrial = k
		}
		p.transmit(k, x, stays)
	}
}

func (p *pass) transmit(k *Message, x Link, stays bool) {
	t := k.txn
	if t != nil {
		k.txn, p.Enlisted = nil, true
		if !p.sink.Enlist(t, x) {
			p.end(k, t.Accepted()) // the commit reports the failure
			return
		}
	}
	p.hasSent = true
	p.sink.Send(k, Transfer{Link: x, Content: k.whole(), Format: k.format, Txn: t, State: k.txnState, Stays: stays})
	if memory := p.account.Budget; !stays {
		k.Forget()
	} else if memory.Used.Load()+int64(k.charged) > memory.Limit.Load() { // there is no memory for a copy besides the one in the link's queue
		k.dropContent()
	}
}
