package router

import (
	"testing"

	"qdrouter/amqp"
)

// MG 18.4
func TestLinkIsSlowUntilItsWaitAndItsLastProgressAreOld(t *testing.T) {
	const accepted, released, none = amqp.CodeAccepted, amqp.CodeReleased, 0
	type settlement struct {
		second  uint32
		outcome uint64
	}
	for name, c := range map[string]struct {
		settled       []settlement
		oldestAt, now int64 // seconds
		want          bool
	}{
		"never, short wait":            {nil, 100, 129, true},
		"never, long wait":             {nil, 100, 130, false},
		"in this second":               {[]settlement{{50, accepted}}, 0, 50, true},
		"in the first second":          {[]settlement{{0, accepted}}, 0, 30, true},
		"just in time":                 {[]settlement{{1, accepted}, {100, accepted}}, 0, 130, true},
		"too long ago":                 {[]settlement{{1, accepted}, {100, accepted}}, 0, 131, false},
		"before a short wait":          {[]settlement{{1, accepted}}, 110, 131, true},
		"rejected":                     {[]settlement{{100, amqp.CodeRejected}}, 0, 101, true},
		"without an outcome":           {[]settlement{{100, none}}, 0, 101, true},
		"released":                     {[]settlement{{100, released}}, 0, 101, false},
		"modified":                     {[]settlement{{100, amqp.CodeModified}}, 0, 101, false},
		"a short series of releases":   {[]settlement{{100, released}, {120, released}}, 125, 130, true},
		"a long series of releases":    {[]settlement{{100, released}, {120, released}}, 125, 131, false},
		"progress within a series":     {[]settlement{{100, released}, {110, accepted}, {120, released}}, 125, 131, true},
		"a new series after progress":  {[]settlement{{100, released}, {101, accepted}, {128, released}}, 128, 133, true},
		"abandoned":                    {[]settlement{{100, codeAbandoned}, {120, codeAbandoned}}, 125, 131, false},
		"a series that has ended":      {[]settlement{{50, released}, {70, released}}, 125, 131, true},
		"a new series after its pause": {[]settlement{{50, released}, {120, released}}, 125, 131, true},
	} {
		var p linkProgress
		for _, s := range c.settled {
			p.noteSettled(s.outcome, true, s.second)
		}
		if got := p.isSlow(c.oldestAt*1e9, c.now*1e9); got != c.want {
			t.Errorf("%s: slow is %v, want %v", name, got, c.want)
		}
	}
}
