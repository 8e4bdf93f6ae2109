package budget

import "testing"

// RT F94c.
func TestConsumingClientIsNotPausedForWhatMayAwaitIt(t *testing.T) {
	for name, c := range map[string]struct {
		client                     Consumption
		whole, streams, noOutcomes bool
	}{
		"only sends":                    {Consumption{}, true, true, true},
		"receives and keeps up":         {Consumption{IsReceiving: true}, true, true, false},
		"receives, with a backlog":      {Consumption{IsReceiving: true, HasLargeBacklog: true}, true, false, false},
		"has a backlog and has stopped": {Consumption{HasLargeBacklog: true}, true, false, true},
	} {
		for shortage, want := range map[Shortage]bool{UnstreamedBacklog: c.whole, StreamBacklog: c.streams, NoOutcomes: c.noOutcomes} {
			if got := c.client.AllowsPause(shortage); got != want {
				t.Errorf("a client that %s, shortage %d: AllowsPause is %v", name, shortage, got)
			}
		}
	}
}
