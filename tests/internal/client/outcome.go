package client

import (
	"fmt"

	"qdrouter/amqp"
)

// The variants of the outcome modified, and the outcome rejected.
var (
	StateModified      = amqp.Raw(amqp.AppendModified(nil, false, false, nil))
	StateFailed        = amqp.Raw(amqp.AppendModified(nil, true, false, nil))
	StateUndeliverable = amqp.Raw(amqp.AppendModified(nil, true, true, nil))
	StateRejected      = amqp.Raw(amqp.AppendRejected(nil, nil))
)

// An Outcome is a decoded delivery state. A transactional state is reduced to the outcome inside it.
type Outcome struct {
	Code  uint64      // descriptor; 0 if the delivery was settled without an outcome
	TxnID []byte      // of a transactional state or of the outcome declared
	Err   *amqp.Error // of the outcome rejected
}

// ParseOutcome decodes a delivery state.
func ParseOutcome(state amqp.Raw) Outcome {
	var o Outcome
	o.Code, _ = amqp.StateCode(state)
	value, _ := state.Value()
	described, _ := value.(amqp.Described)
	fields, _ := described.Value.(amqp.List)
	fields = append(fields, nil, nil) // Trailing null fields may be omitted.
	switch o.Code {
	case amqp.CodeRejected:
		o.Err, _ = amqp.DecodeRejected(state)
	case amqp.CodeDeclared:
		o.TxnID, _ = fields[0].([]byte)
	case amqp.CodeTransactionalState:
		o = ParseOutcome(amqp.AppendValue(nil, fields[1]))
		o.TxnID, _ = fields[0].([]byte)
	}
	return o
}

// RejectedWith reports whether the outcome is rejected with an error condition.
func (o Outcome) RejectedWith(condition amqp.Symbol) bool {
	return o.Err != nil && o.Err.Condition == condition
}

func (o Outcome) String() string {
	text, known := map[uint64]string{
		0:                 "none",
		amqp.CodeAccepted: "accepted",
		amqp.CodeRejected: "rejected",
		amqp.CodeReleased: "released",
		amqp.CodeModified: "modified",
		amqp.CodeDeclared: "declared",
	}[o.Code]
	if !known {
		text = fmt.Sprintf("state %#x", o.Code)
	}
	if o.Err != nil {
		text += fmt.Sprintf(" (%v)", o.Err)
	}
	if o.TxnID != nil {
		text += fmt.Sprintf(" in transaction %q", o.TxnID)
	}
	return text
}
