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
	maxLength = 16 << 10 // octets
	maxDepth  = 100      // parentheses and signs within each other
	tokenSize = 256      // bytes of memory that a parsed token takes, roughly
)

// node is an operation; with op "" it is a value, with "name" an identifier.
type node struct {
	op      string
	args    []*node
	name    int
	value   value
	pattern []patternToken
}

// An Error says what is wrong with a selector, and where.
type Error struct {
	Position int // characters before it
	Problem  string
}

func (e *Error) Error() string {
	return fmt.Sprintf("selector, character %d: %s", e.Position+1, e.Problem)
}

// token is a word or sign as it stands in the text. Those of keywords are in capitals.
type token struct {
	text string
	kind byte // n: name, q: quoted name, k: keyword, s: string, 0: number, o: sign, e: end
	at   int  // octets before it
}

func (t token) String() string {
	if t.kind == 'e' {
		return "the end"
	}
	return strconv.Quote(t.text)
}

type parser struct {
	text  string
	tok   token // under way
	end   int   // behind it
	depth int
	s     *Selector
	names map[string]int // index in s.names
}

// Parse reads a selector. The error is an *Error.
func Parse(text string) (s *Selector, err error) {
	p := &parser{text: text, s: &Selector{size: len(text), properties: map[string]int{}}, names: map[string]int{}}
	if len(text) > maxLength {
		return nil, &Error{0, fmt.Sprintf("it has %d octets, more than %d", len(text), maxLength)}
	}
	defer func() {
		if e := recover(); e != nil {
			wrong, ok := e.(*Error)
			if !ok {
				panic(e)
			}
			s, err = nil, wrong
		}
	}()
	p.next()
	start := p.tok.at
	p.s.root = p.or()
	if p.tok.kind != 'e' {
		p.fail(p.tok.at, "%v where AND, OR or the end should be", p.tok)
	}
	p.require(isBool, start, p.s.root)
	return p.s, nil
}

// fail ends the parsing.
func (p *parser) fail(at int, format string, args ...any) {
	panic(&Error{utf8.RuneCountInString(p.text[:at]), fmt.Sprintf(format, args...)})
}

var keywords = map[string]bool{"AND": true, "OR": true, "NOT": true, "BETWEEN": true, "LIKE": true, "ESCAPE": true, "IN": true, "IS": true, "NULL": true, "TRUE": true, "FALSE": true}

// next reads a token.
func (p *parser) next() {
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
	case first >= '0' && first <= '9' || first == '.' && len(rest) > 1 && rest[1] >= '0' && rest[1] <= '9':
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
		p.fail(at, "%q means nothing here", first)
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

// quotedLength returns the length of the quoted text at the start of s, in which a doubled quote stands for one.
func (p *parser) quotedLength(s string, at int, what string) int {
	for n := 1; ; n++ {
		i := strings.IndexByte(s[n:], s[0])
		if i < 0 {
			p.fail(at, "the %s has no end", what)
		}
		if n += i + 1; n == len(s) || s[n] != s[0] {
			return n
		}
	}
}

func unquote(s string) string { return strings.ReplaceAll(s[1:len(s)-1], s[:1]+s[:1], s[:1]) }

// numberLength is that of the number at the start, with its exponent and suffix.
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

// take steps over a keyword or sign if it is the next token.
func (p *parser) take(text string) bool {
	if p.tok.text != text || p.tok.kind != 'k' && p.tok.kind != 'o' {
		return false
	}
	p.next()
	return true
}

func (p *parser) need(text string) {
	if !p.take(text) {
		p.fail(p.tok.at, "%v where %s should be", p.tok, text)
	}
}

func (p *parser) or() *node {
	at := p.tok.at
	l := p.and()
	for p.take("OR") {
		l = &node{op: "OR", args: []*node{p.require(isBool, at, l), p.typed(isBool, p.and)}}
	}
	return l
}

func (p *parser) and() *node {
	at := p.tok.at
	l := p.not()
	for p.take("AND") {
		l = &node{op: "AND", args: []*node{p.require(isBool, at, l), p.typed(isBool, p.not)}}
	}
	return l
}

func (p *parser) not() *node {
	if p.take("NOT") {
		p.deeper()
		n := &node{op: "NOT", args: []*node{p.typed(isBool, p.not)}}
		p.depth--
		return n
	}
	return p.test()
}

func (p *parser) deeper() {
	if p.depth++; p.depth > maxDepth {
		p.fail(p.tok.at, "more than %d expressions within each other", maxDepth)
	}
}

func (p *parser) test() *node {
	l := p.sum()
	at := p.tok.at
	for _, op := range []string{"=", "<>"} {
		if p.take(op) {
			return &node{op: op, args: []*node{l, p.sum()}}
		}
	}
	for _, op := range []string{"<=", ">=", "<", ">"} {
		if p.take(op) {
			return p.ordering(op, at, l, p.sum())
		}
	}
	if p.take("IS") {
		not := p.take("NOT")
		p.need("NULL")
		return negated(not, &node{op: "IS NULL", args: []*node{l}})
	}
	not := p.take("NOT")
	switch {
	case p.take("BETWEEN"):
		low := p.sum()
		p.need("AND")
		high := p.sum()
		return negated(not, &node{op: "AND", args: []*node{p.ordering(">=", at, l, low), p.ordering("<=", at, l, high)}})
	case p.take("IN"):
		return negated(not, p.in(l))
	case p.take("LIKE"):
		return negated(not, &node{op: "LIKE", args: []*node{l}, pattern: p.pattern()})
	case not:
		p.fail(p.tok.at, "%v where BETWEEN, IN or LIKE should be", p.tok)
	}
	return l
}

func negated(not bool, n *node) *node {
	if not {
		return &node{op: "NOT", args: []*node{n}}
	}
	return n
}

func (p *parser) in(l *node) *node {
	n := &node{op: "IN", args: []*node{l}}
	p.need("(")
	for {
		at := p.tok.at
		v := p.sign()
		if v.op != "" {
			p.fail(at, "IN needs values, no expressions")
		}
		n.args = append(n.args, v)
		if !p.take(",") {
			p.need(")")
			return n
		}
	}
}

func (p *parser) str() string {
	if p.tok.kind != 's' {
		p.fail(p.tok.at, "%v where a string should be", p.tok)
	}
	s := unquote(p.tok.text)
	p.next()
	return s
}

func (p *parser) pattern() (pattern []patternToken) {
	text, escape := p.str(), rune(-1)
	if p.take("ESCAPE") {
		at := p.tok.at
		s := p.str()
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

func (p *parser) sum() *node {
	at := p.tok.at
	l := p.product()
	for p.tok.kind == 'o' && (p.tok.text == "+" || p.tok.text == "-") {
		op := p.tok.text
		p.next()
		l = &node{op: op, args: []*node{p.require(isExact, at, l), p.typed(isExact, p.product)}}
	}
	return l
}

func (p *parser) product() *node {
	at := p.tok.at
	l := p.sign()
	for p.tok.kind == 'o' && (p.tok.text == "*" || p.tok.text == "/") {
		op := p.tok.text
		p.next()
		l = &node{op: op, args: []*node{p.require(isExact, at, l), p.typed(isExact, p.sign)}}
	}
	return l
}

func (p *parser) sign() *node {
	p.deeper()
	defer func() { p.depth-- }()
	if p.take("+") {
		return p.sign()
	}
	if p.take("-") {
		if p.tok.kind == '0' { // the lowest exact number has no positive twin
			return p.number("-")
		}
		return &node{op: "negate", args: []*node{p.typed(isExact, p.sign)}}
	}
	return p.primary()
}

func (p *parser) primary() *node {
	switch {
	case p.tok.kind == '0':
		return p.number("")
	case p.tok.kind == 's':
		return &node{value: text(p.str())}
	case p.tok.kind == 'n' || p.tok.kind == 'q':
		n := &node{op: "name", name: p.identifier()}
		p.next()
		return n
	case p.take("TRUE"):
		return &node{value: boolean(true)}
	case p.take("FALSE"):
		return &node{value: boolean(false)}
	case p.take("("):
		n := p.or()
		p.need(")")
		return n
	}
	p.fail(p.tok.at, "%v where a value should be", p.tok)
	return nil
}

// number reads one as Java writes it.
func (p *parser) number(sign string) *node {
	s := p.tok.text
	at := p.tok.at
	p.next()
	if !strings.Contains(s, "_") {
		if n, err := strconv.ParseInt(sign+strings.TrimRight(s, "lL"), 0, 64); err == nil {
			return &node{value: number(n)}
		}
		if hex := strings.ContainsAny(s, "xX"); !hex && strings.ContainsAny(s, ".eEfFdD") {
			if f, err := strconv.ParseFloat(sign+strings.TrimRight(s, "fFdD"), 64); err == nil {
				return &node{value: value{kind: isApprox, approx: f}}
			}
		}
	}
	p.fail(at, "%q is no number, or too large", s)
	return nil
}

// identifier returns the index of the current token's name in the selector's list. A quoted name that is not a field is
// an application property, whatever its prefix.
func (p *parser) identifier() int {
	text, quoted := p.tok.text, p.tok.kind == 'q'
	if quoted {
		text = unquote(text)
	}
	if i, ok := p.names[text]; ok {
		return i
	}
	index := len(p.s.names)
	p.names[text] = index
	n, known := fields[text]
	if !known && !quoted && (strings.HasPrefix(text, "amqp.") || strings.HasPrefix(text, "JMS") && !strings.HasPrefix(text, "JMS_") && !strings.HasPrefix(text, "JMSX")) {
		p.fail(p.tok.at, "%s is no field of a message", text)
	}
	n.text = text
	need := amqp.DepthHeader
	switch n.section {
	case application:
		need, p.s.properties[text] = amqp.DepthApplicationProperties, index
	case properties:
		need = amqp.DepthProperties
	}
	p.s.depth = max(p.s.depth, need)
	p.s.names = append(p.s.names, n)
	if n.section != application {
		p.s.fields = append(p.s.fields, index)
	}
	return index
}
