package address

import (
	"slices"
	"strings"
)

// Enters reports whether the list allows a user some address in a space.
func (l *List) Enters(space Space, user string) bool {
	if l == nil || l.canonical == nil {
		return false
	}
	set, tokens := l.canonical, splitTokens(string(space))
	enters := func(item string, open bool) bool {
		return strings.HasPrefix(item, string(space)) || (open && strings.HasPrefix(string(space), item))
	}
	for item := range set.exact {
		if enters(item, false) {
			return true
		}
	}
	rest, own := strings.CutPrefix(string(space), user)
	return slices.ContainsFunc(set.prefixes, func(item prefixItem) bool { return enters(item.text, true) }) ||
		slices.ContainsFunc(set.userItems, func(item userItem) bool { return enters(item.before+user+item.after, item.wildcard) }) ||
		set.patterns.root.continues(tokens) || set.beforeUser.root.continues(tokens) ||
		(own && rest != "" && isSeparator(rest[0]) && set.afterUser.root.continues(splitTokens(rest)))
}

// continues reports whether a pattern below n, which may be nil, matches an address that starts with the tokens.
func (n *patternNode[T]) continues(tokens []string) bool {
	switch {
	case n == nil:
		return false
	case len(tokens) == 0 || n.hash != nil:
		return n.set || !n.isLeaf()
	}
	return n.exact[tokens[0]].continues(tokens[1:]) || n.star.continues(tokens[1:])
}
