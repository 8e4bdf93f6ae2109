package external

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// HeldAcks makes sure that Artemis sees one disposition for a delivery in a transaction (SEC 12.8). Artemis applies an acknowledgement again
// at each further disposition, and then closes the connection that all clients share. It also loses the message if it rolls back an
// unsettled acknowledgement whose consumer has left.
//
// So an unsettled acknowledgement is held until its final form is known. It is written unsettled just before the discharge, or settled if
// the consumer gives up the delivery first. D identifies a delivery.
type HeldAcks[D comparable] struct {
	write      func(delivery D, state amqp.Raw, settled bool)
	byDelivery map[D]*heldAck[D]
	byTxn      map[string][]*heldAck[D]
}

type heldAck[D comparable] struct {
	delivery D
	txn      string
	written  bool // the discharge is on its way, and the broker has not answered

	// The consumer's disposition since the discharge, which applies unless the transaction commits.
	lateState   amqp.Raw
	lateSettled bool
}

// NewHeldAcks returns an empty set that sends its dispositions with write.
func NewHeldAcks[D comparable](write func(delivery D, state amqp.Raw, settled bool)) *HeldAcks[D] {
	return &HeldAcks[D]{write: write, byDelivery: map[D]*heldAck[D]{}, byTxn: map[string][]*heldAck[D]{}}
}

// IsEmpty reports whether no acknowledgement is held.
func (h *HeldAcks[D]) IsEmpty() bool { return len(h.byDelivery) == 0 }

// Dispose writes or holds a consumer's disposition, and reports whether it has started to hold an acknowledgement. txn is the open
// transaction in which the state accepts the delivery, or "" for any other state.
func (h *HeldAcks[D]) Dispose(delivery D, state amqp.Raw, settled bool, txn string) bool {
	switch ack := h.byDelivery[delivery]; {
	case ack == nil && txn != "" && !settled:
		ack = &heldAck[D]{delivery: delivery, txn: txn}
		h.byDelivery[delivery] = ack
		h.byTxn[txn] = append(h.byTxn[txn], ack)
		return true
	case ack == nil:
		h.write(delivery, state, settled)
	case ack.written:
		ack.lateState = state
		ack.lateSettled = settled
	case settled || txn != ack.txn:
		h.Settle(delivery)
	}
	return false
}

// Settle writes a delivery's held acknowledgement as settled, so that a rollback returns the message to its queue.
func (h *HeldAcks[D]) Settle(delivery D) {
	if txn := h.Drop(delivery); txn != "" {
		h.write(delivery, queuelink.State(txn, amqp.StateAccepted), true)
	}
}

// Drop forgets a delivery. It returns the transaction whose acknowledgement was still unwritten, or "".
func (h *HeldAcks[D]) Drop(delivery D) (txn string) {
	ack := h.byDelivery[delivery]
	delete(h.byDelivery, delivery)
	if ack == nil || ack.written {
		return ""
	}
	return ack.txn
}

// Discharge writes the acknowledgements of a transaction whose commit or rollback follows, and reports whether End must be called.
func (h *HeldAcks[D]) Discharge(txn string) bool {
	if len(h.byTxn[txn]) == 0 {
		return false
	}
	state := queuelink.State(txn, amqp.StateAccepted)
	for _, ack := range h.byTxn[txn] {
		if h.byDelivery[ack.delivery] == ack && !ack.written {
			ack.written = true
			h.write(ack.delivery, state, false)
		}
	}
	return true
}

// End forgets a transaction. Unless it has committed, the dispositions that have followed its discharge are passed to replay.
func (h *HeldAcks[D]) End(txn string, committed bool, replay func(delivery D, state amqp.Raw, settled bool)) {
	acks := h.byTxn[txn]
	delete(h.byTxn, txn)
	for _, ack := range acks {
		if h.byDelivery[ack.delivery] != ack {
			continue
		}
		delete(h.byDelivery, ack.delivery)
		if !committed && (ack.lateState != nil || ack.lateSettled) {
			replay(ack.delivery, ack.lateState, ack.lateSettled)
		}
	}
}
