package selector

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"qdrouter/amqp"
)

const (
	maxLength = 16 << 10 // the longest selector, in bytes
	maxDepth  = 100      // nesting of parentheses and unary operators
	tokenSize = 256      // bytes of memory that a parsed token takes, roughly
)

// A node is an operator with its operands in the syntax tree. With op "" it is a literal, and with
// "name" an identifier.
type node struct {
	op      string
	args    []*node
	name    int
	value   value
	pattern []patternToken
}

// A syntaxError says what is wrong with a selector, and where.
type syntaxError struct {
	Position int // number of characters before the error
	Problem  string
}

func (e *syntaxError) Error() string {
	return fmt.Sprintf("selector, character %d: %s", e.Position+1, e.Problem)
}

// A token is a lexical element as written in the selector, except that keywords are in upper case.
type token struct {
	text string
	kind byte // n: name, q: quoted name, k: keyword, s: string, 0: number, o: operator, e: end
	at   int  // byte offset
}

func (t token) String() string {
	if t.kind == 'e' {
		return "the end"
	}
	return strconv.Quote(t.text)
}

type parser struct {
	text  string
	tok   token // the current token
	end   int   // the offset after the current token
	depth int
	s     *Selector
	names map[string]int // each identifier's index in s.identifiers
}

// Parse parses a selector. The error is a *syntaxError.
func Parse(text string) (s *Selector, err error) {
	p := &parser{text: text, s: &Selector{size: len(text), properties: map[string]int{}}, names: map[string]int{}}
	if len(text) > maxLength {
		return nil, &syntaxError{0, fmt.Sprintf("it is %d bytes long, and the limit is %d", len(text), maxLength)}
	}
	defer func() {
		if e := recover(); e != nil {
			wrong, ok := e.(*syntaxError)
			if !ok {
				panic(e)
			}
			s, err = nil, wrong
		}
	}()
	p.nextToken()
	start := p.tok.at
	p.s.root = p.parseOr()
	if p.tok.kind != 'e' {
		p.fail(p.tok.at, "%v where AND, OR or the end should be", p.tok)
	}
	p.requireKind(kindBool, start, p.s.root)
	return p.s, nil
}

// fail aborts parsing with a panic that Parse recovers.
func (p *parser) fail(at int, format string, args ...any) {
	panic(&syntaxError{utf8.RuneCountInString(p.text[:at]), fmt.Sprintf(format, args...)})
}

var keywords = map[string]bool{"AND": true, "OR": true, "NOT": true, "BETWEEN": true, "LIKE": true, "ESCAPE": true, "IN": true, "IS": true, "NULL": true, "TRUE": true, "FALSE": true}

// nextToken scans the next token into p.tok.
func (p *parser) nextToken() {
	rest := strings.TrimLeft(p.text[p.end:], " \t\r\n\f")
	at := len(p.text) - len(rest)
	n, kind := 0, byte('o')
	first, _ := utf8.DecodeRuneInString(rest)
	switch {
	case rest == "":
		kind = 'e'
	case first == '\'':
		kind, n = 's', p.quotedLength(rest, at, "string")
	case first == '"':
		kind, n = 'q', p.quotedLength(rest, at, "quoted name")
	case (first >= '0' && first <= '9') || (first == '.' && len(rest) > 1 && rest[1] >= '0' && rest[1] <= '9'):
		kind, n = '0', numberLength(rest)
	case startsName(first):
		kind, n = 'n', len(rest)
		if i := strings.IndexFunc(rest, func(r rune) bool { return !continuesName(r) }); i >= 0 {
			n = i
		}
	case len(rest) > 1 && (rest[:2] == "<>" || rest[:2] == "<=" || rest[:2] == ">="):
		n = 2
	case strings.ContainsRune("=<>+-*/(),", first):
		n = 1
	default:
		p.fail(at, "unexpected character %q", first)
	}
	p.tok, p.end = token{rest[:n], kind, at}, at+n
	p.s.size += tokenSize
	if upper := strings.ToUpper(p.tok.text); kind == 'n' && keywords[upper] {
		p.tok.text, p.tok.kind = upper, 'k'
	}
}

// startsName and continuesName define names as Java identifiers, which may also contain dots.
func startsName(r rune) bool { return unicode.In(r, unicode.L, unicode.Nl, unicode.Sc, unicode.Pc) }

func continuesName(r rune) bool {
	return r == '.' || startsName(r) || unicode.In(r, unicode.Nd, unicode.Mn, unicode.Mc, unicode.Cf)
}

// quotedLength returns the length of the quoted text at the start of s, in which a doubled quote
// stands for one. The length includes both quotes. It fails without a closing quote; at and what
// are for that error.
func (p *parser) quotedLength(s string, at int, what string) int {
	for n := 1; ; n++ {
		i := strings.IndexByte(s[n:], s[0])
		if i < 0 {
			p.fail(at, "the %s has no closing quote", what)
		}
		if n += i + 1; n == len(s) || s[n] != s[0] {
			return n
		}
	}
}

func unquote(s string) string { return strings.ReplaceAll(s[1:len(s)-1], s[:1]+s[:1], s[:1]) }

// numberLength returns the length of the number at the start of s, with its exponent and suffix.
func numberLength(s string) int {
	hex := strings.HasPrefix(s, "0x") || strings.HasPrefix(s, "0X")
	n := 0
	for n < len(s) {
		c := s[n]
		sign := (c == '+' || c == '-') && !hex && n > 0 && (s[n-1] == 'e' || s[n-1] == 'E')
		if !sign && c != '.' && c != '_' && (c < '0' || c > '9') && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') {
			break
		}
		n++
	}
	return n
}

// accept consumes the current token if it is the given keyword or operator.
func (p *parser) accept(text string) bool {
	if p.tok.text != text || (p.tok.kind != 'k' && p.tok.kind != 'o') {
		return false
	}
	p.nextToken()
	return true
}

func (p *parser) expect(text string) {
	if !p.accept(text) {
		p.fail(p.tok.at, "%v where %s should be", p.tok, text)
	}
}

func (p *parser) parseOr() *node {
	at := p.tok.at
	l := p.parseAnd()
	for p.accept("OR") {
		l = &node{op: "OR", args: []*node{p.requireKind(kindBool, at, l), p.parseTyped(kindBool, p.parseAnd)}}
	}
	return l
}

func (p *parser) parseAnd() *node {
	at := p.tok.at
	l := p.parseNot()
	for p.accept("AND") {
		l = &node{op: "AND", args: []*node{p.requireKind(kindBool, at, l), p.parseTyped(kindBool, p.parseNot)}}
	}
	return l
}

func (p *parser) parseNot() *node {
	if p.accept("NOT") {
		p.enterNested()
		n := &node{op: "NOT", args: []*node{p.parseTyped(kindBool, p.parseNot)}}
		p.depth--
		return n
	}
	return p.parseComparison()
}

// enterNested increments p.depth, and fails if it exceeds maxDepth. The caller decrements it.
func (p *parser) enterNested() {
	p.depth++
	if p.depth > maxDepth {
		p.fail(p.tok.at, "more than %d nested expressions", maxDepth)
	}
}

func (p *parser) parseComparison() *node {
	l := p.parseSum()
	at := p.tok.at
	for _, op := range []string{"=", "<>"} {
		if p.accept(op) {
			return &node{op: op, args: []*node{l, p.parseSum()}}
		}
	}
	for _, op := range []string{"<=", ">=", "<", ">"} {
		if p.accept(op) {
			return p.newOrdering(op, at, l, p.parseSum())
		}
	}
	if p.accept("IS") {
		not := p.accept("NOT")
		p.expect("NULL")
		return negateIf(not, &node{op: "IS NULL", args: []*node{l}})
	}
	// These are operators of their own, not negations: with a value of another type, both forms are
	// false (JMS 2.0 §3.8.1.1).
	not, prefix := p.accept("NOT"), ""
	if not {
		prefix = "NOT "
	}
	switch {
	case p.accept("BETWEEN"):
		low := p.parseSum()
		p.expect("AND")
		high := p.parseSum()
		if not {
			return &node{op: "OR", args: []*node{p.newOrdering("<", at, l, low), p.newOrdering(">", at, l, high)}}
		}
		return &node{op: "AND", args: []*node{p.newOrdering(">=", at, l, low), p.newOrdering("<=", at, l, high)}}
	case p.accept("IN"):
		return p.parseIn(prefix+"IN", l)
	case p.accept("LIKE"):
		return &node{op: prefix + "LIKE", args: []*node{l}, pattern: p.parsePattern()}
	case not:
		p.fail(p.tok.at, "%v where BETWEEN, IN or LIKE should be", p.tok)
	}
	return l
}

func negateIf(not bool, n *node) *node {
	if not {
		return &node{op: "NOT", args: []*node{n}}
	}
	return n
}

func (p *parser) parseIn(op string, l *node) *node {
	n := &node{op: op, args: []*node{l}}
	p.expect("(")
	for {
		at := p.tok.at
		v := p.parseUnary()
		if v.op != "" {
			p.fail(at, "IN needs literal values, not expressions")
		}
		n.args = append(n.args, v)
		if !p.accept(",") {
			p.expect(")")
			return n
		}
	}
}

func (p *parser) parseString() string {
	if p.tok.kind != 's' {
		p.fail(p.tok.at, "%v where a string should be", p.tok)
	}
	s := unquote(p.tok.text)
	p.nextToken()
	return s
}

func (p *parser) parsePattern() (pattern []patternToken) {
	text, escape := p.parseString(), rune(-1)
	if p.accept("ESCAPE") {
		at := p.tok.at
		s := p.parseString()
		if utf8.RuneCountInString(s) != 1 {
			p.fail(at, "ESCAPE needs one character")
		}
		escape, _ = utf8.DecodeRuneInString(s)
	}
	escaped := false
	for _, r := range text {
		if r == escape && !escaped {
			escaped = true
			continue
		}
		pattern = appendPattern(pattern, r, escaped)
		escaped = false
	}
	if escaped {
		p.fail(p.tok.at, "the pattern ends with its escape character")
	}
	p.s.size += len(pattern) * tokenSize / 4
	return pattern
}

func (p *parser) parseSum() *node {
	at := p.tok.at
	l := p.parseProduct()
	for p.tok.kind == 'o' && (p.tok.text == "+" || p.tok.text == "-") {
		op := p.tok.text
		p.nextToken()
		l = &node{op: op, args: []*node{p.requireKind(kindInt, at, l), p.parseTyped(kindInt, p.parseProduct)}}
	}
	return l
}

func (p *parser) parseProduct() *node {
	at := p.tok.at
	l := p.parseUnary()
	for p.tok.kind == 'o' && (p.tok.text == "*" || p.tok.text == "/") {
		op := p.tok.text
		p.nextToken()
		l = &node{op: op, args: []*node{p.requireKind(kindInt, at, l), p.parseTyped(kindInt, p.parseUnary)}}
	}
	return l
}

func (p *parser) parseUnary() *node {
	p.enterNested()
	defer func() { p.depth-- }()
	if p.accept("+") {
		return p.parseUnary()
	}
	if p.accept("-") {
		if p.tok.kind == '0' { // the lowest integer has no positive counterpart
			return p.parseNumber("-")
		}
		return &node{op: "negate", args: []*node{p.parseTyped(kindInt, p.parseUnary)}}
	}
	return p.parsePrimary()
}

func (p *parser) parsePrimary() *node {
	switch {
	case p.tok.kind == '0':
		return p.parseNumber("")
	case p.tok.kind == 's':
		return &node{value: text(p.parseString())}
	case p.tok.kind == 'n' || p.tok.kind == 'q':
		n := &node{op: "name", name: p.resolveIdentifier()}
		p.nextToken()
		return n
	case p.accept("TRUE"):
		return &node{value: boolean(true)}
	case p.accept("FALSE"):
		return &node{value: boolean(false)}
	case p.accept("("):
		n := p.parseOr()
		p.expect(")")
		return n
	}
	p.fail(p.tok.at, "%v where a value should be", p.tok)
	return nil
}

// parseNumber parses a numeric literal in Java's syntax, except that underscores are refused. sign
// is "-" or "".
func (p *parser) parseNumber(sign string) *node {
	s := p.tok.text
	at := p.tok.at
	p.nextToken()
	if !strings.Contains(s, "_") {
		if n, err := strconv.ParseInt(sign+strings.TrimRight(s, "lL"), 0, 64); err == nil {
			return &node{value: number(n)}
		}
		if hex := strings.ContainsAny(s, "xX"); !hex && strings.ContainsAny(s, ".eEfFdD") {
			digits := sign + strings.TrimRight(s, "fFdD")
			if f, err := strconv.ParseFloat(digits, 32); err == nil && strings.ContainsAny(s, "fF") {
				return &node{value: value{kind: kindFloat, real: f}}
			}
			if f, err := strconv.ParseFloat(digits, 64); err == nil { // also a float that is too large, which a stored selector may have
				return &node{value: value{kind: kindFloat, real: f}}
			}
		}
	}
	p.fail(at, "%q is not a valid number, or is too large", s)
	return nil
}

// resolveIdentifier returns the index of the current token's name in the selector's identifiers,
// and adds the name if it is new. A name that is not a message field is an application property.
// Parsing fails if such a name is unquoted and has a reserved prefix: "amqp.", or "JMS" other than
// "JMS_" and "JMSX".
func (p *parser) resolveIdentifier() int {
	text, quoted := p.tok.text, p.tok.kind == 'q'
	if quoted {
		text = unquote(text)
	}
	if i, ok := p.names[text]; ok {
		return i
	}
	index := len(p.s.identifiers)
	p.names[text] = index
	n, known := fields[text]
	if !known && !quoted && (strings.HasPrefix(text, "amqp.") || (strings.HasPrefix(text, "JMS") && !strings.HasPrefix(text, "JMS_") && !strings.HasPrefix(text, "JMSX"))) {
		p.fail(p.tok.at, "%s is not a message field", text)
	}
	n.text = strings.Clone(text) // an index may keep it longer than the selector's text
	need := amqp.DepthHeader
	switch n.section {
	case application:
		need, p.s.properties[text] = amqp.DepthApplicationProperties, index
	case properties:
		need = amqp.DepthProperties
	}
	p.s.depth = max(p.s.depth, need)
	p.s.identifiers, p.s.values = append(p.s.identifiers, n), append(p.s.values, value{})
	return index
}
