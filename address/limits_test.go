package address

import (
	"slices"
	"strings"
	"testing"
)

func words(word string, count int) string { return strings.Repeat(word+".", count) }

// RT E40a.
func TestNamesAndPatternsAreLimited(t *testing.T) {
	for text, want := range map[string]error{
		"*." + strings.Repeat("a", MaxBytes-2): nil, "*." + strings.Repeat("a", MaxBytes-1): ErrTooLong,
		words("*", MaxWords): nil, words("*", MaxWords) + "a": ErrTooLong,
	} {
		_, ofName := Parse(text)
		_, ofPattern := ParsePattern("", text)
		_, ofPrefix := ParsePattern(text, "")
		_, _, ofTenant := Space("t/").Parse(text)
		if ofName != want || ofPattern != want || ofPrefix != want || ofTenant != ErrTooLong {
			t.Errorf("%d bytes: got %v, %v, %v and for a tenant %v, want %v", len(text), ofName, ofPattern, ofPrefix, ofTenant, want)
		}
	}
}

func TestPatternCost(t *testing.T) {
	for p, want := range map[Pattern]int{"a.b": 0, "a/#": 0, "a.*": 1, "a.*.b.#": 2, "a.#.*": 1, "#.a": 1 + MaxWords, "*.#.a.#.b.#": 2 + 3*MaxWords} {
		if got := p.Cost(); got != want {
			t.Errorf("%s costs %d, want %d", p, got, want)
		}
	}
}

func TestListEntersASpace(t *testing.T) {
	for want, lists := range map[bool][2][]string{
		true:  {{"*", "ac*", "acme/q", "acme/site/*", "${user}/*"}, {"#", "*.q", "acme.site.#", "${user}.#", "acme.${user}"}},
		false: {{"acme", "acme2/*", "site/*", "x/${user}*"}, {"site.#", "acme2.*"}},
	} {
		for i, build := range []func([]string) *List{NewList, NewPatternList} {
			for _, item := range lists[i] {
				if got := build([]string{item}).Enters("acme/", "acme"); got != want {
					t.Errorf("%s: got %v", item, got)
				}
			}
		}
	}
}

// FuzzMatch compares a match with the set of positions that each word of the pattern can reach.
func FuzzMatch(f *testing.F) {
	f.Add("#.*.a.#.#", "x.a")
	f.Add(words("#.a", MaxWords/2), words("a", MaxWords-1)+"b")
	f.Add("#."+words("*", 4*MaxWords), "amqp:/a")
	f.Fuzz(func(t *testing.T, pattern, written string) {
		p, badPattern := ParsePattern("", pattern)
		name, badName := Parse(written)
		if badPattern != nil || badName != nil {
			return
		}
		tokens := splitTokens(name.String())
		if len(tokens) > MaxWords || p.Cost() > MaxWords*MaxWords {
			t.Fatalf("%d words and a cost of %d have passed", len(tokens), p.Cost())
		}
		reached := append([]bool{true}, make([]bool, len(tokens))...)
		for _, word := range p.Tokens() {
			for i := len(tokens); i >= 0; i-- {
				if word == "#" {
					reached[i] = slices.Contains(reached[:i+1], true)
				} else {
					reached[i] = i > 0 && reached[i-1] && (word == "*" || word == tokens[i-1])
				}
			}
		}
		var all Patterns[bool]
		all.Add(p, true)
		if _, got := all.Match(name.String()); got != reached[len(tokens)] {
			t.Errorf("%q matches %q: %v", p, name, got)
		}
	})
}
