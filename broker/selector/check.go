package selector

// resultKind returns the kind of value that an expression has whatever the message, or unknown if that depends on the
// message. Every number is reported as isExact.
func (n *node) resultKind() kind {
	switch n.op {
	case "":
		if n.value.isNum() {
			return isExact
		}
		return n.value.kind
	case "name":
		return unknown
	case "negate", "+", "-", "*", "/":
		return isExact
	}
	return isBool
}

var kindNames = map[kind]string{isBool: "a condition", isExact: "a number", isText: "a string"}

// typed parses an operand, and fails unless it can be of the wanted kind.
func (p *parser) typed(want kind, operand func() *node) *node {
	at := p.tok.at
	return p.require(want, at, operand())
}

// require fails unless the expression that starts at the offset can be of the wanted kind.
func (p *parser) require(want kind, at int, n *node) *node {
	if got := n.resultKind(); got != unknown && got != want {
		p.fail(at, "%s where %s should be", kindNames[got], kindNames[want])
	}
	return n
}

// ordering returns a comparison by <, <=, > or >=, and fails if an operand is a condition.
func (p *parser) ordering(op string, at int, l, r *node) *node {
	if l.resultKind() == isBool || r.resultKind() == isBool {
		p.fail(at, "TRUE and FALSE have no order: compare them with = or <>")
	}
	return &node{op: op, args: []*node{l, r}}
}
