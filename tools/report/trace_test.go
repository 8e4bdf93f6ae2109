package report

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

// A path follows each router's next hop. An edge router knows only its uplink.
func TestPaths(t *testing.T) {
	w := routingTables{
		"A":  {"B": {"B", 1}, "C": {"B", 3}},
		"B":  {"A": {"A", 1}, "C": {"C", 2}, "D": {"C", 1}},
		"C":  {"A": {"B", 3}, "B": {"B", 2}, "D": {"B", 1}},
		"E1": {"": {router: "A"}},
		"E2": {"": {router: "C"}},
		"E3": {"": {router: "gone"}},
	}
	for _, tt := range []struct{ from, to, want string }{
		{"A", "A", "A 0"},
		{"A", "C", "A B C 3"},
		{"E1", "E2", "E1 A B C E2 3"},
		{"E1", "E1", "E1 0"},
		{"C", "E1", "C B A E1 3"},
		{"A", "nobody", "0"},
		{"A", "E3", "0"},
		{"B", "D", "0"}, // a routing loop while the topology changes
	} {
		hops, cost := w.path(tt.from, tt.to)
		if got := strings.TrimSpace(fmt.Sprint(strings.Join(hops, " "), " ", cost)); got != tt.want {
			t.Errorf("from %s to %s it goes %q, want %q", tt.from, tt.to, got, tt.want)
		}
	}
}

func TestMessageWithoutAnOutcomeMayBeDelivered(t *testing.T) {
	r := traceResult{address: "a"}
	r.sendTestMessage(t.Context(), nil, nil, func(context.Context, string) (string, error) { return "", context.DeadlineExceeded })
	if !strings.Contains(r.sent, "a receiver may have it") || !strings.Contains(r.sent, context.DeadlineExceeded.Error()) {
		t.Errorf("the result is %q", r.sent)
	}
}
