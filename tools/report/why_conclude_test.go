package report

import (
	"slices"
	"testing"

	"qdrouter/internal/problem"
)

func TestWhichReasonHidesWhich(t *testing.T) {
	reported := func(code reasonCode, connection string) reason {
		return reason{code: code, router: "A", connection: connection, reporter: &routerState{}, severity: severityNormal}
	}
	found := func(kind problem.Kind, code reasonCode, connection string) reason {
		r := reported(code, connection)
		r.kind = kind
		return r
	}
	for name, c := range map[string]struct {
		cause, other reason
		hides        bool
	}{
		"full queue, stalled path":          {found(problem.QueueFull, codeQueueFull, ""), reported(codeNoCredit, ""), true},
		"full queue, stalled consumer":      {found(problem.QueueFull, codeQueueFull, ""), reported(codeNoCredit, "1"), false},
		"saturation, stalled path":          {reported(codeSaturated, "9"), reported(codeUnsettled, ""), true},
		"saturation, stalled consumer":      {reported(codeSaturated, "9"), reported(codeUnsettled, "1"), false},
		"saturation, exchange's loss":       {reported(codeSaturated, "9"), reason{code: codeUnmatched}, false},
		"slow consumer, stalled path":       {reason{code: codeUnsettled, connection: "1", isSlow: true}, reported(codeUnsettled, ""), true},
		"slow consumer, stalled consumer":   {reason{code: codeUnsettled, connection: "1", isSlow: true}, reported(codeUnsettled, "2"), false},
		"no consumer, twice":                {found(problem.NoConsumer, codeNoConsumer, ""), reported(codeNoConsumer, ""), true},
		"blocking consumer, itself":         {found(problem.ConsumerBlocks, codeUnsettled, "1"), reported(codeUnsettled, "1"), true},
		"blocking consumer, another":        {found(problem.ConsumerBlocks, codeUnsettled, "1"), reported(codeUnsettled, "2"), false},
		"unread connection, its consumer":   {reported(codeNotReading, "1"), found(problem.ConsumerIdle, codeUnsettled, "1"), true},
		"unread connection, another":        {reported(codeNotReading, "1"), found(problem.ConsumerIdle, codeUnsettled, "2"), false},
		"no leader, advice to forget":       {reason{code: codeNoLeader}, reason{code: codeBrokerDown, awaited: "c"}, true},
		"no leader, another broker's fault": {reason{code: codeNoLeader}, reason{code: codeBrokerDown}, false},
	} {
		want := []reason{c.cause, c.other}
		if c.hides {
			want = want[:1]
		}
		for _, all := range [][]reason{{c.cause, c.other}, {c.other, c.cause}} {
			got := withoutSymptoms(all, false)
			if len(got) != len(want) || !slices.Contains(got, c.cause) {
				t.Errorf("%s: %v remain, want %v", name, got, want)
			}
		}
	}
}

func TestSlowConsumerHidesNoStallWhileARouterIsMissing(t *testing.T) {
	all := []reason{{code: codeUnsettled, connection: "1", isSlow: true}, {code: codeUnsettled}}
	if got := withoutSymptoms(all, true); !slices.Equal(got, all) {
		t.Errorf("%v remain, want %v", got, all)
	}
}
