package relevance

import (
	"strings"
	"testing"
)

func TestSimilarNames(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want bool
	}{
		{"events", "Events", true}, {"events", "queue://events", true}, {"a.b", "a/b", true}, {"orders,", "orders", true}, {"orders\u00a0", "orders", true},
		{"order", "orders", true}, {"ordres", "orders", true}, {"größe", "grüße", true},
		{"orders", "A.very.long.prefix::Orders.", true}, {"orders", "a.very.long.prefixorders", false}, {"long.prefix.orders", "orders", true},
		{"shard.1", "shard.2", false}, {"shard1", "shard12", false}, {"in", "on", false}, {"orders", "borders.eu", false}, {"...", "//", false},
	} {
		if got := Normalize(tt.a).Match(tt.b).IsSimilar(); got != tt.want {
			t.Errorf("%q and %q: similar is %v, want %v", tt.a, tt.b, got, tt.want)
		}
	}
}

// A query compares the address with the name of every link.
func TestOnlyTheEndOfALongNameIsExamined(t *testing.T) {
	orders, long := Normalize("orders"), strings.Repeat("Word.", 1000)
	if allocations := testing.AllocsPerRun(10, func() { orders.Match(long) }); allocations > 1 {
		t.Errorf("a comparison allocates %v times, want at most once", allocations)
	}
}
