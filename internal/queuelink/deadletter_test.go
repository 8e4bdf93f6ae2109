package queuelink

import (
	"strings"
	"testing"

	"qdrouter/address"
)

// QUEUE 3.19.
func TestDeadLetterNameIsPlainAndNamesItsSource(t *testing.T) {
	for source, want := range map[string]string{
		"orders":                   "orders.dead",
		"acme/orders":              "acme/orders.dead",
		"news::billing":            "news.$dead/billing",
		"news::a/b":                "news.$dead/a%2Fb",
		"news::billing.":           "news.$dead/billing%2E",
		"news::billing.dead":       "news.$dead/billing.dead",
		"news.#::billing":          "news.%23.$dead/billing",
		"a::b::c":                  "a%3A%3Ab.$dead/c",
		"topic://news::billing":    "topic%3A//news.$dead/billing",
		"news/$sub/a/b":            "news.$dead/a/b",
		"news/$sub//shared":        "news.$dead//shared",
		"news/$sub/ID::1/*":        "news.$dead/ID%3A%3A1/%2A",
		"news/$sub/$sub/a%2Fb":     "news.$dead/%24sub/a%252Fb",
		"news/$sub/app/d/acme%2F~": "news.$dead/app/d/acme%252F~",
	} {
		got := DeadLetterName(source)
		_, _, isDeclared := SplitDeclared(got)
		if got != want || address.Plain(got) != got || isDeclared || IsWildcard(got) || strings.Contains(got, SubscriptionMark) {
			t.Errorf("%q has the dead-letter queue %q, want the plain name %q", source, got, want)
		}
		if back := DeadLetterSource(got); back != source {
			t.Errorf("%q has the source %q, want %q", got, back, source)
		}
		if next, earlier := DeadLetterName(got), DeadLetterSource(source); next != "" || earlier != "" {
			t.Errorf("%q is in a chain from %q to %q", source, earlier, next)
		}
	}
}
