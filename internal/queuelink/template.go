package queuelink

import (
	"strings"

	"qdrouter/address"
)

// Templates finds the template for a queue name. The zero value is empty.
//
// A prefix matches whole words, as the prefix of an address or a link route does: "orders" matches "orders",
// "orders.eu" and "orders/eu", but not "orders-eu". A prefix that ends in '-', '_' or ':' marks its own word boundary
// and matches every name that starts with it. The longest match wins.
type Templates[T any] struct {
	words address.Patterns[template[T]]
	open  map[string]T // by prefix, for those that end inside a word
	count int
}

type template[T any] struct {
	length int
	value  T
}

const openEnds = "-_:"

// TemplatePrefix returns the normal form of a configured prefix. Prefixes with the same normal form match the same
// names.
func TemplatePrefix(prefix string) string {
	return strings.TrimSuffix(string(wordPattern(address.Plain(prefix)).Normal()), ".#")
}

// HasWildcard reports whether a prefix in normal form has the word "*" or "#", which matches as in an address pattern.
func HasWildcard(prefix string) bool {
	for word := range strings.SplitSeq(prefix, ".") {
		if word == "*" || word == "#" {
			return true
		}
	}
	return false
}

// Precedes reports whether a template with the prefix a is a better match for a name than one with the prefix b. Both are in normal form.
func Precedes(a, b, name string) bool {
	if a == b {
		return false
	}
	var both Templates[bool]
	both.Set(a, true)
	both.Set(b, false)
	isA, _ := both.Match(name)
	return isA
}

func slashesToDots(s string) string { return strings.ReplaceAll(s, "/", ".") }

// IsOpenPrefix reports whether a prefix also matches the names that continue its last word.
func IsOpenPrefix(prefix string) bool {
	return prefix != "" && strings.IndexByte(openEnds, prefix[len(prefix)-1]) >= 0
}

func wordPattern(prefix string) address.Pattern { return address.Pattern(prefix + "/#") }

// Len returns the number of templates.
func (t *Templates[T]) Len() int { return t.count }

// Get returns the value of exactly that prefix.
func (t *Templates[T]) Get(prefix string) (value T, ok bool) {
	found, ok := t.words.Get(wordPattern(TemplatePrefix(prefix)))
	return found.value, ok
}

// Set adds a template, or replaces the value of its prefix.
func (t *Templates[T]) Set(prefix string, value T) {
	if _, ok := t.Get(prefix); !ok {
		t.count++
	}
	prefix = TemplatePrefix(prefix)
	t.words.Set(wordPattern(prefix), template[T]{len(prefix), value})
	if IsOpenPrefix(prefix) {
		if t.open == nil {
			t.open = map[string]T{}
		}
		t.open[prefix] = value
	}
}

// Remove deletes a template.
func (t *Templates[T]) Remove(prefix string) {
	if _, ok := t.Get(prefix); ok {
		t.count--
	}
	prefix = TemplatePrefix(prefix)
	t.words.Remove(wordPattern(prefix))
	delete(t.open, prefix)
}

// Match returns the value of the best template for a name without decoration (see [address.Plain]).
func (t *Templates[T]) Match(name string) (value T, ok bool) {
	best, ok := t.words.Match(name)
	if len(t.open) == 0 {
		return best.value, ok
	}
	name = slashesToDots(name)
	for prefix, v := range t.open {
		if len(prefix) > best.length && strings.HasPrefix(name, prefix) {
			best, ok = template[T]{len(prefix), v}, true
		}
	}
	return best.value, ok
}

// Any reports whether f returns true for a template that matches a name without decoration.
func (t *Templates[T]) Any(name string, f func(T) bool) bool {
	if _, ok := t.words.MatchFunc(name, func(x template[T]) bool { return f(x.value) }); ok || len(t.open) == 0 {
		return ok
	}
	name = slashesToDots(name)
	for prefix, v := range t.open {
		if strings.HasPrefix(name, prefix) && f(v) {
			return true
		}
	}
	return false
}

// PrefixOf returns the prefix that a link route's pattern stands for. It reports false for any other pattern.
func PrefixOf(p address.Pattern) (prefix string, ok bool) {
	text := string(p.Normal())
	prefix, ok = strings.CutSuffix(text, ".#")
	return prefix, ok || text == "#"
}
