package address

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// CFG U2a: every list that allows all addresses is narrowed, and no other.
func TestListThatHasAllIsNarrowed(t *testing.T) {
	for _, tt := range []struct {
		build   func([]string) *List
		items   string
		hasAll  bool
		remains string
	}{
		{NewList, "*", true, "acme/*"},
		{NewList, "news * E", true, "news E acme/*"},
		{NewList, "site/* #", false, "site/* #"},
		{NewList, "${user}*", false, "${user}*"},
		{NewPatternList, "#", true, "acme/*"},
		{NewPatternList, "*.#", true, "acme/*"},
		{NewPatternList, "#/*", true, "acme/*"},
		{NewPatternList, "#.# news", true, "acme/*"},
		{NewPatternList, "* *.*.#", true, "acme/*"},
		{NewPatternList, "*.*.#", false, "*.*.#"},
		{NewPatternList, "*.*.*", false, "*.*.*"},
		{NewPatternList, "* *.* *.*.* *.*.*.*", false, "* *.* *.*.* *.*.*.*"},
	} {
		l := tt.build(strings.Fields(tt.items))
		narrowed, ok := l.Narrowed("acme/*")
		if got := strings.Join(narrowed.items, " "); l.HasAll() != tt.hasAll || ok != tt.hasAll || got != tt.remains {
			t.Errorf("%q: has all %t, narrowed %t to %q; want %t and %q", tt.items, l.HasAll(), ok, got, tt.hasAll, tt.remains)
		}
	}
	if narrowed, ok := (*List)(nil).Narrowed("acme/*"); narrowed != nil || ok {
		t.Error("an absent list is narrowed")
	}
}

// EDGE 4.7: a list that misses nothing of a pattern allows every address that the pattern matches, in some spelling.
func TestListThatMissesNothingHasEveryMatch(t *testing.T) {
	text := func(t *rapid.T, words ...string) string {
		s := rapid.SampledFrom(words).Draw(t, "word")
		for range rapid.IntRange(0, 2).Draw(t, "further words") {
			s += rapid.SampledFrom([]string{".", "/"}).Draw(t, "separator") + rapid.SampledFrom(words).Draw(t, "word")
		}
		return s
	}
	addresses := []string{"a", "b", "ab"}
	for i := 0; len(addresses) < 3+18+108+648; i++ {
		for _, more := range []string{".a", ".b", ".ab", "/a", "/b", "/ab"} {
			addresses = append(addresses, addresses[i]+more)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		build := rapid.SampledFrom([]func([]string) *List{NewList, NewPatternList}).Draw(t, "kind")
		items := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) string { return text(t, "a", "a*", "*", "#", UserToken) }), 1, 6).Draw(t, "items")
		p, user := Pattern(text(t, "a", "b", "*", "#")), rapid.SampledFrom([]string{"a", "a.b"}).Draw(t, "user")
		l := build(items)
		var route Patterns[bool]
		route.Add(p, true)
		if l.Missing(p, user) != nil {
			return
		}
		dotted, allowed := strings.NewReplacer("/", "."), map[string]bool{}
		for _, address := range addresses {
			allowed[dotted.Replace(address)] = allowed[dotted.Replace(address)] || l.Has(address, user)
		}
		for _, address := range addresses {
			if matches, _ := route.Match(address); matches && !allowed[dotted.Replace(address)] {
				t.Fatalf("%q misses nothing of %s for %s, but lacks %s", items, p, user, address)
			}
		}
	})
}
