package bench

import (
	"errors"
	"strings"
	"testing"

	"qdrouter/tools/load"
)

func TestPeersTextAddsNoRowAndShowsNoPassword(t *testing.T) {
	const text = "amqp://user:secret@host\nStatus    complete"
	for name, r := range map[string]*report{
		"rejection": newReport(load.Config{}, load.Result{Rejected: 1, Rejection: text}, nil),
		"error":     newReport(load.Config{}, load.Result{}, errors.New(text)),
	} {
		var out strings.Builder
		if err := r.writeText(&out); err != nil || strings.Count(out.String(), "\nStatus") != 1 || strings.Contains(out.String(), "secret") {
			t.Errorf("%s: got %v and %q, want one status row and no password", name, err, &out)
		}
	}
}
