package address

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// TestPatternExample: the worked example of RT F12.
func TestPatternExample(t *testing.T) {
	var p Patterns[string]
	for _, c := range []struct {
		pattern Pattern
		dist    string
	}{
		{"a.b.c.d", "closest"}, {"#.b.c.d", "multicast"}, {"a/*/#/d", "closest"},
		{"*/b/c/d", "multicast"}, {"a.x.d", "closest"}, {"a.*.d", "multicast"},
	} {
		if !p.Add(c.pattern, c.dist) {
			t.Fatalf("pattern %q conflicts", c.pattern)
		}
	}
	for address, want := range map[string]string{
		"a.b.c.d": "closest", "b.c.d": "multicast", "f.a.b.c.d": "multicast", "a.c.d": "multicast",
		"a/c/c/d": "closest", "a/x/z/z/d": "closest", "a/x/d": "closest", "a.x.e": "none", "m.b.c.d": "multicast",
	} {
		got := "none"
		if d, ok := p.Match(address); ok {
			got = d
		}
		if got != want {
			t.Errorf("%q is %s, want %s", address, got, want)
		}
	}
}

// TestPatternPrecedence: which of several patterns wins, token by token from the left (RT F9,
// F10).
func TestPatternPrecedence(t *testing.T) {
	tests := []struct {
		patterns []string
		address  string
		want     string // "" = no match
	}{
		{[]string{"a.#", "*.b"}, "a.b", "a.#"},
		{[]string{"a/#"}, "a", "a/#"},
		{[]string{"a/#"}, "a/b/c", "a/#"},
		{[]string{"a/#"}, "ab", ""},
		{[]string{"a"}, "a/b", ""},
		{[]string{"#"}, "_local/x", "#"},
		{[]string{"#", "*"}, "a", "*"},
		{[]string{"#", "*"}, "a.b", "#"},
		{[]string{"a.*.c", "a.b.*"}, "a.b.c", "a.b.*"},
		{[]string{"a.*.c", "a.b.d"}, "a.b.c", "a.*.c"},
		{[]string{"a.b*"}, "a.bc", ""},
		{[]string{"a.b*"}, "a.b*", "a.b*"},
		{[]string{"a.#b"}, "a.x.b", ""},
		{[]string{"#.b"}, "b", "#.b"},
		{[]string{"#.b", "#.c"}, "x.y.c", "#.c"},
		{[]string{"a.#.b.#"}, "a.b", "a.#.b.#"},
		{[]string{"a.#.b.#"}, "a.x.b.b.y", "a.#.b.#"},
		{[]string{"a.#.b.#"}, "a.x", ""},
		{[]string{"*.#"}, "a", "*.#"},
		{[]string{"#.*"}, "a.b.c", "#.*"},
	}
	for _, tt := range tests {
		var p Patterns[string]
		for _, s := range tt.patterns {
			p.Add(Pattern(s), s)
		}
		if got, ok := p.Match(tt.address); got != tt.want || ok != (tt.want != "") {
			t.Errorf("%q among %q = %q, %v, want %q", tt.address, tt.patterns, got, ok, tt.want)
		}
	}
}

// TestPatternNormal: wildcards have one order (RT F11).
func TestPatternNormal(t *testing.T) {
	for in, want := range map[string]string{
		"a.b": "a b", "#.*": "* #", "#.#": "#", "#.*.#.*": "* * #", "#.#.#": "#", "*.#": "* #",
		"a.#.*.b": "a * # b", "#.*.*": "* * #", "a/#/#/b": "a # b", "*.*": "* *", "": "", "a..b": "a b",
	} {
		if got := strings.Join(normalPattern(splitTokens(in)), " "); got != want {
			t.Errorf("normal form of %q = %q, want %q", in, got, want)
		}
	}
}

// TestPatternConflicts: two patterns with one normal form conflict; a removed one does not.
func TestPatternConflicts(t *testing.T) {
	var p Patterns[int]
	if !p.Add("a.#.*", 1) || p.Add("a/*/#", 2) || p.Add("a.*.#.#", 3) || !p.Add("a.*", 4) {
		t.Fatal("Add must refuse exactly the patterns whose normal form exists")
	}
	if v, _ := p.Match("a.b.c"); v != 1 {
		t.Errorf("a.b.c = %d", v)
	}
	p.Remove("nowhere")
	p.Remove("a.*.#")
	if _, ok := p.Match("a.b.c"); ok {
		t.Error("a removed pattern matches")
	}
	if v, _ := p.Match("a.b"); v != 4 {
		t.Errorf("a.b = %d", v)
	}
	if !p.Add("a.*.#", 5) {
		t.Error("a removed pattern conflicts")
	}
}

// slowRank ranks a pattern's match of an address, or returns nil if it does not match. Each token of the pattern adds 0 if exact, 1
// for '*', or 2 and the number of tokens consumed for '#'; the end adds -1. The lexicographically smaller rank is the better match.
func slowRank(pattern, address []string) []int {
	switch {
	case len(pattern) == 0 && len(address) == 0:
		return []int{-1}
	case len(pattern) == 0:
		return nil
	case pattern[0] == "#":
		for n := range len(address) + 1 {
			if rest := slowRank(pattern[1:], address[n:]); rest != nil {
				return append([]int{2 + n}, rest...)
			}
		}
		return nil
	case len(address) == 0 || pattern[0] != "*" && pattern[0] != address[0]:
		return nil
	}
	rest := slowRank(pattern[1:], address[1:])
	if rest == nil {
		return nil
	}
	if pattern[0] == "*" {
		return append([]int{1}, rest...)
	}
	return append([]int{0}, rest...)
}

// slowBest is the best of all patterns for an address.
func slowBest(list [][]string, address []string) (best []string) {
	var least []int
	for _, p := range list {
		if rank := slowRank(p, address); rank != nil && (least == nil || slices.Compare(rank, least) < 0) {
			best, least = p, rank
		}
	}
	return best
}

// The tree finds the same match as trying every pattern, after any additions and removals (RT F9 to F11).
func TestPatternsAgainstAll(t *testing.T) {
	token := rapid.SampledFrom([]string{"a", "b", "*", "#"})
	plain := rapid.SampledFrom([]string{"a", "b", "c"})
	separator := rapid.SampledFrom([]string{".", "/"})
	rapid.Check(t, func(t *rapid.T) {
		var p Patterns[string]
		have := map[string][]string{}
		for range rapid.IntRange(0, 12).Draw(t, "changes") {
			tokens := rapid.SliceOfN(token, 1, 4).Draw(t, "pattern")
			text := Pattern(strings.Join(tokens, separator.Draw(t, "separator")))
			normal := normalPattern(tokens)
			key := strings.Join(normal, " ")
			if rapid.IntRange(0, 3).Draw(t, "what") == 0 {
				p.Remove(text)
				delete(have, key)
				continue
			}
			if fresh := p.Add(text, key); fresh != (have[key] == nil) {
				t.Fatalf("add %q: %v, have %v", text, fresh, have)
			}
			have[key] = normal
		}
		var list [][]string
		for _, x := range have {
			list = append(list, x)
		}
		address := rapid.SliceOfN(plain, 0, 5).Draw(t, "address")
		want := slowBest(list, address)
		got, ok := p.Match(strings.Join(address, "."))
		if ok != (want != nil) || got != strings.Join(want, " ") {
			t.Fatalf("%q = %q, %v, want %q among %v", address, got, ok, want, list)
		}
	})
}

// A pattern's normal form matches the same addresses.
func TestNormalPatternMeansTheSame(t *testing.T) {
	token := rapid.SampledFrom([]string{"a", "b", "*", "#"})
	plain := rapid.SampledFrom([]string{"a", "b"})
	rapid.Check(t, func(t *rapid.T) {
		p := rapid.SliceOfN(token, 0, 6).Draw(t, "pattern")
		before := slices.Clone(p)
		n := normalPattern(p)
		if !slices.Equal(p, before) {
			t.Fatalf("%q was changed to %q", before, p)
		}
		if m := normalPattern(n); !slices.Equal(m, n) {
			t.Fatalf("the normal form %q has another %q", n, m)
		}
		address := rapid.SliceOfN(plain, 0, 6).Draw(t, "address")
		if (slowRank(p, address) == nil) != (slowRank(n, address) == nil) {
			t.Fatalf("%q and its normal form %q differ on %q", p, n, address)
		}
	})
}

// A long address that matches no pattern is rejected quickly.
func TestManyHashes(t *testing.T) {
	var p Patterns[int]
	p.Add("a/#/b/#/c/#/d/#/e/#/f", 1)
	p.Add("#/b/#/d/#/f/#", 2)
	p.Add("*/#/*/c/#/*/e/#/g", 3)
	address := strings.Repeat("a/b/c/d/e/", 1000)
	if _, ok := p.Match(address + "x"); ok {
		t.Error("matches")
	}
	if v, _ := p.Match(address + "f"); v != 1 {
		t.Errorf("matches %d, want 1", v)
	}
	if v, _ := p.Match("x/" + address + "f/x"); v != 2 {
		t.Errorf("matches %d, want 2", v)
	}
}

// The meaning of a prefix and of a pattern, and the invalid ones (RT F8, F13).
func TestParsePattern(t *testing.T) {
	for _, tt := range []struct {
		prefix, pattern string
		want            Pattern
		err             error
	}{
		{"a", "", "a/#", nil},
		{"/a.b/", "", "a.b/#", nil},
		{"", "*/a.", "*/a", nil},
		{"", "", "", ErrNeither},
		{"a", "b", "", ErrBoth},
		{"./", "", "", ErrPrefixTokens},
		{"", "/", "", ErrPatternTokens},
	} {
		if got, err := ParsePattern(tt.prefix, tt.pattern); got != tt.want || err != tt.err {
			t.Errorf("prefix %q, pattern %q: %q, %v, want %q, %v", tt.prefix, tt.pattern, got, err, tt.want, tt.err)
		}
	}
}

func TestKeyPrefixSelectsTheCandidatesOfAPattern(t *testing.T) {
	for _, c := range []struct {
		pattern   Pattern
		address   string
		candidate bool
	}{
		{"a/#", "a", true}, {"a/#", "a.b", true}, {"a.b/#", "/a//b/c", true}, {"a.b", "a/b", true}, {"a/*/c", "a.b.c", true}, {"#/c", "a.c", true},
		{"a/#", "ab", false}, {"a/b/#", "a", false}, {"a/*/c", "b.b.c", false},
	} {
		if got := strings.HasPrefix(SortKey(c.address), c.pattern.KeyPrefix()); got != c.candidate {
			t.Errorf("pattern %q, address %q: candidate is %t, want %t", c.pattern, c.address, got, c.candidate)
		}
	}
	if SortKey("a.b") == SortKey("a/b") {
		t.Error("two addresses have the same key")
	}
}
