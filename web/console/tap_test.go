package console

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
	"qdrouter/management/client/feed"
)

func TestTapUpdateIsBounded(t *testing.T) {
	u := feed.Update{Gaps: []feed.Gap{{Router: "A", Skipped: 40}, {Router: "B", Reason: "it has stopped"}}}
	for i := range maxTapLines + 2 {
		u.Lines = append(u.Lines, tap.Line{MessageID: fmt.Sprint(i)})
	}
	update := tapUpdate(u)
	value, _ := update.Get("lines")
	if lines := value.([]any); len(lines) != maxTapLines || lines[0].(client.Map).Text("messageId") != "2" {
		t.Errorf("got %d lines from %v, want the latest %d", len(lines), lines[0], maxTapLines)
	}
	const want = `"skipped": 42, "gaps": ["Lines of router B are missing: it has stopped."]}`
	if got := string(client.AppendJSON(nil, update, client.OneLine)); !strings.HasSuffix(got, want) {
		t.Errorf("the update ends with %s, want %s", got[len(got)-len(want):], want)
	}
}

func TestTapNamesADispatchRouter(t *testing.T) {
	const want = `{"tapped": 1, "untapped": [{"router": "B", "reason": "it runs Qpid Dispatch, which has no taps"}]}`
	if got := string(client.AppendJSON(nil, tapCoverage(feed.Coverage{Tapped: []string{"A"}, Untapped: map[string]error{"B": feed.ErrUnsupported}}), client.OneLine)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
