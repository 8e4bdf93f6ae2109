package external

import (
	"bytes"
	"slices"
	"strings"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Boundary decides which delivery states are written to one connection of an external broker
// (SEC 12.1 to 12.4). A broker answers a state that it does not expect by ending the session or
// connection, which other clients share.
//
// A Boundary that is nil or not enforced passes every state unchanged, because other peers may
// agree on states of their own.
type Boundary struct {
	product  Product
	enforced bool
	open     map[string]any // the broker's open transactions, each with its coordinator link
	last     decodedState   // caches decode: one frame can give a long state to thousands of deliveries
}

// A decodedState is a client's delivery state, with the parts of it that the broker may get.
type decodedState struct {
	original   amqp.Raw
	transacted bool
	txn        string
	accepts    bool     // the outcome within the transactional state is accepted
	outcome    amqp.Raw // the state to write in a disposition, or nil if the client gave no valid outcome
	transfer   amqp.Raw // the state to write in a transfer
}

// NewBoundary returns the boundary of a route-container connection, or nil for a qdrouter broker,
// which checks every state itself.
func NewBoundary(p Product) *Boundary {
	if p.Inspection == ByAnswer {
		return nil
	}
	return &Boundary{product: p, enforced: p.IsBroker, open: map[string]any{}}
}

// Enforce turns the checks on for a peer that is known to be a broker, although its product may be
// unknown.
func (b *Boundary) Enforce() {
	if b != nil {
		b.enforced = true
	}
}

// IsEnforced reports whether the peer is known to be an external broker.
func (b *Boundary) IsEnforced() bool { return b != nil && b.enforced }

// NoteDeclared records the transaction in the outcome declared, which the broker has sent on a
// coordinator link.
func (b *Boundary) NoteDeclared(outcome amqp.Raw, link any) {
	if b != nil {
		b.open[string(queuelink.ParseDeclared(outcome))] = link
	}
}

// NoteDischarge forgets a transaction whose commit or rollback is being written.
func (b *Boundary) NoteDischarge(txn string) { delete(b.open, txn) }

// NoteCoordinatorEnd forgets the open transactions of a coordinator link that has ended, and
// returns them.
func (b *Boundary) NoteCoordinatorEnd(link any) (abandoned []string) {
	if b == nil {
		return nil
	}
	for txn, declaredOn := range b.open {
		if declaredOn == link {
			delete(b.open, txn)
			abandoned = append(abandoned, txn)
		}
	}
	return abandoned
}

// CoordinatorOf returns the link on which an open transaction was declared, or nil.
func (b *Boundary) CoordinatorOf(txn string) any { return b.open[txn] }

// AcceptsIn returns the open transaction in which a state accepts a delivery, or "".
func (b *Boundary) AcceptsIn(state amqp.Raw) (txn string) {
	if d := b.decode(state); d.accepts && !b.LacksTransaction(state) {
		return d.txn
	}
	return ""
}

// LacksTransaction reports whether a state names a transaction that is not open at the broker.
func (b *Boundary) LacksTransaction(state amqp.Raw) bool {
	if !b.IsEnforced() || !b.decode(state).transacted {
		return false
	}
	_, open := b.open[b.last.txn]
	return !open
}

// TransferState returns the state of a message's transfer. The caller has refused the message if
// the broker lacks its transaction.
func (b *Boundary) TransferState(state amqp.Raw) amqp.Raw {
	if !b.IsEnforced() || state == nil {
		return state
	}
	return b.decode(state).transfer
}

var stateFailed = amqp.Raw(amqp.AppendModified(nil, true, false, nil))

// Disposition returns the state of a disposition that the router sends in a role, and reports
// whether to send the frame at all.
func (b *Boundary) Disposition(role amqp.Role, state amqp.Raw, settled bool) (_ amqp.Raw, send bool) {
	switch {
	case !b.IsEnforced():
		return state, true
	case role == amqp.RoleSender:
		return nil, settled && !b.product.outcomesOnly
	case b.LacksTransaction(state):
		return amqp.StateReleased, true
	case b.decode(state).outcome != nil:
		return b.last.outcome, true
	case !settled || (state == nil && !b.product.outcomesOnly):
		return nil, settled
	}
	return stateFailed, true
}

// Concludes reports whether the broker applies a receiver's state, and then settles the delivery
// itself. The delivery must get no further disposition, because Artemis would apply the outcome
// twice and close the connection.
func (b *Boundary) Concludes(state amqp.Raw) bool {
	if b == nil || !b.product.IsBroker {
		return false
	}
	d := b.decode(state)
	return b.LacksTransaction(state) || (!d.transacted && d.outcome != nil)
}

// Source returns the source to send to the broker in a routed link's attach. Its default outcome
// comes from a client, and so is sanitized like a delivery state. s may be nil.
func (p Product) Source(s *amqp.Source) *amqp.Source {
	if !p.IsBroker || s == nil || s.DefaultOutcome.IsNull() {
		return s
	}
	clean := *s
	clean.DefaultOutcome = p.encodeOutcome(s.DefaultOutcome)
	return &clean
}

// decode sets b.last to the parts of a state, and returns it.
func (b *Boundary) decode(state amqp.Raw) *decodedState {
	d := &b.last
	if bytes.Equal(state, d.original) {
		return d
	}
	*d = decodedState{original: append(d.original[:0], state...)}
	if code, _ := amqp.StateCode(state); code != amqp.CodeTransactionalState {
		d.outcome = b.product.encodeOutcome(state)
		return d
	}
	id, outcome := queuelink.ParseState(state)
	d.transacted, d.txn = true, id
	outcome = b.product.encodeOutcome(outcome)
	d.accepts = bytes.Equal(outcome, amqp.StateAccepted)
	d.outcome, d.transfer = queuelink.State(id, outcome), queuelink.State(id, nil)
	return d
}

// encodeOutcome decodes one of the four outcomes, and encodes the parts that the broker can read.
// It returns nil for any other state.
func (p Product) encodeOutcome(state amqp.Raw) amqp.Raw {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return amqp.StateAccepted
	case amqp.CodeReleased:
		return amqp.StateReleased
	case amqp.CodeRejected:
		e, err := amqp.DecodeRejected(state)
		if err != nil || e == nil || !isPlain(e.Condition) {
			return amqp.AppendRejected(nil, nil)
		}
		info := encodeFields(e.Info, func(string, any) bool { return true })
		return amqp.AppendRejected(nil, &amqp.Error{Condition: e.Condition, Description: strings.ToValidUTF8(e.Description, "?"), Info: info})
	case amqp.CodeModified:
		m, err := amqp.DecodeModified(state)
		if err != nil {
			return stateFailed
		}
		return amqp.AppendModified(nil, m.DeliveryFailed, m.UndeliverableHere, encodeFields(m.MessageAnnotations, p.takesAnnotation))
	}
	return nil
}

// takesAnnotation reports whether the broker may get an annotation in the outcome modified.
func (p Product) takesAnnotation(key string, value any) bool {
	if p.RoutesByCC && key == keyCC {
		return false
	}
	switch value.(type) {
	case nil, float32, float64:
		return !p.limitsAnnotations
	}
	return !p.limitsAnnotations || strings.HasPrefix(key, "x-")
}

// encodeFields re-encodes the map fields with only the entries that pass isPlain and wanted. The
// keys of the result are distinct symbols. It returns nil if no entry is left.
func encodeFields(fields amqp.Raw, wanted func(key string, value any) bool) amqp.Raw {
	decoded, _ := fields.Value()
	all, _ := decoded.(amqp.Map)
	var kept amqp.Map
	seen := map[amqp.Symbol]bool{}
	for _, e := range all {
		key, _ := e.Key.(amqp.Symbol)
		if text, ok := e.Key.(string); ok {
			key = amqp.Symbol(text)
		}
		if key != "" && !seen[key] && isPlain(key) && isPlain(e.Value) && wanted(string(key), e.Value) {
			kept, seen[key] = append(kept, amqp.MapEntry{Key: key, Value: e.Value}), true
		}
	}
	if kept == nil {
		return nil
	}
	return amqp.AppendValue(nil, kept)
}

// isPlain reports whether a value has only valid text, and no described value, which a broker would
// decode by its descriptor.
func isPlain(value any) bool {
	isOdd := func(item any) bool { return !isPlain(item) }
	switch v := value.(type) {
	case amqp.Described:
		return false
	case string:
		return utf8.ValidString(v)
	case amqp.Symbol:
		return !strings.ContainsFunc(string(v), func(r rune) bool { return r >= utf8.RuneSelf })
	case amqp.Char:
		return utf8.ValidRune(rune(v))
	case amqp.List:
		return !slices.ContainsFunc(v, isOdd)
	case amqp.Array:
		const firstSizedCode = 0x50 // the items of a lower constructor take no bytes, and decoders distrust their count
		return v.Descriptor == nil && v.Code >= firstSizedCode && !slices.ContainsFunc(v.Items, isOdd)
	case amqp.Map:
		return !slices.ContainsFunc(v, func(e amqp.MapEntry) bool { return isOdd(e.Key) || isOdd(e.Value) })
	}
	return true
}
