package queuelink

import "qdrouter/amqp"

// MaxShortState is the size in bytes up to which a router passes on a delivery state whatever memory it has.
const MaxShortState = 512

// Shortened returns a state without its error or annotations. The result is short.
func Shortened(state amqp.Raw) amqp.Raw {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return amqp.StateAccepted
	case amqp.CodeRejected:
		return rejectedPlain
	case amqp.CodeModified:
		m, _ := amqp.DecodeModified(state)
		return amqp.AppendModified(nil, m.DeliveryFailed, m.UndeliverableHere, nil)
	case amqp.CodeTransactionalState:
		id, outcome := ParseState(state)
		if inner, _ := amqp.StateCode(outcome); len(id) <= MaxShortState/2 && inner != amqp.CodeTransactionalState {
			return State(id, Shortened(outcome))
		}
	}
	return amqp.StateReleased
}

var rejectedPlain = amqp.Raw(amqp.AppendRejected(nil, nil))

// isShortened reports whether a router may have shortened long to short.
func isShortened(long, short amqp.Raw) bool {
	return len(long) > MaxShortState && len(short) <= MaxShortState && string(Shortened(long)) == string(short)
}
