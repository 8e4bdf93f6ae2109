package credit

import "testing"

// RT E44, E46a, E47
func TestDue(t *testing.T) {
	for name, c := range map[string]struct {
		saved, owed, returned uint32
		hold, release         Reasons
		window                Window
		want                  uint32
	}{
		"returned credit":           {returned: 3, want: 3},
		"credit given early":        {owed: 2, returned: 3, want: 1},
		"debt remains":              {owed: 5, returned: 3},
		"no consumer":               {returned: 3, hold: NoConsumer},
		"closing":                   {returned: 3, hold: Closing},
		"stopping":                  {returned: 3, hold: Stopping},
		"consumer arrives":          {saved: 10, hold: NoConsumer, release: NoConsumer, want: 10},
		"consumer while closing":    {saved: 10, hold: NoConsumer | Closing, release: NoConsumer},
		"scarce memory":             {saved: 7, returned: 2, hold: Memory, want: 2},
		"memory and no consumer":    {saved: 7, returned: 2, hold: Memory | NoConsumer},
		"enlargement":               {returned: 1, window: Window{Extra: 4}, want: 5},
		"enlargement is used up":    {owed: 4, returned: 1, window: Window{Extra: 4}, want: 1},
		"enlargement shrinks":       {owed: 8, returned: 5, window: Window{Extra: 4}, want: 1},
		"client's unused credit":    {returned: 1, window: Window{Extra: 90, Unused: 7}, want: 3},
		"edge router":               {returned: 1, window: Window{Extra: 90, Unused: 7, IsEdge: true}, want: 91},
		"no enlargement while held": {hold: NoConsumer, window: Window{Extra: 4}},
	} {
		var a Account
		a.Add(c.saved + c.returned)
		a.Remove(c.owed)
		a.Hold(c.hold)
		a.Release(c.release)
		c.window.Size = 10
		if got := a.Due(c.window, c.returned); got != c.want {
			t.Errorf("%s: %d is due, want %d", name, got, c.want)
		}
	}
}

func TestNewWindowKeepsItsHolds(t *testing.T) {
	var a Account
	a.Remove(3)
	a.Hold(Closing)
	if a.Pending() != 0 {
		t.Errorf("a debt leaves %d pending", a.Pending())
	}
	a.ClearBalance()
	if a.Balance() != 0 || !a.IsWithheld() {
		t.Errorf("the account is %+v, want it empty and withheld", a)
	}
}
