package txn

import (
	"cmp"
	"fmt"
	"hash/maphash"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The reasons for which the router refuses work of an external transaction.
const (
	SecondBroker = "a transaction can use only the broker to which $coordinator is routed, and only through that connection"
	NoRollback   = "the address does not lead to the broker that coordinates the transaction, so the send could not be rolled back: " +
		"send outside the transaction, or give the address a link route or an autolink to that broker"
	EmbeddedQueue = "the transaction belongs to the coordinator of another broker, and cannot include an embedded queue"
)

// External tracks the transactions that external coordinators have declared for one connection. An
// external coordinator does not know of the work that a router has refused or lost. So each router
// on the path watches the outcomes of all work, and vetoes a commit that would be incomplete
// (RT L42). C identifies a link to a coordinator, and S a message. The zero value is empty.
type External[C, S comparable] struct {
	open map[uint64]*external[C, S] // the open transactions, by the hashID of their id
	work map[S]*external[C, S]

	failed      Failures
	toQueues    map[uint64]bool // the transactions that have used an embedded queue; unlike failed, never evicted
	allToQueues bool            // toQueues has overflowed, so every transaction is vetoed
}

type external[C, S comparable] struct {
	id          string
	coordinator C
	ambiguous   bool        // the broker of another tenant has declared the same id
	sends       map[S]Order // the transaction's messages that have no outcome yet
	awaited     int         // how many messages in sends need an outcome before the commit or rollback
}

// An Order says whether the commit or rollback of a transaction at an external broker must wait for
// the outcome of one of its messages.
type Order uint8

// The orders.
const (
	InOrder Order = iota // the discharge need not wait for the message's outcome
	Awaited              // the discharge must wait for the message's outcome
	// Apart is like Awaited, for a message that travels on another connection than the commit. No
	// later router can fail the commit for it.
	Apart
)

// maxExternal bounds the open transactions of a connection, which may be a router's.
const maxExternal = 1 << 16

// Declare records a coordinator's new transaction. sameBroker reports whether another link leads to
// its broker.
func (all *External[C, S]) Declare(id string, coordinator C, sameBroker func(C) bool) {
	if t := all.open[hashID(id)]; t != nil && !sameBroker(t.coordinator) {
		t.ambiguous = true
		return
	}
	all.Discharge(id) // some brokers reuse their ids
	if all.open == nil {
		all.open, all.work = map[uint64]*external[C, S]{}, map[S]*external[C, S]{}
	}
	if len(all.open) >= maxExternal {
		all.Fail(id, "the connection has too many open transactions")
		return
	}
	all.open[hashID(id)] = &external[C, S]{id: id, coordinator: coordinator}
}

// IsEmpty reports whether no transaction is open.
func (all *External[C, S]) IsEmpty() bool { return len(all.open) == 0 }

// Coordinator returns the link that has declared an open transaction, or the zero value. sole is
// false if another broker has the id too.
func (all *External[C, S]) Coordinator(id string) (c C, sole bool) {
	if t := all.open[hashID(id)]; t != nil {
		return t.coordinator, !t.ambiguous
	}
	return c, false
}

// ForgetOf forgets the transactions of a link that has ended. Its coordinator rolls them back.
func (all *External[C, S]) ForgetOf(coordinator C) {
	for key, t := range all.open {
		if t.coordinator == coordinator {
			all.forget(key)
		}
	}
}

func (all *External[C, S]) forget(key uint64) {
	if t := all.open[key]; t != nil {
		for send := range t.sends {
			delete(all.work, send)
		}
		delete(all.open, key)
	}
}

// Fail notes that a transaction must roll back. It need not be open.
func (all *External[C, S]) Fail(id, reason string) {
	switch {
	case reason != EmbeddedQueue:
		all.failed.Add(id, cmp.Or(all.failed.Reason(id), reason))
	case all.toQueues == nil:
		all.toQueues = map[uint64]bool{hashID(id): true}
	case len(all.toQueues) < queuelink.MaxTransactions:
		all.toQueues[hashID(id)] = true
	default:
		all.allToQueues = true
	}
}

// Refuse marks a transaction for rollback, because one of its messages has got an outcome other
// than accepted.
func (all *External[C, S]) Refuse(id string, outcome amqp.Raw) {
	reason := "a message of the transaction has not reached its destination"
	if e, _ := amqp.DecodeRejected(outcome); e != nil {
		reason = fmt.Sprint("a message of the transaction was refused: ", e)
	}
	all.Fail(id, reason)
}

// Watch records an unsettled message of an open transaction.
func (all *External[C, S]) Watch(id string, send S, order Order) {
	t := all.open[hashID(id)]
	if t.sends == nil {
		t.sends = map[S]Order{}
	}
	all.work[send], t.sends[send] = t, order
	if order != InOrder {
		t.awaited++
	}
}

// IsAwaited reports whether a discharge needs a message's outcome.
func (all *External[C, S]) IsAwaited(send S) bool {
	t := all.work[send]
	return t != nil && t.sends[send] != InOrder
}

// Answer handles the receiver's disposition of a watched message. If the disposition is final, it
// fails the transaction if necessary and returns the result of [External.End]. A transactional
// state counts as final, because the broker then knows of the message.
func (all *External[C, S]) Answer(send S, state amqp.Raw, settled bool) (coordinator C) {
	t := all.work[send]
	if t == nil {
		return coordinator
	}
	switch code, _ := amqp.StateCode(state); {
	case code == amqp.CodeAccepted, code == amqp.CodeTransactionalState:
	case code == amqp.CodeRejected, code == amqp.CodeReleased, code == amqp.CodeModified:
		all.Refuse(t.id, state)
	case !settled:
		return coordinator
	case state == nil && t.sends[send] == Apart:
		all.Fail(t.id, SecondBroker)
	}
	return all.End(send)
}

// End stops watching a message. It returns the coordinator link whose discharge may have waited for
// the message, or the zero value.
func (all *External[C, S]) End(send S) (coordinator C) {
	t := all.work[send]
	if t == nil {
		return coordinator
	}
	if t.sends[send] != InOrder {
		t.awaited--
	}
	delete(t.sends, send)
	delete(all.work, send)
	return t.coordinator
}

// Awaits reports whether a transaction's discharge must wait for outcomes. A rollback waits too,
// because a broker may store a message whose transaction has ended.
func (all *External[C, S]) Awaits(id string) bool {
	t := all.open[hashID(id)]
	return t != nil && t.awaited > 0
}

// Discharge forgets a transaction, and returns why it must roll back, or "".
func (all *External[C, S]) Discharge(id string) (veto string) {
	key := hashID(id)
	veto = all.failed.Reason(id)
	if all.toQueues[key] || all.allToQueues {
		veto = EmbeddedQueue
	}
	all.forget(key)
	all.failed.Remove(id)
	delete(all.toQueues, key)
	return veto
}

// Failures records the transactions that must not commit, with the reasons. Transactions that are
// never discharged must not accumulate, so an entry is evicted after at least failureGeneration
// later entries. The zero value is empty.
type Failures struct {
	recent, older map[uint64]string // two generations of reasons, by the hashID of the transaction id
}

// failureGeneration is the size of one generation of Failures. It exceeds one client's limit on
// transactions, because a router's connection carries those of many clients.
const failureGeneration = 4 * queuelink.MaxTransactions

var idSeed = maphash.MakeSeed()

// hashID reduces a transaction id to a fixed size, because a peer chooses its length. The ids of
// Artemis exceed the 32 bytes that AMQP allows.
func hashID(id string) uint64 { return maphash.String(idSeed, id) }

// Add records why a transaction must not commit.
func (f *Failures) Add(id, reason string) {
	if f.recent == nil || len(f.recent) >= failureGeneration {
		f.recent, f.older = map[uint64]string{}, f.recent
	}
	f.recent[hashID(id)] = reason
}

// IsEmpty reports whether no failed transaction is recorded.
func (f *Failures) IsEmpty() bool { return len(f.recent)+len(f.older) == 0 }

// Reason returns why a transaction must not commit, or "".
func (f *Failures) Reason(id string) string {
	key := hashID(id)
	return cmp.Or(f.recent[key], f.older[key])
}

// Remove forgets a transaction.
func (f *Failures) Remove(id string) {
	key := hashID(id)
	delete(f.recent, key)
	delete(f.older, key)
}
