package router

import (
	"bytes"
	"cmp"
	"hash/maphash"

	"qdrouter/internal/queuelink"
)

// An external coordinator does not know of the work that the router has refused or lost. So the router remembers such transactions, and
// keeps them from committing.

const foreignToQueue = "the transaction belongs to the coordinator of another broker, and cannot include an embedded queue"

// failedTransactions has transactions that must not commit, with the reasons. Those that are never discharged must not accumulate, so it
// forgets one after at least failureGeneration later ones. The zero value is empty.
type failedTransactions struct {
	recent, older map[uint64]string // see hashID
}

// failureGeneration exceeds the transactions of one client, because those of a router's connection belong to many.
const failureGeneration = 4 * queuelink.MaxTransactions

var idSeed = maphash.MakeSeed()

// hashID shortens a transaction id, which a peer chooses. Those of Artemis exceed the 32 bytes that AMQP allows.
func hashID(id string) uint64 { return maphash.String(idSeed, id) }

func (f *failedTransactions) add(id, reason string) {
	if f.recent == nil || len(f.recent) >= failureGeneration {
		f.recent, f.older = map[uint64]string{}, f.recent
	}
	f.recent[hashID(id)] = reason
}

func (f *failedTransactions) isEmpty() bool { return len(f.recent)+len(f.older) == 0 }

// reason returns why a transaction must not commit, or "".
func (f *failedTransactions) reason(id string) string {
	key := hashID(id)
	return cmp.Or(f.recent[key], f.older[key])
}

func (f *failedTransactions) remove(id string) {
	key := hashID(id)
	delete(f.recent, key)
	delete(f.older, key)
}

// foreignFailures has the transactions of a connection's external coordinators that must roll back.
type foreignFailures struct {
	failedTransactions
	toQueues    map[uint64]bool // those that have touched an embedded queue, which are never forgotten; see hashID
	allToQueues bool            // there were too many of them to remember
}

// failForeign notes that a transaction of an external coordinator must roll back.
func (c *lockedConn) failForeign(id, reason string) {
	switch f := &c.ensureTransactions().foreign; {
	case reason != foreignToQueue:
		f.add(id, cmp.Or(f.reason(id), reason))
	case f.toQueues == nil:
		f.toQueues = map[uint64]bool{hashID(id): true}
	case len(f.toQueues) < queuelink.MaxTransactions:
		f.toQueues[hashID(id)] = true
	default:
		f.allToQueues = true
	}
}

// take forgets a transaction, and returns why it must roll back, or "".
func (f *foreignFailures) take(id string) string {
	reason := f.reason(id)
	if f.toQueues[hashID(id)] || f.allToQueues {
		reason = foreignToQueue
	}
	f.remove(id)
	delete(f.toQueues, hashID(id))
	return reason
}

// vetoCommit ends the router's part in a transaction, whose discharge m is about to be forwarded. If that is a commit and failForeign has
// marked the transaction, it rewrites m as a rollback and rejects the client's delivery.
func (c *lockedConn) vetoCommit(m *message, request *queuelink.Request, b *batch) {
	if request == nil || request.Declare || c.transactions == nil {
		return
	}
	c.transactions.external.forget(hashID(request.ID))
	reason := c.transactions.foreign.take(request.ID)
	if request.Fail || reason == "" {
		return
	}
	m.payload, m.tag, m.owned = queuelink.RollbackRequest(request.ID), bytes.Clone(m.tag), true
	if m.d != nil {
		b.addInDisposition(m.d, rejection(queuelink.Rollback, reason), true, false)
		m.d = &delivery{id: m.id, arrivedAt: b.second} // the coordinator's answer is discarded
	}
}

// doubtExternalCommit fails the transaction that m commits, if m may have overtaken its messages.
func (c *lockedConn) doubtExternalCommit(m *message) {
	if request := parseCommand(m.payload); m.refusal == nil && request != nil && !request.Declare && !request.Fail {
		if reason := c.doubtCommit(); reason != "" {
			c.failForeign(request.ID, reason)
		}
	}
}
