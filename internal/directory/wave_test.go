package directory

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/internal/queuelink"
)

// QUEUE 2.8
func TestWave(t *testing.T) {
	done := []Confirmation{{Wave: "w"}}
	for name, c := range map[string]struct {
		besideDispatch bool
		then           func(n *network, slow *wire)
		want           []Confirmation
	}{
		"the last router answers":     {false, func(_ *network, w *wire) { w.held = false }, done},
		"the last router is lost":     {false, (*network).cut, done},
		"it has a Dispatch neighbour": {true, func(_ *network, w *wire) { w.held = false }, []Confirmation{{"w", true}}},
		"it answers too late":         {false, func(n *network, w *wire) { n.wait(waveLifetime); w.held = false }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r, last := n.chain("A", "B", "C"), n.add("D")
			n.connect(r[2], r[0]) // a loop
			slow := n.connect(last, r[2])
			slow.held, last.besideDispatch = true, c.besideDispatch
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

// QUEUE 2.8
func TestWaveSkipsASilentEdgeRouter(t *testing.T) {
	for sponsor, skipped := range map[string]bool{"alice": true, "trusted": true, "interior": false} {
		n := newNetwork(t)
		h, e := n.add("H").put(named("x"), queue), n.add("E")
		e.edge = sponsor != "interior"
		e.boot("E")
		w := n.dial(e, h)
		if sponsor == "alice" {
			w.peers[1].sponsor = sponsor
		}
		confirms := func(wave string, held bool) bool {
			w.held = held
			h.Confirm(wave, h.header.ID)
			n.settle()
			return slices.Contains(h.confirmed, Confirmation{Wave: wave})
		}
		if confirms("first", true) {
			t.Errorf("sponsor %q: the first wave did not wait", sponsor)
		}
		n.wait(answerPatience)
		if got := confirms("second", true); got != skipped {
			t.Errorf("sponsor %q: the second wave has ended: %v", sponsor, got)
		}
		if !confirms("answered", false) || confirms("last", true) {
			t.Errorf("sponsor %q: waves must wait again for a peer that has answered in time", sponsor)
		}
	}
}

// QUEUE 2.10
func TestRestrictedPeerHasALimitedNumberOfWaves(t *testing.T) {
	n := newNetwork(t)
	h := n.add("H")
	h.Hear(Source{oldHost, "alice"}, record(queuelink.Online, ""), Present)
	h.update()
	p := h.AddPeer("O", Edge, "alice")
	for range 2 {
		for i := range 2 * maxWaves {
			if err := p.Receive(appendProbe(nil, fmt.Sprint(i), Announcement{}, oldHost)); err != nil {
				t.Fatal(err)
			}
		}
		if len(h.waves) != maxWaves {
			t.Errorf("there are %d waves, want %d", len(h.waves), maxWaves)
		}
		n.wait(waveLifetime)
	}
}
