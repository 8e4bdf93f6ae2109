// Package wildcard finds all the patterns that match a name. Patterns have the syntax of
// [address.Pattern].
//
// Clients choose the patterns, so the cost of one must not depend on its wildcards. A name has few
// words, and a set of positions in it fits an integer. Testing a pattern therefore takes one step
// for each of its words, and never backtracks.
package wildcard

import (
	"slices"

	"qdrouter/address"
	"qdrouter/internal/base/termindex"
)

// maxWords is the length of the longest name that an [Index] can look up.
const maxWords = 63

// An Index finds the items whose wildcard patterns match a name, without testing every pattern. The
// zero value is empty.
type Index[T any] struct {
	entries termindex.Index[*entry[T]] // each pattern is indexed under one of its words
	words   map[string]*word
}

type entry[T any] struct {
	item  T
	words []*word
}

// A word is shared by the patterns that have it.
type word struct {
	positions uint64 // bit i is set if it is word i of the name that is being looked up
	uses      int
}

// oneWord and anyWords stand for the wildcards "*" and "#" in a pattern. Their fields are not used.
var oneWord, anyWords = new(word), new(word)

var anywhere = termindex.NewAttribute("word")

// Add adds an item, and returns the function that removes it.
func (x *Index[T]) Add(p address.Pattern, item T) (remove func()) {
	if x.words == nil {
		x.words = map[string]*word{}
	}
	e, texts := &entry[T]{item: item}, p.Tokens()
	var clauses []termindex.Clause
	for _, text := range texts {
		w := x.words[text]
		switch {
		case text == "*":
			w = oneWord
		case text == "#":
			w = anyWords
		default:
			if w == nil {
				w = new(word)
				x.words[text] = w
			}
			w.uses++
			clauses = append(clauses, termindex.Clause{anywhere.Term([]byte(text))})
		}
		e.words = append(e.words, w)
	}
	listed := x.entries.Add(e, clauses)
	return func() {
		x.entries.Remove(listed)
		for _, text := range texts {
			if w := x.words[text]; w != nil {
				if w.uses--; w.uses == 0 {
					delete(x.words, text)
				}
			}
		}
	}
}

// Find appends to found the items whose patterns match a name of at most maxWords, once each.
// tested is the number of patterns that it has compared.
func (x *Index[T]) Find(found []T, name string) (_ []T, tested int) {
	texts := address.Pattern(name).Tokens()
	for i, text := range texts {
		if w := x.words[text]; w != nil {
			if w.positions == 0 {
				defer func() { w.positions = 0 }()
			}
			w.positions |= 1 << i
		}
	}
	candidates := x.entries.Find(nil, x.termsOf(texts))
	for _, e := range candidates {
		if matches(e.words, len(texts)) {
			found = append(found, e.item)
		}
	}
	return found, len(candidates)
}

// Count returns the number of patterns that Find would compare with a name. Its cost does not
// depend on that number.
func (x *Index[T]) Count(name string) int {
	return x.entries.Count(x.termsOf(address.Pattern(name).Tokens()))
}

// termsOf returns a term for each different word of a name that some pattern has.
func (x *Index[T]) termsOf(texts []string) (terms []termindex.Term) {
	for i, text := range texts {
		if x.words[text] != nil && !slices.Contains(texts[:i], text) {
			terms = append(terms, anywhere.Term([]byte(text)))
		}
	}
	return terms
}

// matches compares a pattern with the name that is being looked up, which has that many words.
func matches(pattern []*word, length int) bool {
	reached := uint64(1) // bit i is set if the pattern so far matches the first i words
	for _, w := range pattern {
		switch w {
		case oneWord:
			reached <<= 1
		case anyWords:
			reached |= -reached // all bits from the lowest one on
		default:
			reached = (reached & w.positions) << 1
		}
		if reached == 0 {
			return false
		}
	}
	return reached&(1<<length) != 0
}
