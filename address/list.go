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

// A List holds the addresses that a policy allows. A List is immutable and is shared by all users, so it allocates nothing per user.
type List struct {
	written   *itemSet // matches the items as they are written
	canonical *itemSet // the items without what a Name lacks; the same set if none has that
	explicit  *itemSet // the canonical items that contain "::", or match everything
	items     []string // the items as the configuration writes them
	patterns  bool     // the items are patterns
}

// An itemSet matches a text against the items of a List.
type itemSet struct {
	exact     map[string]struct{}
	prefixes  []prefixItem // sorted
	userItems []userItem

	// Plain patterns, patterns that precede the user's name, and patterns that follow it.
	patterns, beforeUser, afterUser Patterns[struct{}]
	// Those of the last two without "#". They leave no doubt about which words are the name.
	fixedBeforeUser, fixedAfterUser Patterns[struct{}]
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
func NewList(items []string) *List { return newList(items, "*", newItemSet) }

// NewPatternList returns a list of patterns (CFG P20), which may start or end with UserToken. Items that CheckPatternItem rejects
// are skipped.
func NewPatternList(items []string) *List {
	l := newList(items, "#", newPatternSet)
	l.patterns = true
	return l
}

func newList(items []string, everything string, compile func([]string) *itemSet) *List {
	canonical := make([]string, len(items))
	for i, item := range items {
		canonical[i] = Plain(item)
	}
	l := &List{written: compile(items), items: slices.Clone(items)}
	if l.canonical = l.written; !slices.Equal(items, canonical) {
		l.canonical = compile(canonical)
	}
	l.explicit = compile(slices.DeleteFunc(canonical, func(item string) bool { return item != everything && !strings.Contains(item, "::") }))
	return l
}

func newItemSet(items []string) *itemSet {
	l := &itemSet{exact: map[string]struct{}{}}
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

func newPatternSet(items []string) *itemSet {
	l := &itemSet{}
	for _, item := range items {
		if CheckPatternItem(item) != nil {
			continue
		}
		before, behind, owned := strings.Cut(item, UserToken)
		if !owned {
			l.patterns.Add(Pattern(item), struct{}{})
			continue
		}
		rest, all, fixed := Pattern(before), &l.beforeUser, &l.fixedBeforeUser
		if before == "" {
			rest, all, fixed = Pattern(behind), &l.afterUser, &l.fixedAfterUser
		}
		all.Add(rest, struct{}{})
		if !slices.Contains(rest.Tokens(), "#") {
			fixed.Add(rest, struct{}{})
		}
	}
	return l
}

// Allows reports whether a user may use an address, given as it was written and as it was parsed. Both must match. The name decides what
// the address reaches in the network, and a link route passes the written form on to a broker that may read it differently.
func (l *List) Allows(written string, name Name, user string) bool {
	if !l.HasText(written, user) {
		return false
	}
	return (written == name.text && l.canonical == l.written) || l.canonical.match(name.text, user)
}

// Has is [List.Allows] for an address that has not been parsed.
func (l *List) Has(address, user string) bool { return l.Allows(address, NameOf(address), user) }

// HasText reports whether an item matches a text that is not an address, such as a client id.
func (l *List) HasText(text, user string) bool {
	return l != nil && l.written != nil && text != "" && l.written.match(text, user)
}

// HasLiteral is like [List.HasText], but ignores the items with a wildcard. It scans the list.
func (l *List) HasLiteral(text, user string) bool {
	return l.HasText(text, user) && slices.ContainsFunc(l.items, func(item string) bool {
		return !strings.ContainsAny(item, "*#") && strings.Replace(item, UserToken, user, 1) == text
	})
}

// HasBareWildcard reports whether an item consists only of wildcards and separators. It scans the list.
func (l *List) HasBareWildcard() bool {
	return l != nil && slices.ContainsFunc(l.items, func(item string) bool {
		return strings.ContainsAny(item, "*#") && strings.Trim(item, "*#./") == ""
	})
}

// HasSubscription reports whether a name matches an item that is meant for declared subscriptions: one with "::", or one for all addresses.
func (l *List) HasSubscription(name, user string) bool {
	return l != nil && l.explicit != nil && l.explicit.match(name, user)
}

func (l *itemSet) match(address, user string) bool {
	if _, ok := l.exact[address]; ok {
		return true
	}
	i, found := slices.BinarySearchFunc(l.prefixes, address, func(b prefixItem, address string) int { return strings.Compare(b.text, address) })
	if found {
		return true
	}
	if l.longestPrefix(i-1, address) >= 0 {
		return true
	}
	if user != "" {
		for i := range l.userItems {
			if l.userItems[i].match(address, user) {
				return true
			}
		}
	}
	return l.matchPatterns(address, user)
}

// longestPrefix returns the index of the longest prefixItem that text starts with, or -1. i is the last item that sorts before
// text. Every prefix of text is also a prefix of that item, so the search follows its parents.
func (l *itemSet) longestPrefix(i int, text string) int {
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
	return (rest == a.after || (a.wildcard && strings.HasPrefix(rest, a.after))) && a.appliesTo(user)
}

// appliesTo reports false if the item would give a user the addresses of a name with fewer words, as "${user}.*" would give "a.b" those of "a".
func (a *userItem) appliesTo(user string) bool {
	return !a.wildcard || a.after == "" || !isSeparator(a.after[0]) || strings.Index(user+a.after, a.after) == len(user)
}

// userPatterns returns the patterns that may precede and follow a user's name. Together with "#", a name must be one word.
func (l *itemSet) userPatterns(user string) (before, after *Patterns[struct{}]) {
	if strings.ContainsAny(user, separators) {
		return &l.fixedBeforeUser, &l.fixedAfterUser
	}
	return &l.beforeUser, &l.afterUser
}

func (l *itemSet) matchPatterns(address, user string) bool {
	if _, ok := l.patterns.Match(address); ok {
		return true
	}
	if user == "" {
		return false
	}
	before, after := l.userPatterns(user)
	if rest, ok := strings.CutPrefix(address, user); ok && (rest == "" || isSeparator(rest[0])) {
		if _, ok := after.Match(rest); ok {
			return true
		}
	}
	if rest, ok := strings.CutSuffix(address, user); ok && rest != "" && isSeparator(rest[len(rest)-1]) {
		if _, ok := before.Match(rest); ok {
			return true
		}
	}
	return false
}
