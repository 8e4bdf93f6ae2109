package queue

import "testing"

// A few messages stay, as the rare values of a last-value queue do, while the others leave a little later.
func TestSparseLeavesAreCompactedWhileTheirNumberGrows(t *testing.T) {
	const leaves, lag = 2000, 100
	r := newRig(t, Definition{})
	c := &Consumer{}
	r.q.Attach(c)
	var kept []Seq
	for i := range leaves * slots {
		if r.put("m"); i < lag {
			continue
		}
		if s, _, _ := c.Next(); s%(8*slots) == 1 {
			kept = append(kept, s)
		} else {
			r.remove(s, Taken)
		}
	}
	entries := 0
	for _, s := range kept {
		b, _ := r.q.index.find(s)
		entries += cap(b.entries)
	}
	if entries > len(kept)*slots/3 {
		t.Errorf("%d messages take %d entries", len(kept), entries)
	}
}
