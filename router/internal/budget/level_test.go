package budget

import "testing"

// As one backlog grows, each reaction must begin before the next harsher one.
func TestReactionsBeginInOrder(t *testing.T) {
	var b Budget
	b.Limit.Store(1 << 20)
	a := Account{Budget: &b}
	reactions := []struct {
		name    string
		applies func() bool
	}{
		{"withholding credit", a.OverShare},
		{"keeping no copies", func() bool { return !a.MayKeepCopy(0) }},
		{"small reads", b.NearsPause},
		{"pausing a sender to a queue", func() bool { return a.PausesOutbox(0, 0) }},
		{"pausing a heavy sender", func() bool { return a.Pauses(true, 0) }},
		{"pausing a light sender", func() bool { return a.Pauses(false, 0) }},
		{"refusing a message for a backlog that drains", func() bool { return !a.Admits(0, true) }},
		{"refusing a presettled message for a queue", func() bool { return !a.MayOwnMore() }},
	}
	for i, r := range reactions {
		for !r.applies() && b.Used.Load() < b.Limit.Load() {
			a.Charge(1024)
		}
		if !r.applies() {
			t.Fatalf("%s never begins", r.name)
		}
		if i+1 < len(reactions) && reactions[i+1].applies() {
			t.Errorf("%s begins no later than %s", reactions[i+1].name, r.name)
		}
	}
}
