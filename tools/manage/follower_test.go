package manage

import (
	"testing"

	"qdrouter/management/client"
	"qdrouter/tools/report"
)

func TestRedirectedText(t *testing.T) {
	const missing, advice = "There is no queue 'q'", "Ask router A"
	for _, tt := range []struct {
		status            int
		only              bool
		description, want string
	}{
		{client.StatusNotFound, true, missing, advice},
		{client.StatusNotFound, false, missing, missing + " at this router. " + advice},
		{client.StatusBadRequest, false, "queue: not the leader", advice},
		{client.StatusBadRequest, true, "Invalid value", "Invalid value"},
	} {
		redirects := []report.Redirect{{Refusal: "not the leader", Advice: advice, Only: tt.only}}
		if got := redirectedText(&client.StatusError{Status: tt.status, Description: tt.description}, redirects); got != tt.want {
			t.Errorf("%q: got %q, want %q", tt.description, got, tt.want)
		}
	}
}
