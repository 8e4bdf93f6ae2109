package selector

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"qdrouter/amqp"
)

// A value is the result of an expression. kind says which field holds it.
type value struct {
	kind    kind
	truth   bool
	isID    bool // the text is a message or correlation id, which matches with or without Qpid JMS's prefix
	integer int64
	real    float64
	text    []byte
}

type kind uint8

const (
	kindUnknown kind = iota
	kindBool
	kindInt
	kindFloat
	kindText
)

func boolean(b bool) value  { return value{kind: kindBool, truth: b} }
func number(n int64) value  { return value{kind: kindInt, integer: n} }
func text(s string) value   { return value{kind: kindText, text: []byte(s)} }
func (v value) isNum() bool { return v.kind == kindInt || v.kind == kindFloat }

// float returns a numeric value as a float64.
func (v value) float() float64 {
	if v.kind == kindInt {
		return float64(v.integer)
	}
	return v.real
}

// decode converts an AMQP value to a selector value. A type that selectors do not support is
// unknown.
func decode(r amqp.Raw) value {
	if t, ok := r.Text(); ok {
		return value{kind: kindText, text: t}
	}
	if n, ok := r.Int(); ok {
		return number(n)
	}
	switch v := scalar(r).(type) {
	case bool:
		return boolean(v)
	case float32:
		return value{kind: kindFloat, real: float64(v)}
	case float64:
		return value{kind: kindFloat, real: v}
	case uint64:
		return value{kind: kindFloat, real: float64(v)}
	case amqp.Timestamp:
		return number(int64(v))
	case amqp.UUID:
		return text(fmt.Sprintf("%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:]))
	case []byte:
		return value{kind: kindText, text: v}
	}
	return value{}
}

// scalar decodes a value, or returns nil for a list, map, array or described value. Selectors
// cannot use those, and decoding one can take many times its size. The first byte tells the
// category (AMQP 1.0 part 1 §1.2).
func scalar(r amqp.Raw) any {
	if len(r) == 0 || r[0] == 0 || r[0] >= 0xc0 {
		return nil
	}
	v, _ := r.Value()
	return v
}

// apply converts a field's value to the form that Jakarta Messaging defines for it. Message ids and
// correlation ids are left to decodeField.
func (a conversion) apply(v value) value {
	switch {
	case a == asDeliveryMode && v.truth:
		return text("PERSISTENT")
	case a == asDeliveryMode:
		return text("NON_PERSISTENT")
	case a == asRedelivered:
		return boolean(v.integer > 0)
	case a == asTimeOrZero:
		return number(max(0, v.integer))
	case a == asSigned:
		return number(int64(int32(v.integer)))
	case a == asCountPlusOne:
		return number(v.integer + 1)
	}
	return v
}

// decodeField decodes and converts a field. Ids that are not strings, and message ids without the
// prefix that Jakarta Messaging requires, are written as Qpid JMS shows them.
func (a conversion) decodeField(r amqp.Raw) value {
	v := decode(r)
	if a != asMessageID && a != asCorrelationID {
		return a.apply(v)
	}
	switch raw := scalar(r).(type) {
	case string:
		if a == asMessageID && !bytes.HasPrefix(v.text, []byte("ID:")) {
			return text(noPrefix + raw)
		}
		for _, prefix := range idPrefixes {
			if strings.HasPrefix(raw, prefix) {
				v = text(stringPrefix + raw)
			}
		}
		v.isID = true
	case uint64:
		return text(fmt.Sprint("ID:AMQP_ULONG:", raw))
	case amqp.UUID:
		return text("ID:AMQP_UUID:" + string(v.text))
	case []byte:
		return text(fmt.Sprintf("ID:AMQP_BINARY:%X", raw))
	}
	return v
}

// The prefixes with which Qpid JMS shows the AMQP type of an id.
const (
	stringPrefix = "ID:AMQP_STRING:"
	noPrefix     = "ID:AMQP_NO_PREFIX:"
)

var idPrefixes = [...]string{stringPrefix, noPrefix, "ID:AMQP_ULONG:", "ID:AMQP_UUID:", "ID:AMQP_BINARY:"}

// wireID returns the string that Qpid JMS sends for an id.
func wireID(id []byte) []byte {
	if rest, ok := bytes.CutPrefix(id, []byte(stringPrefix)); ok {
		return rest
	}
	return bytes.TrimPrefix(id, []byte(noPrefix))
}

// spelledAs reports whether v is a string id and other is the same id, as it is on the wire or as a
// JMS application sets it.
func (v value) spelledAs(other value) bool {
	if !v.isID {
		return false
	}
	wire := wireID(v.text)
	return bytes.Equal(wire, other.text) || bytes.Equal(wire, wireID(other.text))
}

// eval evaluates a node with the current values of the identifiers. It spends steps of the budget,
// and returns unknown once that is exhausted.
func (s *Selector) eval(n *node) value {
	if !s.spend(1) {
		return value{}
	}
	switch n.op {
	case "":
		return n.value
	case "name":
		return s.values[n.name]
	case "AND", "OR":
		// A false operand decides AND, and a true one decides OR. Otherwise, an unknown operand
		// makes the result unknown.
		l := s.eval(n.args[0])
		if l.kind == kindBool && l.truth == (n.op == "OR") {
			return l
		}
		r := s.eval(n.args[1])
		switch {
		case r.kind == kindBool && r.truth == (n.op == "OR"):
			return r
		case l.kind != kindBool || r.kind != kindBool:
			return value{}
		}
		return r
	case "NOT":
		v := s.eval(n.args[0])
		if v.kind != kindBool {
			return value{}
		}
		return boolean(!v.truth)
	case "IS NULL":
		return boolean(s.eval(n.args[0]).kind == kindUnknown)
	case "LIKE", "NOT LIKE":
		v := s.eval(n.args[0])
		if v.kind == kindUnknown {
			return v
		}
		return boolean(v.kind == kindText && s.like(v.text, n.pattern) == (n.op == "LIKE"))
	case "IN", "NOT IN":
		v := s.eval(n.args[0])
		if v.kind == kindUnknown {
			return v
		}
		alike := false // the list has a literal of the value's type
		for _, a := range n.args[1:] {
			if s.compare("=", v, a.value).truth {
				return boolean(n.op == "IN")
			}
			alike = alike || v.kind == a.value.kind || (v.isNum() && a.value.isNum())
		}
		return boolean(n.op == "NOT IN" && alike)
	case "negate":
		return arithmetic("-", number(0), s.eval(n.args[0]))
	case "+", "-", "*", "/":
		return arithmetic(n.op, s.eval(n.args[0]), s.eval(n.args[1]))
	}
	return s.compare(n.op, s.eval(n.args[0]), s.eval(n.args[1]))
}

// compare evaluates a comparison, and spends steps of the budget. The result is unknown if an
// operand is unknown, and false if the operands' types cannot be compared. Integers and floats can
// be compared with each other.
func (s *Selector) compare(op string, a, b value) value {
	s.spend(1 + min(len(a.text), len(b.text))/bytesPerStep)
	var c int
	switch {
	case a.kind == kindUnknown || b.kind == kindUnknown:
		return value{}
	case a.kind == kindText && b.kind == kindText:
		if !a.spelledAs(b) && !b.spelledAs(a) {
			c = bytes.Compare(a.text, b.text)
		}
	case a.kind == kindBool && b.kind == kindBool && (op == "=" || op == "<>"):
		if a.truth != b.truth {
			c = 1
		}
	case a.kind == kindInt && b.kind == kindInt:
		c = cmp.Compare(a.integer, b.integer)
	case a.isNum() && b.isNum():
		x, y := a.float(), b.float()
		if x != x || y != y {
			return boolean(op == "<>") // NaN
		}
		c = cmp.Compare(x, y)
	default:
		return boolean(false)
	}
	switch op {
	case "=":
		return boolean(c == 0)
	case "<>":
		return boolean(c != 0)
	case "<":
		return boolean(c < 0)
	case "<=":
		return boolean(c <= 0)
	case ">":
		return boolean(c > 0)
	}
	return boolean(c >= 0)
}

// arithmetic evaluates a binary operator, in integers if both operands are integers. The result is
// unknown if an operand is not a number, and for an integer division by 0.
func arithmetic(op string, a, b value) value {
	if !a.isNum() || !b.isNum() {
		return value{}
	}
	if a.kind == kindInt && b.kind == kindInt {
		switch op {
		case "+":
			return number(a.integer + b.integer)
		case "-":
			return number(a.integer - b.integer)
		case "*":
			return number(a.integer * b.integer)
		}
		if b.integer == 0 {
			return value{}
		}
		return number(a.integer / b.integer)
	}
	x, y := a.float(), b.float()
	switch op {
	case "+":
		x += y
	case "-":
		x -= y
	case "*":
		x *= y
	default:
		x /= y
	}
	return value{kind: kindFloat, real: x}
}
