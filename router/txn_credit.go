package router

import (
	"time"

	"qdrouter/internal/commitgate"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/incident"
)

// Package commitgate gives the senders of a transaction more credit than their queues offer. This
// file decides which senders get such credit, and makes a commit wait for the messages that were
// sent with it.

// TransactionCredit returns the kind of extra credit that the sender may get in a transaction. It
// implements commitgate.Sender.
func (in *inLink) TransactionCredit() commitgate.Credit {
	switch a := in.addr.Load(); {
	case in.isRouted() && !in.pair.out.isRateLimited():
		return commitgate.Loan
	case (in.usesQueue() || in.anonymous) && in.standing() != budget.WithinQuota: // an advance also serves messages that outlast their sender
		return commitgate.None
	case in.isRouted(), in.usesQueue(), in.anonymous:
		return commitgate.Advance
	case a == nil || in.toAgent: // no consumer could get a transaction's message
		return commitgate.None
	case in.credit.IsWithheld() && in.conn.locked.creditStopped && a.deliverable(): // the connection is closing gracefully
		return commitgate.None
	case in.credit.IsWithheld():
		return commitgate.Probe
	case a.isVolatile():
		return commitgate.Advance
	}
	return commitgate.Loan
}

// ChargeParked charges the connection for bytes that the commit gate holds until the address has a
// consumer. It reports false if the link has closed or memory is short. It implements
// commitgate.Parker.
func (in *inLink) ChargeParked(bytes int, startsMessage bool) bool {
	account := &in.conn.account
	if in.closed || account.Used.Load()+int64(bytes) > account.Budget.IncompleteLimit() || !account.Fits(bytes) {
		return false
	}
	account.Charge(bytes)
	in.parkedBytes += bytes
	in.parkedMessages += oneIf(startsMessage)
	return true
}

// RefundParked refunds the memory charged for the non-transactional messages that the commit gate
// has held until the address had a consumer. It implements commitgate.Parker.
func (in *inLink) RefundParked() {
	in.conn.account.Charge(-in.parkedBytes)
	in.parkedBytes = 0
	in.parkedMessages = 0
}

// dropParked reports the loss of an ended link's non-transactional messages that the commit gate
// was holding for lack of a consumer, and refunds their memory.
func (in *inLink) dropParked() {
	if in.parkedBytes == 0 {
		return
	}
	in.conn.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: string(in.targetAddress), Count: uint64(in.parkedMessages),
		Reason: "their sender has left before the address had a consumer"})
	in.RefundParked()
}

// A workWait is the wait of a commit for messages that lack their broker's credit (QUEUE 5.5).
type workWait struct {
	ends  map[*brokerLink]uint32 // how many messages each link must have sent
	since int64
	poll  *Timer
}

// Delay reports whether the commit must wait because some of its messages lack their broker's
// credit. If so, it schedules resume for another check. It implements txn.Host.
func (t *transaction) Delay(resume func()) bool {
	co, w := t.coordinator.core, &t.workWait
	if t.coordinator.closed || t.RollingBack() || t.Failure() != nil {
		return false
	}
	if w.ends == nil {
		w.ends, w.since = map[*brokerLink]uint32{}, co.now()
		t.coordinator.conn.lock()
		for _, path := range t.Paths() {
			if bl := path.(*brokerLink); bl.binding.isSender() {
				w.ends[bl] = bl.routed
			}
		}
		t.coordinator.conn.unlock()
	}
	waited := time.Duration(co.now() - w.since)
	for bl, end := range w.ends {
		if !bl.lacksCreditFor(end) {
			continue
		}
		if w.poll != nil {
			w.poll.Stop()
		}
		w.poll = co.after(min(max(waited/8, time.Millisecond), time.Second), resume)
		return true
	}
	return false
}

// lacksCreditFor reports whether a sender's link to a broker lacks the credit to send all of its
// first count messages, so that a commit must wait. It locks the link's connection.
func (bl *brokerLink) lacksCreditFor(count uint32) bool {
	defer bl.out.conn.lock().unlock()
	unsent := bl.out.queue.len()
	if unsent > 0 && bl.out.queue.at(0).started {
		unsent--
	}
	return !bl.out.closed && int64(int32(count-bl.arrived))+int64(unsent) > int64(bl.out.amqp.Credit())
}

// InTransit reports whether messages that preceded the commit are still unsent or unsettled on
// their broker links. It is false once the coordinator has closed. It implements txn.Host.
func (t *transaction) InTransit() bool {
	for bl, end := range t.workWait.ends {
		if bl.isCarrying(end) {
			return !t.coordinator.closed
		}
	}
	return false
}

// isCarrying reports whether any of the first count messages of a sender's broker link is unsent or
// unsettled. A message that is still arriving does not count, because its sender may never finish
// it.
func (bl *brokerLink) isCarrying(count uint32) bool {
	defer bl.out.conn.lock().unlock()
	out := bl.out
	pending := int64(out.queue.len()) + int64(out.counts.Unsettled)
	if out.queue.n > 0 {
		head := out.queue.at(0)
		if head.copy != nil && head.copy == out.last { // a partly sent delivery is both queued and unsettled
			pending--
		}
		if head.stream != nil && !head.stream.ended && bl.arrived == count {
			pending--
		}
	}
	return !out.closed && pending > int64(int32(bl.arrived-count))
}
