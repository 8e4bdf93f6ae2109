package address

import (
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// readByEarlierReleases strips each decoration once, as Qpid Dispatch 1.19 and earlier releases do at every stage.
func readByEarlierReleases(s string) string {
	if m := regexp.MustCompile(`^[^:/]+:/(/[^/]*/|$|[^/])`).FindStringSubmatch(s); m != nil {
		if s = s[len(m[0]):]; len(m[1]) == 1 {
			s = m[1] + s
		}
	}
	return regexp.MustCompile(`[./]$`).ReplaceAllString(strings.TrimPrefix(s, "/"), "")
}

// RT E40, CFG U3: no later stage reads a name as another, and an address that had one meaning keeps it.
func TestNameIsFinal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		written := strings.Join(rapid.SliceOf(rapid.SampledFrom([]string{"a", ":", "/", ".", ":/", "://", "_$temp.", "_local/"})).Draw(t, "parts"), "")
		name := NameOf(written)
		for _, n := range []Name{name, Space("acme/").Qualify(name)} {
			if NameOf(n.String()) != n || readByEarlierReleases(n.String()) != n.String() {
				t.Fatalf("%q has the name %q, which is read as %q and %q", written, n, NameOf(n.String()), readByEarlierReleases(n.String()))
			}
		}
		if once := readByEarlierReleases(written); readByEarlierReleases(once) == once && once != name.String() {
			t.Fatalf("%q has the name %q, and had the name %q", written, name, once)
		}
	})
}

func TestInvalidUTF8IsRefused(t *testing.T) {
	if _, err := Parse("m\xfcller"); err != ErrNotUTF8 {
		t.Errorf("Parse returns %v", err)
	}
	if _, err := NewSpace("m\xfcller"); err == nil {
		t.Error("NewSpace accepts the name")
	}
}
