package clientrule

import (
	"testing"

	"qdrouter/amqp"
)

const letters = "DRSF" // of the verdicts

// QUEUE 3.6. A group is a stage, and has a verdict for each default outcome. The last has those of a rollback, and of an interrupted one.
func TestVerdictOfEveryReturn(t *testing.T) {
	defaults := []amqp.Raw{amqp.AppendModified(nil, true, false, nil), amqp.AppendModified(nil, false, true, nil), amqp.StateReleased, amqp.StateAccepted}
	for cause, want := range [TimedOut + 1]string{
		Failed:      "DDDD DDDD DDDF SSSS FS",
		Closed:      "RDDD DDDD DDDF SSSS FS",
		Dismissed:   "SSDD SSDD SSDS SSSS SS",
		CutOff:      "SSSS SSSS SSSS SSSS SS",
		Withdrawn:   "RRRR RRRR RRRR SSSS FS",
		Unseen:      "RRRR RRRR RRRR SSSS FS",
		Unexplained: "DDSD DDSD DDSS SSSS SS",
		TakenOver:   "SSSS SSSS SSSS SSSS FS",
		TimedOut:    "SSSS FFFF FFFF SSSS FS",
	} {
		var got []byte
		for stage := range Interrupted + 1 {
			for _, outcome := range defaults {
				got = append(got, letters[Cause(cause).Abandon(stage, outcome)])
			}
			got = append(got, ' ')
		}
		got = append(got, letters[Cause(cause).RollBack(AfterRollback(false))], letters[Cause(cause).RollBack(AfterRollback(true))])
		if string(got) != want {
			t.Errorf("cause %d: got %q, want %q", cause, got, want)
		}
	}
}

func TestFirstCauseStays(t *testing.T) {
	for _, c := range [][3]Cause{
		{Failed, Dismissed, Dismissed}, {Closed, Failed, Closed}, {Closed, Dismissed, Closed}, {CutOff, Dismissed, CutOff},
		{TimedOut, CutOff, TimedOut}, {CutOff, Closed, Withdrawn}, {Closed, CutOff, Withdrawn}, {Withdrawn, CutOff, Withdrawn},
	} {
		if got := c[0].Then(c[1]); got != c[2] {
			t.Errorf("%d then %d: got %d, want %d", c[0], c[1], got, c[2])
		}
	}
}
