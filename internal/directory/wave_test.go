package directory

import (
	"slices"
	"testing"
)

// QUEUE 2.8
func TestWave(t *testing.T) {
	done := []Confirmation{{Wave: "w"}}
	for name, c := range map[string]struct {
		older bool
		then  func(n *network, slow *wire)
		want  []Confirmation
	}{
		"the last router answers":   {false, func(_ *network, w *wire) { w.held = false }, done},
		"the last router is lost":   {false, (*network).cut, done},
		"it has an older neighbour": {true, func(_ *network, w *wire) { w.held = false }, []Confirmation{{"w", true}}},
		"it answers too late":       {false, func(n *network, w *wire) { n.wait(waveLifetime); w.held = false }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r, last := n.chain("A", "B", "C"), n.add("D")
			n.connect(r[2], r[0]) // a loop
			slow := n.connect(last, r[2])
			slow.held, last.older = true, c.older
			a := r[0].put(named("x"), queue)
			a.Confirm("w", a.header.ID)
			n.settle()
			if len(a.confirmed) > 0 {
				t.Fatal("the wave ended before a router had the name")
			}
			c.then(n, slow)
			n.settle()
			if !slices.Equal(a.confirmed, c.want) {
				t.Errorf("the confirmations are %v, want %v", a.confirmed, c.want)
			}
			n.wait(waveLifetime)
			for _, r := range n.routers {
				if len(r.waves) > 0 {
					t.Errorf("router %s keeps the wave", r.Router)
				}
			}
		})
	}
}
