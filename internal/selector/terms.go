package selector

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/base/termindex"
)

// An equality is a comparison of an identifier with a literal.
type equality struct {
	identifier *identifier
	term       termindex.Term
}

// clauses returns the equalities that the condition n requires, grouped into clauses. The condition
// can be true only if at least one equality of each clause is true.
func (s *Selector) clauses(n *node) [][]equality {
	switch n.op {
	case "name":
		return s.equalities(n, &node{value: boolean(true)})
	case "=":
		return append(s.equalities(n.args[0], n.args[1]), s.equalities(n.args[1], n.args[0])...)
	case "IN":
		return s.equalities(n.args[0], n.args[1:]...)
	case "AND":
		return append(s.clauses(n.args[0]), s.clauses(n.args[1])...)
	case "OR":
		return eitherOf(s.clauses(n.args[0]), s.clauses(n.args[1]))
	}
	return nil
}

// maxAlternatives bounds how many clauses (lists of equalities of which one must hold) are derived
// from an OR for indexing, because each may repeat the equalities of one operand.
const maxAlternatives = 4

// eitherOf returns the clauses (lists of equalities of which one must hold) that an OR requires,
// given those of its two operands. The result holds whenever all of left or all of right holds. It
// pairs the operands' last clauses by position, because the alternatives of a selector usually have
// the same form. It may modify left and right.
func eitherOf(left, right [][]equality) [][]equality {
	if len(left) == 0 || len(right) == 0 {
		return nil
	}
	result := make([][]equality, min(max(len(left), len(right)), maxAlternatives))
	for i := range result {
		back := len(result) - i
		longer, shorter := fromEnd(left, back), fromEnd(right, back)
		if len(longer) < len(shorter) { // otherwise each level of a nested OR would copy the longer clause
			longer, shorter = shorter, longer
		}
		result[i] = append(longer, shorter...)
	}
	return result
}

// fromEnd returns the nth clause from the end. With fewer clauses it returns the first, without its
// spare capacity.
func fromEnd(clauses [][]equality, n int) []equality {
	if n > len(clauses) {
		return slices.Clip(clauses[0])
	}
	return clauses[len(clauses)-n]
}

// equalities returns the clause for "name equals one of the literals". It returns none if the
// operands are of another kind, or if the identifier's value changes while the message is queued.
func (s *Selector) equalities(name *node, literals ...*node) [][]equality {
	if name.op != "name" || s.identifiers[name.name].section == delivery {
		return nil
	}
	n, clause := &s.identifiers[name.name], make([]equality, len(literals))
	attribute := termindex.NewAttribute(n.text)
	for i, l := range literals {
		if l.op != "" {
			return nil
		}
		clause[i] = equality{n, termOf(attribute, l.value)}
	}
	return [][]equality{clause}
}

// termOf returns the index key (a hash) of an identifier's value. Values that compare as equal have
// the same term.
func termOf(a termindex.Attribute, v value) termindex.Term {
	var b [8]byte
	switch v.kind {
	case kindText:
		text := v.text
		for wire := wireID(text); len(wire) < len(text); wire = wireID(text) { // an id has several spellings
			text = wire
		}
		return a.Term(text[:min(len(text), maxLength)])
	case kindInt, kindFloat:
		if f := v.float(); f != 0 { // -0 equals 0
			binary.BigEndian.PutUint64(b[:], math.Float64bits(f))
		}
	case kindBool:
		if v.truth {
			b[0] = 1
		}
	}
	return a.Term(b[:])
}

// A vocabulary counts the uses of identifiers by name, so that only the fields and properties in
// use are extracted from a message.
type vocabulary struct {
	properties map[string]int // the number of uses of each application property
	peak       int            // the largest size of properties since the map was last rebuilt
	fields     []fieldUses
}

type fieldUses struct {
	identifier
	uses int
}

// count adds n to the uses of an identifier, and forgets one that has none.
func (w *vocabulary) count(id *identifier, n int) {
	if id.section == application {
		if w.properties == nil {
			w.properties = map[string]int{}
		}
		if w.properties[id.text] += n; w.properties[id.text] == 0 {
			delete(w.properties, id.text)
		}
		if w.peak = max(w.peak, len(w.properties)); len(w.properties) <= w.peak/2 { // maps do not shrink
			w.properties, w.peak = maps.Collect(maps.All(w.properties)), len(w.properties)
		}
		return
	}
	i := slices.IndexFunc(w.fields, func(f fieldUses) bool { return f.text == id.text })
	if i < 0 {
		i, w.fields = len(w.fields), append(w.fields, fieldUses{identifier: *id})
	}
	if w.fields[i].uses += n; w.fields[i].uses == 0 {
		w.fields = slices.Delete(w.fields, i, i+1)
	}
}

// read reads a queued message into m, and appends an index key (a hash of name and value) for each
// field or property in use that the message has.
func (w *vocabulary) read(terms []termindex.Term, m *Message, payload []byte, deliveryCount uint32, expires int64, maxSteps int) []termindex.Term {
	*m = Message{deliveryCount: deliveryCount, expires: amqp.Some(expires)}
	depth := amqp.DepthProperties
	if len(w.properties) > 0 {
		depth = amqp.DepthApplicationProperties
	}
	m.read(payload, depth, w.properties, maxSteps)
	add := func(a termindex.Attribute, v value) {
		if m.steps += len(v.text) / bytesPerStep; m.steps <= maxSteps && v.kind != kindUnknown {
			terms = append(terms, termOf(a, v))
		}
	}
	for i := 0; i < len(w.fields) && m.steps <= maxSteps; i++ {
		v, _ := m.valueOf(&w.fields[i].identifier)
		add(termindex.NewAttribute(w.fields[i].text), v)
	}
	for _, p := range m.few[:m.count] {
		add(termindex.NewAttribute(p.name), decode(p.value))
	}
	for name, raw := range m.more {
		add(termindex.NewAttribute(name), decode(raw))
	}
	return terms
}
