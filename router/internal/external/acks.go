package external

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// HeldAcks makes sure that Artemis sees one settled disposition for a delivery in a transaction
// (SEC 12.8). Artemis applies an unsettled acknowledgement again at each further disposition, and
// then closes the connection that all clients share. It also loses the message if it rolls back an
// unsettled acknowledgement whose consumer leaves.
//
// An unsettled acknowledgement is therefore held. It is written as settled just before the commit,
// or when the consumer gives up the delivery. A rollback discards it. D identifies a delivery.
type HeldAcks[D comparable] struct {
	write func(delivery D, state amqp.Raw, settled bool)
	txnOf map[D]string   // each delivery's transaction, or "" after a rollback
	byTxn map[string][]D // each transaction's deliveries, including those that have left txnOf
}

// NewHeldAcks returns an empty set that sends its dispositions with write.
func NewHeldAcks[D comparable](write func(delivery D, state amqp.Raw, settled bool)) *HeldAcks[D] {
	return &HeldAcks[D]{write: write, txnOf: map[D]string{}, byTxn: map[string][]D{}}
}

// IsEmpty reports whether every settled disposition would be written unchanged.
func (h *HeldAcks[D]) IsEmpty() bool { return len(h.txnOf) == 0 }

// Dispose writes or holds a consumer's disposition, and reports whether it has started to hold an
// acknowledgement. txn is the open transaction in which the state accepts the delivery, or "" for
// any other state.
func (h *HeldAcks[D]) Dispose(delivery D, state amqp.Raw, settled bool, txn string) bool {
	heldIn, wasAcknowledged := h.txnOf[delivery]
	switch {
	case heldIn != "":
		if settled || txn != heldIn {
			h.Settle(delivery)
		}
	case txn != "" && !settled:
		h.txnOf[delivery] = txn
		h.byTxn[txn] = append(h.byTxn[txn], delivery)
		return true
	default:
		if code, _ := amqp.StateCode(state); wasAcknowledged && code == amqp.CodeReleased {
			state = stateFailed // a rollback counts as an attempt, or a poison message would return forever
		}
		h.Drop(delivery)
		h.write(delivery, state, settled)
	}
	return false
}

// Settle ends a delivery that its consumer has settled or abandoned. It writes the held
// acknowledgement, or a failed attempt if the acknowledgement has been rolled back. It ignores a
// delivery that was not acknowledged.
func (h *HeldAcks[D]) Settle(delivery D) {
	_, wasAcknowledged := h.txnOf[delivery]
	if txn := h.Drop(delivery); txn != "" {
		h.write(delivery, queuelink.State(txn, amqp.StateAccepted), true)
	} else if wasAcknowledged {
		h.write(delivery, stateFailed, true)
	}
}

// Drop forgets a delivery. It returns the transaction of its held acknowledgement, or "".
func (h *HeldAcks[D]) Drop(delivery D) (txn string) {
	txn = h.txnOf[delivery]
	delete(h.txnOf, delivery)
	return txn
}

// Commit writes the held acknowledgements of a transaction whose commit follows, and returns the
// deliveries that it has settled.
func (h *HeldAcks[D]) Commit(txn string) []D {
	deliveries := h.take(txn)
	for _, delivery := range deliveries {
		h.Settle(delivery)
	}
	return deliveries
}

// Rollback discards the held acknowledgements of a transaction. The consumers keep the deliveries.
func (h *HeldAcks[D]) Rollback(txn string) {
	for _, delivery := range h.take(txn) {
		h.txnOf[delivery] = ""
	}
}

// take forgets a transaction, and returns the deliveries whose acknowledgements are still held in
// it.
func (h *HeldAcks[D]) take(txn string) []D {
	deliveries := h.byTxn[txn]
	delete(h.byTxn, txn)
	return slices.DeleteFunc(deliveries, func(delivery D) bool { return h.txnOf[delivery] != txn })
}
