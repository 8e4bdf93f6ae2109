package address

import (
	"slices"
	"strings"
)

// separators delimit tokens. They are ignored at both ends of a text.
const separators = "./"

// A Pattern matches addresses token by token. "*" matches one token and "#" any number (RT F9).
type Pattern string

// ParsePattern returns the pattern for a configured prefix or pattern, exactly one of which must be set. The prefix P means P/# (RT
// F8). One that costs nothing may be past the limits, because the waypoint of a stored queue needs it.
func ParsePattern(prefix, pattern string) (Pattern, error) {
	switch {
	case prefix == "" && pattern == "":
		return "", ErrNeither
	case prefix != "" && pattern != "":
		return "", ErrBoth
	case CheckSize(prefix+pattern) != nil && Pattern(prefix+pattern).Cost() > 0:
		return "", ErrTooLong
	case prefix != "" && Trim(prefix) == "":
		return "", ErrPrefixTokens
	case prefix != "":
		return Pattern(Trim(prefix) + "/#"), nil
	case Trim(pattern) == "":
		return "", ErrPatternTokens
	}
	return Pattern(Trim(pattern)), nil
}

// Trim removes the separators from both ends of a prefix or pattern.
func Trim(s string) string { return strings.Trim(s, separators) }

// Patterns maps address patterns to values. Tokens are split at '.' and '/'; '*' stands for exactly one token, '#' for any number
// of them. The best match is decided token by token from the left: exact, then '*', then '#' (RT F9, F10). It must not be modified
// concurrently with any other use.
type Patterns[T any] struct {
	root patternNode[T]
}

type patternNode[T any] struct {
	exact map[string]*patternNode[T]
	star  *patternNode[T]
	hash  *patternNode[T]
	value T
	set   bool
}

func splitTokens(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == '.' || r == '/' })
}

func (p Pattern) normalTokens() []string { return normalPattern(splitTokens(string(p))) }

// SortKey returns a distinct key for an address, which starts with the [Pattern.KeyPrefix] of every pattern that matches it.
func SortKey(address string) string { return joinTokens(splitTokens(address)) + "." + address }

// KeyPrefix returns the part of a [SortKey] that the pattern's tokens before its first wildcard determine.
func (p Pattern) KeyPrefix() string {
	tokens := splitTokens(string(p))
	if i := slices.IndexFunc(tokens, isWildcard); i >= 0 {
		tokens = tokens[:i]
	}
	return joinTokens(tokens)
}

// joinTokens ends each token with a slash.
func joinTokens(tokens []string) string { return strings.Join(append(tokens, ""), "/") }

// normalPattern puts wildcards into their normal order: "#.*" becomes "*.#" and "#.#" becomes
// "#" (RT F11).
func normalPattern(tokens []string) []string {
	out := make([]string, 0, len(tokens))
	for _, t := range tokens {
		switch last := len(out) - 1; {
		case last < 0 || out[last] != "#" || !isWildcard(t):
			out = append(out, t)
		case t == "*":
			out = append(out[:last], "*", "#")
		}
	}
	return out
}

// child returns the child node for a token. If there is none, it adds one if create is set and otherwise returns nil.
func (n *patternNode[T]) child(token string, create bool) *patternNode[T] {
	var next *patternNode[T]
	switch token {
	case "*":
		next = n.star
	case "#":
		next = n.hash
	default:
		next = n.exact[token]
	}
	if next != nil || !create {
		return next
	}
	next = &patternNode[T]{}
	switch token {
	case "*":
		n.star = next
	case "#":
		n.hash = next
	default:
		if n.exact == nil {
			n.exact = make(map[string]*patternNode[T])
		}
		n.exact[token] = next
	}
	return next
}

// Add records v for a pattern and reports false when the pattern has a value already.
func (p *Patterns[T]) Add(pattern Pattern, v T) bool {
	n := &p.root
	for _, t := range pattern.normalTokens() {
		n = n.child(t, true)
	}
	if n.set {
		return false
	}
	n.value, n.set = v, true
	return true
}

// Get returns the value stored for exactly this pattern.
func (p *Patterns[T]) Get(pattern Pattern) (v T, ok bool) {
	n := &p.root
	for _, t := range pattern.normalTokens() {
		if n = n.child(t, false); n == nil {
			return v, false
		}
	}
	return n.value, n.set
}

// Set stores v for a pattern, replacing any existing value.
func (p *Patterns[T]) Set(pattern Pattern, v T) {
	if !p.Add(pattern, v) {
		n := &p.root
		for _, t := range pattern.normalTokens() {
			n = n.child(t, false)
		}
		n.value = v
	}
}

// Remove deletes a pattern.
func (p *Patterns[T]) Remove(pattern Pattern) {
	p.root.remove(pattern.normalTokens())
}

// remove deletes the pattern below n and reports whether n is now empty.
func (n *patternNode[T]) remove(tokens []string) (empty bool) {
	if len(tokens) == 0 {
		var zero T
		n.value, n.set = zero, false
	} else if next := n.child(tokens[0], false); next != nil && next.remove(tokens[1:]) {
		switch tokens[0] {
		case "*":
			n.star = nil
		case "#":
			n.hash = nil
		default:
			delete(n.exact, tokens[0])
		}
	}
	return !n.set && n.isLeaf()
}

func (n *patternNode[T]) isLeaf() bool { return n.star == nil && n.hash == nil && len(n.exact) == 0 }

// Match returns the value of the best pattern for an address.
func (p *Patterns[T]) Match(address string) (v T, ok bool) { return p.matchFunc(address, nil) }

// MatchBounded is matchFunc in the steps that [Pattern.Cost] states, for patterns that peers can add. An address of more than
// [MaxWords] matches no pattern that has words after a '#'.
func (p *Patterns[T]) MatchBounded(address string, accept func(T) bool) (v T, ok bool) {
	return p.search(&patternSearch[T]{accept: accept, tooLong: hasTooManyWords(address)}, address)
}

// matchFunc is [Patterns.Match] among the patterns whose value accept returns true for. A nil function accepts all.
func (p *Patterns[T]) matchFunc(address string, accept func(T) bool) (v T, ok bool) {
	return p.search(&patternSearch[T]{accept: accept}, address)
}

// MatchPattern is [Patterns.Match] for the text of another pattern, whose '#' no '*' matches.
func (p *Patterns[T]) MatchPattern(other Pattern) (v T, ok bool) {
	return p.search(&patternSearch[T]{ofPattern: true}, string(other))
}

func (p *Patterns[T]) search(m *patternSearch[T], text string) (v T, ok bool) {
	if p.root.isLeaf() && !p.root.set {
		return v, false
	}
	tokens := make([]string, 0, 16)
	for rest := strings.TrimLeft(text, separators); rest != ""; {
		var token string
		token, rest = cutToken(rest)
		tokens = append(tokens, token)
	}
	n := m.find(&p.root, tokens)
	if n == nil {
		return v, false
	}
	return n.value, true
}

// cutToken splits off the first token. text must not start with a separator, and rest never does.
func cutToken(text string) (token, rest string) {
	for i := range len(text) {
		if isSeparator(text[i]) {
			return text[:i], strings.TrimLeft(text[i:], separators)
		}
	}
	return text, ""
}

// patternSearch is the state of one search. For each '#' node, failed records the longest remainder, in tokens, that did not match.
// Such a node is reached again for every possible length of an earlier '#'. Without this memo, a long address and a pattern with
// several '#' would take exponential time.
type patternSearch[T any] struct {
	failed    map[*patternNode[T]]int
	accept    func(T) bool
	tooLong   bool
	ofPattern bool // the address is a pattern, whose '#' only another '#' matches
}

// find returns the node of the best pattern below n for left, the rest of the address, or nil.
func (m *patternSearch[T]) find(n *patternNode[T], left []string) *patternNode[T] {
	if len(left) == 0 {
		if n.set && (m.accept == nil || m.accept(n.value)) {
			return n
		}
		if n.hash != nil {
			return m.find(n.hash, nil)
		}
		return nil
	}
	token, rest := left[0], left[1:]
	if next := n.exact[token]; next != nil {
		if found := m.find(next, rest); found != nil {
			return found
		}
	}
	if n.star != nil && !(m.ofPattern && token == "#") {
		if found := m.find(n.star, rest); found != nil {
			return found
		}
	}
	if n.hash == nil {
		return nil
	}
	if m.tooLong || n.hash.isLeaf() {
		return m.find(n.hash, nil)
	}
	// Remainders of at most the recorded length have failed already.
	tried, again := m.failed[n.hash]
	for rest = left; !again || len(rest) > tried; rest = rest[1:] {
		if found := m.find(n.hash, rest); found != nil {
			return found
		}
		if len(rest) == 0 {
			break
		}
	}
	if m.failed == nil {
		m.failed = make(map[*patternNode[T]]int)
	}
	m.failed[n.hash] = max(tried, len(left))
	return nil
}
