package broker

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/commitgate"
	"qdrouter/internal/queuelink"
)

// handleTxnCommand executes a declare or discharge sent to the broker's own coordinator, or a
// command on a router's control link. id and settled describe its delivery. A discharge is accepted
// when its batch takes effect. An error rejects the delivery or, see failByDetach, ends the link.
func (l *inLink) handleTxnCommand(k *core, y yielder, id amqp.Serial, settled bool, payload []byte) {
	if l.client != nil {
		l.handleClientCommand(k, y, id, payload)
		return
	}
	request, err := queuelink.ParseRequest(payload)
	switch t := l.s.c.txns[request.ID]; {
	case err != nil:
	case request.Declare:
		err = l.declareTxn(k, id)
	case t == nil || t.l != l || t.discharging:
		err = unknownTxn(request.ID)
	default:
		answer := func(b *batch, err *amqp.Error) {
			if err == nil {
				b.addAccept(pendingAccept{l: l, first: id, last: id, state: amqp.StateAccepted})
			} else if l.detached || !l.failByDetach(k, err) {
				l.reject(k, id, settled, err)
			}
		}
		if request.Fail {
			answer(t.discharge(k, y, true))
		} else {
			t.commit(k, y, answer)
		}
	}
	if err != nil {
		l.reject(k, id, settled, err)
	}
}

// interrupt fails the transaction through no fault of its client.
func (t *txn) interrupt(k *core, reason string) {
	t.interrupted = true
	t.fail(k, &amqp.Error{Description: reason})
}

// failByDetach detaches the link with err if the client learns of a failed commit only that way,
// and reports whether it did.
func (l *inLink) failByDetach(k *core, err *amqp.Error) bool {
	if !l.s.c.traits.FailsByDetach {
		return false
	}
	l.detachWithError(k, err)
	return true
}

// declareTxn starts a transaction, settles the delivery id with the outcome declared, and returns
// its credit. At the limit of transactions or memory it returns an error, which the caller must
// send.
func (l *inLink) declareTxn(k *core, id amqp.Serial) *amqp.Error {
	c := l.s.c
	open := len(c.txns)
	if c.uplink { // each coordinator link belongs to a different client
		open = l.declared
	}
	if open >= queuelink.MaxTransactions {
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf("%d transactions are open on this connection", open)}
	}
	if e := k.checkMemory(l.payer(), txnOverhead); e != nil {
		return e
	}
	t := newTxn(k, "txn-"+rand.Text(), l.payer()) // random, as the clients of a router share a connection
	t.l = l
	if c.txns == nil {
		c.txns = map[string]*txn{}
	}
	c.txns[t.id] = t
	l.declared++
	l.s.settle(k, amqp.RoleReceiver, id, id, queuelink.Declared([]byte(t.id)))
	l.returnCredit(k, 1)
	return nil
}

// rollBackAll rolls back the transactions of a coordinator link or control link that has ended,
// except those that are being discharged.
func (l *inLink) rollBackAll(k *core, y yielder) {
	if c := l.client; c != nil {
		c.loseControlLink(k, y)
		return
	}
	for _, t := range slices.Collect(maps.Values(l.s.c.txns)) {
		if t.l == l && !t.discharging {
			t.interrupted = l.end.isLoss() || l.s.c.isDismissed(k)
			t.discharge(k, y, true)
		}
	}
}

// TransactionCredit implements commitgate.Sender. It returns Loan, because a broker cannot buffer
// messages beyond a queue's credit.
func (l *inLink) TransactionCredit() commitgate.Credit { return commitgate.Loan }
