package store

import (
	"errors"
	"strings"
	"testing"

	"qdrouter/internal/problem"
)

func TestProblemsOfAStore(t *testing.T) {
	for _, tt := range []struct {
		stats    Stats
		kind     problem.Kind
		severity problem.Severity
		text     string
	}{
		{Stats{Full: true}, problem.DiskFull, problem.Critical, "Broker b of router A is full"},
		{Stats{Failed: errors.New("input/output error")}, problem.StoreFailed, problem.Critical, "Broker b of router A has failed: input/output error"},
		{Stats{Damaged: 2}, problem.StoreDamaged, problem.Critical, "Broker b of router A has quarantined 2 messages"},
	} {
		var got []problem.Problem
		tt.stats.DetectProblems("b", "A", func(p problem.Problem) { got = append(got, p) })
		if len(got) != 1 || got[0].Kind != tt.kind || got[0].Severity != tt.severity || !strings.HasPrefix(got[0].Text, tt.text) {
			t.Errorf("%+v raises %+v, want only %s (%s): %s", tt.stats, got, tt.kind, tt.severity, tt.text)
		}
	}
	Stats{}.DetectProblems("b", "A", func(p problem.Problem) { t.Errorf("a healthy store raises %+v", p) })
}
