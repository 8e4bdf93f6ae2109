package queuelink

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"qdrouter/address"
)

// Templates finds the template for a queue name. The zero value is empty.
//
// A prefix matches whole words, as the prefix of an address or a link route does: "orders" matches
// "orders", "orders.eu" and "orders/eu", but not "orders-eu". A prefix that ends in '-', '_' or ':'
// marks its own word boundary and matches every name that starts with it. The longest match wins.
// The routers' own names match nothing; see [IsRouterName].
type Templates[T any] struct {
	values map[string]T // the templates' values, by prefix in normal form
	// words has the prefixes of each pattern, sorted. "orders" and "orders.#" are one pattern, and
	// so are "a.b" and "a..b".
	words       address.Patterns[[]string]
	openLengths map[int]int // the number of prefixes of each length that end inside a word
}

const openEnds = "-_:"

// TemplatePrefix returns the normal form of a configured prefix. Prefixes with the same normal form
// match the same names.
func TemplatePrefix(prefix string) string { return slashesToDots(address.Trim(address.Plain(prefix))) }

func slashesToDots(s string) string { return strings.ReplaceAll(s, "/", ".") }

// IsOpenPrefix reports whether a prefix also matches the names that continue its last word.
func IsOpenPrefix(prefix string) bool {
	return prefix != "" && strings.IndexByte(openEnds, prefix[len(prefix)-1]) >= 0
}

// IsLiteralPrefix reports whether a prefix in normal form has no empty word, and no word "*" or
// "#", which matches as in an address pattern.
func IsLiteralPrefix(prefix string) bool {
	for word := range strings.SplitSeq(prefix, ".") {
		if word == "" || word == "*" || word == "#" {
			return false
		}
	}
	return true
}

func wordPattern(prefix string) address.Pattern { return address.Pattern(prefix + "/#") }

// CoversAll reports whether a prefix in normal form that matches the text of a wildcard matches all
// its topics too.
func CoversAll(prefix, wildcard string) bool {
	if IsLiteralPrefix(prefix) {
		return true
	}
	var one address.Patterns[bool]
	one.Set(wordPattern(prefix), true)
	_, ok := one.MatchPattern(address.Pattern(wildcard))
	return ok
}

// Len returns the number of templates.
func (t *Templates[T]) Len() int { return len(t.values) }

// All returns the values, in no particular order.
func (t *Templates[T]) All() iter.Seq[T] { return maps.Values(t.values) }

// Get returns the value of exactly that prefix.
func (t *Templates[T]) Get(prefix string) (value T, ok bool) {
	value, ok = t.values[TemplatePrefix(prefix)]
	return value, ok
}

// Set adds a template, or replaces the value of its prefix.
func (t *Templates[T]) Set(prefix string, value T) {
	if t.values == nil {
		t.values, t.openLengths = map[string]T{}, map[int]int{}
	}
	prefix = TemplatePrefix(prefix)
	t.values[prefix] = value
	alike, _ := t.words.Get(wordPattern(prefix))
	if i, found := slices.BinarySearch(alike, prefix); !found {
		t.words.Set(wordPattern(prefix), slices.Insert(alike, i, prefix))
		t.countOpen(prefix, 1)
	}
}

// Remove deletes a template.
func (t *Templates[T]) Remove(prefix string) {
	prefix = TemplatePrefix(prefix)
	alike, _ := t.words.Get(wordPattern(prefix))
	i, found := slices.BinarySearch(alike, prefix)
	if !found {
		return
	}
	delete(t.values, prefix)
	t.countOpen(prefix, -1)
	if len(alike) == 1 {
		t.words.Remove(wordPattern(prefix))
	} else {
		t.words.Set(wordPattern(prefix), slices.Delete(alike, i, i+1))
	}
}

func (t *Templates[T]) countOpen(prefix string, n int) {
	if !IsOpenPrefix(prefix) {
		return
	}
	if t.openLengths[len(prefix)] += n; t.openLengths[len(prefix)] == 0 {
		delete(t.openLengths, len(prefix))
	}
}

// Match returns the value of the best template for a name without decoration (see [address.Plain]).
func (t *Templates[T]) Match(name string) (value T, ok bool) {
	if IsRouterName(name) {
		return value, false
	}
	var best string
	alike, ok := t.matchWords(name)
	if ok {
		best = alike[0]
	}
	if open := t.matchOpen(name, nil); len(open) > len(best) {
		best, ok = open, true
	}
	if !ok {
		return value, false
	}
	return t.values[best], true
}

// matchWords returns the best prefixes that match whole words of name. For a wildcard, it prefers a
// prefix that matches all the wildcard's topics: "a.#.b" belongs to "a", and not to "a.*.b".
func (t *Templates[T]) matchWords(name string) (alike []string, ok bool) {
	if strings.Contains(name, "#") && address.CheckSize(name) == nil {
		if alike, ok = t.words.MatchPattern(address.Pattern(name)); ok {
			return alike, true
		}
	}
	return t.words.MatchBounded(name, nil)
}

// Any reports whether f returns true for a template that matches a name without decoration.
func (t *Templates[T]) Any(name string, f func(T) bool) bool {
	if IsRouterName(name) {
		return false
	}
	accept := func(prefix string) bool { return f(t.values[prefix]) }
	_, ok := t.words.MatchBounded(name, func(alike []string) bool { return slices.ContainsFunc(alike, accept) })
	return ok || t.matchOpen(name, accept) != ""
}

// matchOpen returns the longest open prefix (one that may end inside a word) of a name for which
// accept is nil or returns true, or "".
func (t *Templates[T]) matchOpen(name string, accept func(prefix string) bool) string {
	if len(t.openLengths) == 0 {
		return ""
	}
	for prefix := slashesToDots(name); prefix != ""; prefix = prefix[:len(prefix)-1] {
		if !IsOpenPrefix(prefix) || t.openLengths[len(prefix)] == 0 {
			continue
		}
		if _, exists := t.values[prefix]; exists && (accept == nil || accept(prefix)) {
			return prefix
		}
	}
	return ""
}

// PrefixOf returns the prefix of a pattern of the form "PREFIX.#", with slashes changed to dots. It
// reports false if the pattern has another form.
func PrefixOf(p address.Pattern) (prefix string, ok bool) {
	return strings.CutSuffix(slashesToDots(string(p)), ".#")
}
