package selector

// resultKind returns the kind of value that an expression has for every message, or kindUnknown if
// that depends on the message. Every number is reported as kindInt.
func (n *node) resultKind() kind {
	switch n.op {
	case "":
		if n.value.isNum() {
			return kindInt
		}
		return n.value.kind
	case "name":
		return kindUnknown
	case "negate", "+", "-", "*", "/":
		return kindInt
	}
	return kindBool
}

var kindNames = map[kind]string{kindBool: "a condition", kindInt: "a number", kindText: "a string"}

// parseTyped returns the expression that operand parses. It aborts parsing unless the expression
// can be of the wanted kind.
func (p *parser) parseTyped(want kind, operand func() *node) *node {
	at := p.tok.at
	return p.requireKind(want, at, operand())
}

// requireKind returns n if it can be of the wanted kind. Otherwise it aborts parsing with an error
// at the byte offset at.
func (p *parser) requireKind(want kind, at int, n *node) *node {
	if got := n.resultKind(); got != kindUnknown && got != want {
		p.fail(at, "%s where %s should be", kindNames[got], kindNames[want])
	}
	return n
}

// newOrdering returns a comparison by <, <=, > or >=. If an operand is a condition, it aborts
// parsing with an error at the byte offset at.
func (p *parser) newOrdering(op string, at int, l, r *node) *node {
	if l.resultKind() == kindBool || r.resultKind() == kindBool {
		p.fail(at, "TRUE and FALSE have no order: compare them with = or <>")
	}
	return &node{op: op, args: []*node{l, r}}
}
