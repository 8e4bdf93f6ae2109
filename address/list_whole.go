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
// compares bytes. The list must allow the words before the first "#" in one spelling, and whatever
// may follow them. In a list of patterns, an item that contains the pattern is enough too.
func (l *List) Missing(p Pattern, user string) (items []string) {
	words := p.normalTokens()
	if l.HasAll() {
		return nil
	}
	if l != nil && l.patterns {
		if _, isCovered := l.Covers(Pattern(strings.Join(words, ".")), user); isCovered {
			return nil
		}
	}
	head := slices.Clone(words)
	if i := slices.Index(words, "#"); i >= 0 {
		head = head[:i]
	}
	for i, word := range head {
		if word == "*" {
			head[i] = AnyWord
		}
	}
	items = []string{"*"}
	for i, start := range spellings(head) {
		var lacking []string
		if mayEnd := len(words) <= len(head)+1; mayEnd && !l.Has(start, user) {
			lacking = append(lacking, start)
		}
		for _, next := range []string{start + ".", start + "/"} {
			if len(head) < len(words) && !l.HasAllAfter(next, user) {
				lacking = append(lacking, next+"*")
			}
		}
		if lacking == nil {
			return nil
		}
		if i == 0 || len(lacking) < len(items) {
			items = lacking
		}
	}
	if l != nil && l.patterns {
		return []string{strings.Join(words, ".")}
	}
	if before, _, hasWildcard := strings.Cut(items[0], AnyWord); hasWildcard {
		return []string{before + "*"}
	}
	return items
}

// maxHostWords is the most words of a tenant's host name that [spellings] considers.
const maxHostWords = 8

// spellings returns words joined by slashes, by dots, and as a host name with dots that a path follows.
func spellings(words []string) (all []string) {
	if len(words) == 0 {
		return nil
	}
	for host := 1; host < min(len(words), maxHostWords+1); host++ {
		all = append(all, strings.Join(words[:host], ".")+"/"+strings.Join(words[host:], "/"))
	}
	return append(all, strings.Join(words, "."))
}
