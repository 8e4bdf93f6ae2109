package address

import (
	"crypto/rand"
	"slices"
	"strings"
)

// This file decides whether a list allows a whole set of addresses: all that start with a text, or
// all that a pattern matches.

// AnyWord is a word that no policy spells out, so that only a wildcard matches it.
var AnyWord = "\x00" + rand.Text()[:15]

// HasAll reports whether the list allows every address.
func (l *List) HasAll() bool { return l.HasAllAfter("", "") }

// HasAllAfter reports whether the list allows a user every address that starts with text. A pattern
// may require a number of words, so it tests addresses of several lengths.
func (l *List) HasAllAfter(text, user string) bool {
	return !slices.ContainsFunc([]int{0, 1, 2, 3, 32}, func(more int) bool {
		return !l.Has(text+AnyWord+strings.Repeat("/"+AnyWord, more), user)
	})
}

// Narrowed returns a list that has the item to instead of every address. A list of patterns loses
// its other items too. If l does not allow every address, the result is l, and ok is false.
func (l *List) Narrowed(to string) (_ *List, ok bool) {
	if !l.HasAll() {
		return l, false
	}
	var others []string
	if !l.patterns {
		others = slices.DeleteFunc(slices.Clone(l.items), func(item string) bool { return NewList([]string{item}).HasAll() })
	}
	return NewList(append(others, to)), true
}

// Missing returns the items that the list lacks to allow a user the addresses that a pattern matches,
// or nil. A pattern matches its words with a dot or a slash between them, whereas a list of addresses
// compares bytes. The list must allow the pattern's leading words in one spelling, and whatever may
// follow them. In a list of patterns, one item must suffice.
func (l *List) Missing(p Pattern, user string) (items []string) {
	words := p.normalTokens()
	switch {
	case l.HasAll():
		return nil
	case l != nil && l.patterns:
		if l.hasPattern(words, user) {
			return nil
		}
		return []string{strings.Join(words, ".")}
	case len(words) == 0 || isWildcard(words[0]):
		return []string{"*"}
	}
	fixed := slices.IndexFunc(words, isWildcard)
	if fixed < 0 {
		fixed = len(words)
	}
	for _, start := range spellings(words[:fixed]) {
		var lacking []string
		if mayEnd := fixed == len(words) || slices.Equal(words[fixed:], []string{"#"}); mayEnd && !l.Has(start, user) {
			lacking = append(lacking, start)
		}
		for _, next := range []string{start + ".", start + "/"} {
			if fixed < len(words) && !l.HasAllAfter(next, user) {
				lacking = append(lacking, next+"*")
			}
		}
		if lacking == nil {
			return nil
		}
		if items == nil || len(lacking) < len(items) {
			items = lacking
		}
	}
	return items
}

// maxHostWords is the most words of a tenant's host name that [spellings] considers.
const maxHostWords = 8

// spellings returns words joined by slashes, by dots, and as a host name with dots that a path follows.
func spellings(words []string) (all []string) {
	for host := 1; host < min(len(words), maxHostWords+1); host++ {
		all = append(all, strings.Join(words[:host], ".")+"/"+strings.Join(words[host:], "/"))
	}
	return append(all, strings.Join(words, "."))
}

// hasPattern reports whether an item of a list of patterns matches every address that the words of
// another pattern match. An item with a user's name of several words does not, because it allows
// only that spelling of the name.
func (l *List) hasPattern(words []string, user string) bool {
	text := strings.Join(words, ".")
	if len(words) == 1 && !isWildcard(text) {
		return l.Has(text, user)
	}
	exact, ok := l.Covers(Pattern(text), user)
	return ok && !strings.ContainsAny(text[:exact], separators)
}
