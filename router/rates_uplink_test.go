package router

import "testing"

// SEC 9.5, SEC 9.7.
func TestUplinkRate(t *testing.T) {
	type flow struct {
		at                    uint32
		isReduced, hasBacklog bool
	}
	const patience = 10
	for name, c := range map[string]struct {
		flows        []flow
		now          uint32
		awaitsCredit bool
		owns         bool
		explains     bool
	}{
		"no flow yet":                              {nil, 5, true, false, false},
		"never reduced":                            {[]flow{{1, false, true}}, 5, true, false, false},
		"a long wait for reduced credit":           {[]flow{{1, true, true}}, 600, true, true, true},
		"reduced credit has just arrived":          {[]flow{{1, true, true}, {599, true, true}}, 600, false, true, true},
		"a window or socket blocks reduced credit": {[]flow{{1, true, true}}, 11, false, true, false},
		"the limit has just ended":                 {[]flow{{1, true, true}, {595, false, true}}, 600, true, true, true},
		"no credit since the limit ended":          {[]flow{{1, true, true}, {590, false, true}}, 600, true, true, false},
		"slow credit since the limit ended":        {[]flow{{1, true, true}, {2, false, true}, {599, false, true}}, 600, true, true, false},
		"the backlog has gone":                     {[]flow{{1, true, true}, {2, false, false}}, 3, true, false, false},
		"a later backlog":                          {[]flow{{1, true, true}, {2, false, false}, {3, false, true}}, 4, true, false, false},
	} {
		var u uplinkRate
		for _, f := range c.flows {
			u.noteFlow(f.isReduced, f.hasBacklog, f.at)
		}
		if owns, explains := u.ownsBacklog.Load(), u.explainsWait(c.awaitsCredit, c.now, patience); owns != c.owns || explains != c.explains {
			t.Errorf("%s: the limit owns the backlog: %v, want %v; it explains the wait: %v, want %v", name, owns, c.owns, explains, c.explains)
		}
	}
}
