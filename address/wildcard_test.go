package address

import (
	"strings"
	"testing"
)

func TestListCoversAWildcard(t *testing.T) {
	const denied = -1
	for _, tt := range []struct {
		patterns      bool
		item, pattern string
		want          int
	}{
		{false, "*", "a.#", 0},
		{false, "a*", "a.#", 1},
		{false, "a.*", "a.b.#", 2},
		{false, "a.b*", "a.*", denied},
		{false, "a.#", "a.#", denied},
		{false, "a.${user}.*", "a.bob.#", 6},
		{false, "a.${user}", "a.bob.#", denied},
		{true, "a.#", "a.*.b.#", 0},
		{true, "a.*", "a.*", 0},
		{true, "a.*", "a.#", denied},
		{true, "a.*.#", "a.#.*", 0},
		{true, "a.b.#", "a.*.c", denied},
		{true, "#.b", "a.#.b", 0},
		{true, "${user}.#", "bob.*", 3},
		{true, "${user}.*", "bob.#", denied},
		{true, "#.${user}", "a.*.bob", 0},
	} {
		l := NewList([]string{tt.item})
		if tt.patterns {
			l = NewPatternList([]string{tt.item})
		}
		got, ok := l.Covers(Pattern(tt.pattern), "bob")
		if !ok {
			got = denied
		}
		if got != tt.want {
			t.Errorf("%q for the item %q: got %d, want %d", tt.pattern, tt.item, got, tt.want)
		}
	}
}

// Whatever a list covers, it allows: this compares all short items, patterns and names.
func TestCoveredWildcardMatchesOnlyAllowedNames(t *testing.T) {
	texts := func(most int, words ...string) []string {
		all, last := words, words
		for range most - 1 {
			var longer []string
			for _, text := range last {
				for _, word := range words {
					longer = append(longer, text+"."+word, text+"/"+word)
				}
			}
			all, last = append(all, longer...), longer
		}
		return all
	}
	names, covered := texts(4, "a", "b"), 0
	for _, item := range texts(2, "a", "*", "#", UserToken) {
		for _, l := range []*List{NewList([]string{item}), NewPatternList([]string{item})} {
			for _, pattern := range texts(3, "a", "b", "*", "#") {
				var one Patterns[bool]
				one.Add(Pattern(pattern), true)
				for _, user := range []string{"b", "a.b", "*"} {
					exact, ok := l.Covers(Pattern(pattern), user)
					for i := 0; ok && i < len(names); i++ {
						if _, matches := one.Match(names[i]); matches && strings.HasPrefix(names[i], pattern[:exact]) {
							if covered++; !l.Has(names[i], user) {
								t.Fatalf("the item %q covers %q for %q, and does not allow %q", item, pattern, user, names[i])
							}
						}
					}
				}
			}
		}
	}
	if covered == 0 {
		t.Fatal("no item covers a pattern")
	}
}

func TestListIsExceededBy(t *testing.T) {
	for _, c := range []struct {
		pattern, address, user string
		want                   bool
	}{
		{"a.*", "a.#", "u", true},
		{"a.*", "a.*", "u", false},
		{"a.#", "a.b.#", "u", false},
		{"in.*.${user}", "in.*.u@example.com", "u@example.com", false},
		{"in.#.${user}", "in.#.u@example.com", "u@example.com", false},
		{"in.*.${user}", "in.#.u@example.com", "u@example.com", true},
		{"in.#.${user}", "in.#.xu@example.com", "u@example.com", true},
		{"in.${user}", "in.#", "#", true},
		{"in.${user}", "in.*", "*", true},
	} {
		if got := NewPatternList([]string{c.pattern}).IsExceededBy(c.address, c.user); got != c.want {
			t.Errorf("%q is exceeded by %q for %q: %v, want %v", c.pattern, c.address, c.user, got, c.want)
		}
	}
	if NewList([]string{"a.#"}).IsExceededBy("a.#", "u") {
		t.Error("an item that is no pattern is exceeded by itself")
	}
}
