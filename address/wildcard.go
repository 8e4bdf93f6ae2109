package address

import (
	"slices"
	"strings"
)

// Head returns the text of a pattern before its first wildcard token. ok is false if it has none.
func (p Pattern) Head() (head string, ok bool) {
	text := string(p)
	for rest := strings.TrimLeft(text, separators); rest != ""; {
		token, next := cutToken(rest)
		if token == "*" || token == "#" {
			return text[:len(text)-len(rest)], true
		}
		rest = next
	}
	return text, false
}

// Tokens returns the words of a pattern or an address.
func (p Pattern) Tokens() []string { return splitTokens(string(p)) }

// Covers reports whether a user may use every address that matches a pattern and starts with the same exact bytes as its text. The
// result is the lowest such number. It needs one item that allows all those addresses.
func (l *List) Covers(p Pattern, user string) (exact int, ok bool) {
	if l == nil || l.canonical == nil {
		return 0, false
	}
	set, text := l.canonical, string(p)
	head, _ := p.Head()
	if set.patterns.contain(text) {
		return 0, true
	}
	allow := func(length int) {
		if !ok || length < exact {
			exact, ok = length, true
		}
	}
	for _, item := range set.prefixes {
		if strings.HasPrefix(head, item.text) {
			allow(len(item.text))
		}
	}
	if _, wild := Pattern(user).Head(); user == "" || wild {
		return exact, ok
	}
	for _, item := range set.userItems {
		if prefix := item.before + user + item.after; item.wildcard && strings.HasPrefix(head, prefix) && item.appliesTo(user) {
			allow(len(prefix))
		}
	}
	_, after := set.userPatterns(user)
	if rest, found := strings.CutPrefix(text, user); found && rest != "" && isSeparator(rest[0]) && after.contain(rest) {
		allow(len(user))
	}
	rest, found := strings.CutSuffix(text, user)
	if found && strings.Trim(rest, separators+"#") != "" && isSeparator(rest[len(rest)-1]) && !strings.ContainsAny(user, separators) && set.beforeUser.contain(rest) {
		allow(0)
	}
	return exact, ok
}

// IsExceededBy reports whether an address, taken as a pattern, matches more than any of the list's patterns does. [List.Has] takes "#" for one word,
// so that the pattern "a.*" allows "a.#". The result is false for a list without patterns, whose items are meant as they are written.
func (l *List) IsExceededBy(address, user string) bool {
	_, wildAddress := Pattern(address).Head()
	_, wildUser := Pattern(user).Head()
	if l == nil || !l.patterns || !wildAddress || !(wildUser || slices.Contains(splitTokens(address), "#")) {
		return false
	}
	if _, covered := l.Covers(Pattern(address), user); covered {
		return false
	}
	rest, found := strings.CutSuffix(address, user) // Covers allows no separator in such a name
	return !found || wildUser || user == "" || rest == "" || !isSeparator(rest[len(rest)-1]) || !l.canonical.beforeUser.contain(rest)
}

// HasExactly reports whether an address is itself an item of the list.
func (l *List) HasExactly(address string) bool {
	if l == nil || l.canonical == nil {
		return false
	}
	_, ok := l.canonical.exact[address]
	return ok
}

// contain reports whether one of the patterns matches every address that another pattern does.
func (p *Patterns[T]) contain(other string) bool {
	_, ok := p.MatchPattern(Pattern(strings.Join(normalPattern(splitTokens(other)), ".")))
	return ok
}
