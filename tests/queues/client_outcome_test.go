package queues

import (
	"fmt"

	"qdrouter/amqp"
)

// The variants of the outcome modified, and the outcome rejected.
var (
	stateModified      = amqp.Raw(amqp.AppendModified(nil, false, false, nil))
	stateFailed        = amqp.Raw(amqp.AppendModified(nil, true, false, nil))
	stateUndeliverable = amqp.Raw(amqp.AppendModified(nil, true, true, nil))
	stateRejected      = amqp.Raw(amqp.AppendRejected(nil, nil))
)

// An outcome is a decoded delivery state. A transactional state is reduced to the outcome inside it.
type outcome struct {
	code  uint64      // descriptor; 0 if the delivery was settled without an outcome
	txnID []byte      // of a transactional state or of the outcome declared
	err   *amqp.Error // of the outcome rejected
}

func parseOutcome(state amqp.Raw) outcome {
	var o outcome
	o.code, _ = amqp.StateCode(state)
	value, _ := state.Value()
	described, _ := value.(amqp.Described)
	fields, _ := described.Value.(amqp.List)
	fields = append(fields, nil, nil) // Trailing null fields may be omitted.
	switch o.code {
	case amqp.CodeRejected:
		o.err, _ = amqp.DecodeRejected(state)
	case amqp.CodeDeclared:
		o.txnID, _ = fields[0].([]byte)
	case amqp.CodeTransactionalState:
		o = parseOutcome(amqp.AppendValue(nil, fields[1]))
		o.txnID, _ = fields[0].([]byte)
	}
	return o
}

// rejectedWith reports whether the outcome is rejected with an error condition.
func (o outcome) rejectedWith(condition amqp.Symbol) bool {
	return o.err != nil && o.err.Condition == condition
}

func (o outcome) String() string {
	text, known := map[uint64]string{
		0:                 "none",
		amqp.CodeAccepted: "accepted",
		amqp.CodeRejected: "rejected",
		amqp.CodeReleased: "released",
		amqp.CodeModified: "modified",
		amqp.CodeDeclared: "declared",
	}[o.code]
	if !known {
		text = fmt.Sprintf("state %#x", o.code)
	}
	if o.err != nil {
		text += fmt.Sprintf(" (%v)", o.err)
	}
	if o.txnID != nil {
		text += fmt.Sprintf(" in transaction %q", o.txnID)
	}
	return text
}
