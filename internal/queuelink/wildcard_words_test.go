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
