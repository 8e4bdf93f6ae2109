package router

import (
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

func sourceList(items string) *Rights {
	return &Rights{Sources: address.NewList(strings.Fields(items))}
}

func sourcePatterns(items string) *Rights {
	return &Rights{Sources: address.NewPatternList(strings.Fields(items))}
}

// QUEUE 2.10
func TestSourcesThatHaveEveryName(t *testing.T) {
	for i, c := range []struct {
		rights *Rights
		want   bool
	}{
		{sourceList("*"), true}, {sourcePatterns("#"), true}, {sourcePatterns("* *.*.#"), true},
		{sourceList("site/*"), false}, {sourcePatterns("*.*.*"), false}, {sourcePatterns("*.*.#"), false}, {sourcePatterns("* *.* *.*.* *.*.*.*"), false},
	} {
		if got := hasAllAfter(c.rights.Sources, "", "alice"); got != c.want {
			t.Errorf("case %d: %v, want %v", i, got, c.want)
		}
	}
}

// QUEUE 2.10
func TestSourcesThatHaveATemplate(t *testing.T) {
	for _, c := range []struct {
		rights           *Rights
		allowed, refused string
	}{
		{sourceList("*"), "site # * a-", ""},
		{sourceList("site/*"), "site/jobs site/a/b site/jobs- site/*/in", "site payroll # * */jobs site/#"},
		{sourceList("site site/*"), "site/jobs", "site"},
		{sourceList("site*"), "site site- site/#", "sit"},
		{sourceList("${user}.*"), "alice.jobs", "alice bob.jobs"},
		{sourcePatterns("site.#"), "site site/jobs site/#", "site- *"},
		{sourcePatterns("site.*.#"), "site/jobs", "site site/#"},
		{sourcePatterns("site site.*"), "", "site site/jobs"},
		{sourcePatterns("site-.#"), "", "site-"},
	} {
		for want, prefixes := range map[bool]string{true: c.allowed, false: c.refused} {
			for prefix := range strings.FieldsSeq(prefixes) {
				if got := hasTemplate(c.rights.Sources, queuelink.TemplatePrefix(prefix), "alice"); got != want {
					t.Errorf("%q among %q: %v, want %v", prefix, prefixes, got, want)
				}
			}
		}
	}
}
