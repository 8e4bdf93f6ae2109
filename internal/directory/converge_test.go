package directory

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A walk is a random sequence of events in a network of interior routers, each with a broker.
type walk struct {
	*network
	random    *rand.Rand
	created   int
	excused   map[Key]bool             // the names that were deleted
	forgotten map[*router]uint64       // the highest version of a broker's list that was forgotten
	known     map[*router]map[Key]fact // the names that each router has had since its last start without a file
	events    []string
}

// A fact is the broker of a name, and the latest version of its list in which a router has seen the name.
type fact struct {
	broker  *router
	version uint64
}

// QUEUE 2.2, 2.4, 2.5: routers lose no name without a cause, and agree in the end.
func TestRandomEventsConverge(t *testing.T) {
	for seed := range uint64(100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := walk{
				network: newNetwork(t), random: rand.New(rand.NewPCG(seed, 0)),
				excused: map[Key]bool{}, forgotten: map[*router]uint64{}, known: map[*router]map[Key]fact{},
			}
			defer func() {
				if t.Failed() {
					t.Logf("events: %q", w.events)
				}
			}()
			for _, r := range w.chain("A", "B", "C", "D") {
				w.known[r] = map[Key]fact{}
			}
			for range 60 {
				w.step()
				w.expectNoLoss()
			}
			for _, x := range w.wires {
				x.held = false
			}
			for i, r := range w.routers[1:] {
				w.connect(r, w.routers[i])
			}
			w.wait(2 * restateInterval)
			w.expectNoLoss()
			w.expectAgreement()
		})
	}
}

func (w *walk) step() {
	i := w.random.IntN(len(w.routers))
	r, other := w.routers[i], w.routers[(i+1+w.random.IntN(len(w.routers)-1))%len(w.routers)]
	if r.edge && r.uplink == nil && w.random.IntN(2) == 0 {
		w.dial(r, w.routers[[]int{0, len(w.routers) - 1}[w.random.IntN(2)]]) // the first and the last router are the hubs
	}
	note := func(event string) { w.events = append(w.events, r.Router+" "+event) }
	w.wait(10 + w.random.Int64N(700))
	switch event := w.random.IntN(12); {
	case event < 2:
		w.created++
		note(fmt.Sprint("creates ", w.created))
		r.put(named(fmt.Sprint(w.created)), queue)
	case event == 2 && r.running && len(r.names) > 0:
		key := slices.MinFunc(slices.Collect(maps.Keys(r.names)), func(a, b Key) int { return slices.Compare([]byte(a.Name), []byte(b.Name)) })
		note("deletes " + key.Name)
		w.excused[key] = true
		r.drop(key)
	case event == 3:
		note("is isolated")
		r.isolate()
	case event == 4 && r.running:
		note("stops its broker")
		r.stopBroker()
	case event == 5:
		note("restarts with its file")
		r.restart(r.Save().Bytes())
	case event == 6:
		note("restarts without a file")
		clear(w.known[r])
		r.restart(nil)
	case event == 7:
		if a, _ := r.Announcement(other.header.ID); r.Forget(other.header.ID) == nil {
			note("forgets " + other.Router)
			w.forgotten[other] = max(w.forgotten[other], a.Version)
		}
	case event == 8 && len(w.wires) > 0:
		x := w.wires[w.random.IntN(len(w.wires))]
		x.held = !x.held
		w.events = append(w.events, fmt.Sprintf("%s-%s held: %v", x.ends[0].Router, x.ends[1].Router, x.held))
	case event > 8 && r.edge && (other.edge || r.uplink != nil), event > 8 && other.edge:
	case event > 8:
		note("connects to " + other.Router)
		w.dial(r, other)
	}
	w.settle()
}

func (w *walk) expectNoLoss() {
	w.Helper()
	for _, r := range w.routers {
		for key, f := range w.known[r] {
			if !r.Lists(key) && !w.excused[key] && w.forgotten[f.broker] < f.version {
				w.Fatalf("router %s has lost the name %s", r.Router, key.Name)
			}
		}
		for _, broker := range w.routers {
			for key := range broker.names {
				if a, _ := r.Announcement(broker.header.ID); r.Lists(key) {
					w.known[r][key] = fact{broker, a.Version}
				}
			}
		}
	}
}

func (w *walk) expectAgreement() {
	w.Helper()
	for i := range w.created {
		name := fmt.Sprint(i + 1)
		w.expect(name, w.routers[0].meaning(name), w.routers...)
	}
	for _, broker := range w.routers {
		if !broker.running {
			continue
		}
		for _, r := range w.routers {
			if l := r.lists[broker.header.ID]; l == nil || !maps.Equal(l.entries, broker.names) {
				w.Errorf("router %s has the list %+v of %s, want the names %v", r.Router, l, broker.Router, broker.names)
			}
		}
	}
}
