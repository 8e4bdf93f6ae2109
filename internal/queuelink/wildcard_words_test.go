package queuelink

import (
	"testing"

	"qdrouter/address"
)

// allTexts returns every text of one to most words.
func allTexts(most int, words ...string) []string {
	texts := words
	if most > 1 {
		for _, rest := range allTexts(most-1, words...) {
			for _, first := range words {
				texts = append(texts, first+"."+rest)
			}
		}
	}
	return texts
}

func TestWordsMatchAsAnAddressPatternDoes(t *testing.T) {
	names := allTexts(5, "a", "b")
	for _, wildcard := range allTexts(5, "a", "b", "*", "#") {
		var pattern address.Patterns[bool]
		pattern.Add(address.Pattern(wildcard), true)
		for _, name := range names {
			if _, want := pattern.Match(name); WordsOf(wildcard).Matches(WordsOf(name)) != want {
				t.Fatalf("%s matches %s: want %v", wildcard, name, want)
			}
		}
	}
}

// A template that wins a name of another template's wildcard is never overlooked.
func TestEveryTemplateThatTakesAWildcardsNameIsFound(t *testing.T) {
	prefixes, names := append(allTexts(3, "a", "b", "*"), "#", "a.#", "#.a", "a.#.*.a"), allTexts(4, "a", "b", "c")
	for _, wildcard := range allTexts(3, "a", "b", "*", "#") {
		words := WordsOf(wildcard)
		for _, own := range prefixes {
			var alone Templates[string]
			alone.Set(own, own)
			if _, covered := alone.Match(wildcard); !covered {
				continue
			}
			for _, other := range prefixes {
				if other == own || (NewWildcardScope(own).YieldsTo(other) && words.LosesTo(WordsOf(own), WordsOf(other))) {
					continue
				}
				var both Templates[string]
				both.Set(own, own)
				both.Set(other, other)
				for _, name := range names {
					if winner, _ := both.Match(name); winner == other && words.Matches(WordsOf(name)) {
						t.Fatalf("%s takes %s from the wildcard %s of %s", other, name, wildcard, own)
					}
				}
			}
		}
	}
}
