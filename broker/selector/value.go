package selector

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"qdrouter/amqp"
)

// A value is unknown, or of one kind.
type value struct {
	kind   kind
	is     bool
	id     bool // the text is a string id, which has several spellings
	exact  int64
	approx float64
	text   []byte
}

type kind uint8

const (
	unknown kind = iota
	isBool
	isExact
	isApprox
	isText
)

func boolean(b bool) value  { return value{kind: isBool, is: b} }
func number(n int64) value  { return value{kind: isExact, exact: n} }
func text(s string) value   { return value{kind: isText, text: []byte(s)} }
func (v value) isNum() bool { return v.kind == isExact || v.kind == isApprox }

func (v value) float() float64 {
	if v.kind == isExact {
		return float64(v.exact)
	}
	return v.approx
}

// decode sees a value as selectors do; what they have no kind for is unknown.
func decode(r amqp.Raw) value {
	if t, ok := r.Text(); ok {
		return value{kind: isText, text: t}
	}
	if n, ok := r.Int(); ok {
		return number(n)
	}
	switch v := scalar(r).(type) {
	case bool:
		return boolean(v)
	case float32:
		return value{kind: isApprox, approx: float64(v)}
	case float64:
		return value{kind: isApprox, approx: v}
	case uint64:
		return value{kind: isApprox, approx: float64(v)}
	case amqp.Timestamp:
		return number(int64(v))
	case amqp.UUID:
		return text(fmt.Sprintf("%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:]))
	case []byte:
		return value{kind: isText, text: v}
	}
	return value{}
}

// scalar decodes a value, or returns nil for a list, map, array or described value. Selectors cannot use those, and
// decoding one can take many times its size. The first byte tells the category (AMQP 1.0 part 1 §1.2).
func scalar(r amqp.Raw) any {
	if len(r) == 0 || r[0] == 0 || r[0] >= 0xc0 {
		return nil
	}
	v, _ := r.Value()
	return v
}

// see is a value that is no id, as a name has it.
func (a as) see(v value) value {
	switch {
	case a == mode && v.is:
		return text("PERSISTENT")
	case a == mode:
		return text("NON_PERSISTENT")
	case a == again:
		return boolean(v.exact > 0)
	case a == millis:
		return number(max(0, v.exact))
	case a == next:
		return number(v.exact + 1)
	}
	return v
}

// id is a field as a name has it. Ids that are no strings, and those of messages without the prefix that Jakarta
// Messaging asks for, are written as Qpid JMS shows them.
func (a as) id(r amqp.Raw) value {
	v := decode(r)
	if a != messageID && a != relationID {
		return a.see(v)
	}
	switch raw := scalar(r).(type) {
	case string:
		if a == messageID && !bytes.HasPrefix(v.text, []byte("ID:")) {
			return text(noPrefix + raw)
		}
		for _, prefix := range idPrefixes {
			if strings.HasPrefix(raw, prefix) {
				v = text(stringPrefix + raw)
			}
		}
		v.id = true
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

// spelledAs reports whether v is a string id that other names, as it is on the wire or as a JMS application sets it.
func (v value) spelledAs(other value) bool {
	if !v.id {
		return false
	}
	wire := wireID(v.text)
	return bytes.Equal(wire, other.text) || bytes.Equal(wire, wireID(other.text))
}

// eval works out a node for the message whose values the names have.
func (s *Selector) eval(n *node) value {
	if !s.spend(1) {
		return value{}
	}
	switch n.op {
	case "":
		return n.value
	case "name":
		return s.names[n.name].value
	case "AND", "OR":
		// The first operand that is false, or for OR true, decides; else one that is unknown does.
		l := s.eval(n.args[0])
		if l.kind == isBool && l.is == (n.op == "OR") {
			return l
		}
		r := s.eval(n.args[1])
		switch {
		case r.kind == isBool && r.is == (n.op == "OR"):
			return r
		case l.kind != isBool || r.kind != isBool:
			return value{}
		}
		return r
	case "NOT":
		v := s.eval(n.args[0])
		if v.kind != isBool {
			return value{}
		}
		return boolean(!v.is)
	case "IS NULL":
		return boolean(s.eval(n.args[0]).kind == unknown)
	case "LIKE":
		v := s.eval(n.args[0])
		if v.kind == unknown {
			return v
		}
		return boolean(v.kind == isText && s.like(v.text, n.pattern))
	case "IN":
		v := s.eval(n.args[0])
		if v.kind == unknown {
			return v
		}
		for _, a := range n.args[1:] {
			if s.compare("=", v, a.value).is {
				return boolean(true)
			}
		}
		return boolean(false)
	case "negate":
		return arithmetic("-", number(0), s.eval(n.args[0]))
	case "+", "-", "*", "/":
		return arithmetic(n.op, s.eval(n.args[0]), s.eval(n.args[1]))
	}
	return s.compare(n.op, s.eval(n.args[0]), s.eval(n.args[1]))
}

// compare is unknown with what is unknown, and false for what is not alike.
func (s *Selector) compare(op string, a, b value) value {
	s.spend(1 + min(len(a.text), len(b.text))/bytesPerStep)
	var c int
	switch {
	case a.kind == unknown || b.kind == unknown:
		return value{}
	case a.kind == isText && b.kind == isText:
		if !a.spelledAs(b) && !b.spelledAs(a) {
			c = bytes.Compare(a.text, b.text)
		}
	case a.kind == isBool && b.kind == isBool && (op == "=" || op == "<>"):
		if a.is != b.is {
			c = 1
		}
	case a.kind == isExact && b.kind == isExact:
		c = cmp.Compare(a.exact, b.exact)
	case a.isNum() && b.isNum():
		x, y := a.float(), b.float()
		if x != x || y != y {
			return boolean(op == "<>") // not a number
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

// arithmetic is exact for exact numbers, and unknown for what is no number or divided by 0.
func arithmetic(op string, a, b value) value {
	if !a.isNum() || !b.isNum() {
		return value{}
	}
	if a.kind == isExact && b.kind == isExact {
		switch op {
		case "+":
			return number(a.exact + b.exact)
		case "-":
			return number(a.exact - b.exact)
		case "*":
			return number(a.exact * b.exact)
		}
		if b.exact == 0 {
			return value{}
		}
		return number(a.exact / b.exact)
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
	return value{kind: isApprox, approx: x}
}
