package address

import (
	"slices"
	"strings"
)

// UserToken is replaced by the user's name in an item of a list.
const UserToken = "${user}"

// Errors for an invalid item of a list (CFG P19, P20).
const (
	ErrUsers     = Fault("contains multiple user subtitution tokens")
	ErrUserPlace = Fault("may contain match pattern '${user}' as a prefix or a suffix only.")
)

// A List holds the addresses that a policy allows, as the configuration writes them. They are compared with the address in an
// attach or a message. A List is immutable and is shared by all users, so it allocates nothing per user.
type List struct {
	exact     map[string]struct{}
	prefixes  []prefixItem // sorted
	userItems []userItem

	// Plain patterns, patterns that precede the user's name, and patterns that follow it.
	patterns, beforeUser, afterUser Patterns[struct{}]
}

// A prefixItem matches the addresses that start with text.
type prefixItem struct {
	text   string
	parent int // index of the longest other prefixItem that text starts with; -1 = none
}

// A userItem is an item that contains the user's name.
type userItem struct {
	before, after string
	wildcard      bool // the item ends with "*"
}

// CheckItem validates an item for NewList.
func CheckItem(item string) error {
	if strings.Count(item, UserToken) > 1 {
		return ErrUsers
	}
	return nil
}

// CheckPatternItem validates an item for NewPatternList.
func CheckPatternItem(item string) error {
	before, behind, found := strings.Cut(item, UserToken)
	switch {
	case strings.Contains(behind, UserToken):
		return ErrUsers
	case !found, before == "" && (behind == "" || isSeparator(behind[0])), behind == "" && isSeparator(before[len(before)-1]):
		return nil
	}
	return ErrUserPlace
}

func isSeparator(c byte) bool { return c == '.' || c == '/' }

// NewList returns a list of addresses (CFG P19). A trailing "*" matches any suffix, and UserToken may appear anywhere. Items that
// CheckItem rejects are skipped.
func NewList(items []string) *List {
	l := &List{exact: map[string]struct{}{}}
	var begins []string
	for _, item := range items {
		if CheckItem(item) != nil {
			continue
		}
		text, open := strings.CutSuffix(item, "*")
		before, behind, owned := strings.Cut(text, UserToken)
		switch {
		case owned:
			l.userItems = append(l.userItems, userItem{before, behind, open})
		case open:
			begins = append(begins, text)
		default:
			l.exact[text] = struct{}{}
		}
	}
	slices.Sort(begins)
	for i, text := range slices.Compact(begins) {
		l.prefixes = append(l.prefixes, prefixItem{text, l.longestPrefix(i-1, text)})
	}
	return l
}

// NewPatternList returns a list of patterns (CFG P20), which may start or end with UserToken. Items that CheckPatternItem rejects
// are skipped.
func NewPatternList(items []string) *List {
	l := &List{}
	for _, item := range items {
		if CheckPatternItem(item) != nil {
			continue
		}
		before, behind, owned := strings.Cut(item, UserToken)
		switch {
		case !owned:
			l.patterns.Add(Pattern(item), struct{}{})
		case before == "":
			l.afterUser.Add(Pattern(behind), struct{}{})
		default:
			l.beforeUser.Add(Pattern(before), struct{}{})
		}
	}
	return l
}

// Has reports whether a user may use an address.
//
// A wildcard must not grant access by matching a scheme: "a*" and "*/b" could match "amqp:/secret" and "amqp:/b", which mean
// "secret" and "b". So an address with a scheme is allowed only if an item spells out the scheme, or if the address matches both
// with and without it.
func (l *List) Has(address, user string) bool {
	if l == nil || address == "" {
		return false
	}
	colon := strings.IndexByte(address, ':')
	if colon < 0 {
		return l.matchItems(address, user, 0)
	}
	if l.matchItems(address, user, colon+1) {
		return true
	}
	plain := Plain(address)
	return l.matchItems(address, user, 0) && (plain == address || l.matchItems(plain, user, 0))
}

// matchItems reports whether an item matches the address. The first literal bytes of the address must be matched literally, not by
// a wildcard.
func (l *List) matchItems(address, user string, literal int) bool {
	if _, ok := l.exact[address]; ok {
		return true
	}
	i, found := slices.BinarySearchFunc(l.prefixes, address, func(b prefixItem, address string) int { return strings.Compare(b.text, address) })
	if found {
		return true
	}
	if i = l.longestPrefix(i-1, address); i >= 0 && len(l.prefixes[i].text) >= literal {
		return true
	}
	if user != "" {
		for i := range l.userItems {
			if a := &l.userItems[i]; len(a.before) >= literal && a.match(address, user) {
				return true
			}
		}
	}
	return l.matchPatterns(address, user, literal)
}

// longestPrefix returns the index of the longest prefixItem that text starts with, or -1. i is the last item that sorts before
// text. Every prefix of text is also a prefix of that item, so the search follows its parents.
func (l *List) longestPrefix(i int, text string) int {
	for i >= 0 && !strings.HasPrefix(text, l.prefixes[i].text) {
		i = l.prefixes[i].parent
	}
	return i
}

func (a *userItem) match(address, user string) bool {
	rest, ok := strings.CutPrefix(address, a.before)
	if !ok {
		return false
	}
	if rest, ok = strings.CutPrefix(rest, user); !ok {
		return false
	}
	return rest == a.after || (a.wildcard && strings.HasPrefix(rest, a.after))
}

// matchPatterns reports whether a pattern matches the address. If literal is positive, the first token is a scheme and must be
// matched exactly.
func (l *List) matchPatterns(address, user string, literal int) bool {
	if literal > 0 {
		return l.patterns.matchWithExactFirst(address)
	}
	if _, ok := l.patterns.Match(address); ok {
		return true
	}
	if user == "" {
		return false
	}
	if rest, ok := strings.CutPrefix(address, user); ok && (rest == "" || isSeparator(rest[0])) {
		if _, ok := l.afterUser.Match(rest); ok {
			return true
		}
	}
	if rest, ok := strings.CutSuffix(address, user); ok && rest != "" && isSeparator(rest[len(rest)-1]) {
		if _, ok := l.beforeUser.Match(rest); ok {
			return true
		}
	}
	return false
}
