package queuelink

import "qdrouter/amqp"

// MaxShortState is the size in bytes up to which a router passes on a delivery state whatever
// memory it has.
const MaxShortState = 512

// Shortened returns a state without its error or annotations. The result is short. It takes
// constant time, because one frame can give a long state to thousands of deliveries.
func Shortened(state amqp.Raw) amqp.Raw {
	first, second := amqp.StateFields(state)
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return amqp.StateAccepted
	case amqp.CodeRejected:
		return rejectedPlain
	case amqp.CodeModified:
		return amqp.AppendModified(nil, shortValue[bool](first), shortValue[bool](second), nil)
	case amqp.CodeTransactionalState:
		id := string(shortValue[[]byte](first))
		if inner, _ := amqp.StateCode(second); second == nil || inner == amqp.CodeTransactionalState {
			return State(id, nil)
		}
		return State(id, Shortened(second))
	}
	return amqp.StateReleased
}

// shortValue decodes a field. The result is the zero value if the field is long or has another
// type.
func shortValue[T any](field amqp.Raw) (value T) {
	if len(field) > 0 && len(field) <= MaxShortState/2 {
		v, _ := field.Value()
		value, _ = v.(T)
	}
	return value
}

var rejectedPlain = amqp.Raw(amqp.AppendRejected(nil, nil))

// isShortened reports whether a router may have shortened long to short.
func isShortened(long, short amqp.Raw) bool {
	return len(long) > MaxShortState && len(short) <= MaxShortState && string(Shortened(long)) == string(short)
}
