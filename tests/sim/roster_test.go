package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
)

// TestRoster admits, changes and retires sites while hubs and sites are killed or cut off (CFG 2.9). Every sale that a
// remaining site has accepted must arrive once, and so must every price that was published after the site's admission.
// A retired site must end without an uplink, a subscription or a broker.
func TestRoster(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for seed := range uint64(*fleetSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			Simulate(t, 5*time.Millisecond, func(t *Simulation) { changeRosterDuringOutages(t, rand.New(rand.NewPCG(seed, 2))) })
		})
	}
}

// A rosterLedger has what the sites of the roster have sold, and which prices they must get.
type rosterLedger struct {
	sites         map[string]*Site
	sold, awaited map[string][]string // by site
	retired       []string
}

func changeRosterDuringOutages(t *Simulation, random *rand.Rand) {
	f := NewFleet(t, Pick(random, 2, 3))
	f.Sections = append(f.Sections, "siteGroup { name: canary; sends: sales; maxMessageSize: 1M }")
	f.Replace("forEach: shops", "forEach: shops, canary")
	f.Replace("sales; routers: shops", "sales; maxCount: 1000; routers: shops, canary")
	f.Replace("prices; routers: shops", "prices; routers: shops, canary")
	l := &rosterLedger{sites: map[string]*Site{}, sold: map[string][]string{}, awaited: map[string][]string{}}
	for _, s := range f.StartWith("shop0", "shop1", "shop2") {
		l.sites[s.ID] = s
	}
	for round := range 10 {
		ids := slices.Sorted(maps.Keys(l.sites))
		routers := slices.Clone(f.Hubs)
		for _, id := range ids {
			routers = append(routers, l.sites[id].Router)
		}
		var joined *Site
		switch id := Pick(random, ids...); random.IntN(4) {
		case 0:
			joined = f.Join(fmt.Sprint("shop", round+3))
			Start(joined.Router)
		case 1:
			f.Entries[id] = fmt.Sprintf("key: %s; group: %s", l.sites[id].Key, Pick(random, "shops", "canary"))
		case 2:
			if len(ids) > 2 {
				delete(f.Entries, id)
				delete(l.sites, id)
				l.retired = append(l.retired, id)
			}
		}
		f.Replace(fmt.Sprint("maxCount: ", 1000+round), fmt.Sprint("maxCount: ", 1001+round))

		heal, victim, after := t.CutOff(Pick(random, routers...)), Pick(random, routers...), UpTo(random, 300*time.Millisecond)
		applied := make(chan struct{})
		go func(hub *Router) {
			defer close(applied)
			_, _ = f.Apply(hub, apply.Options{Timeout: 5 * time.Second}) // the outages may fail it at any step
		}(Pick(random, f.Hubs...))
		time.Sleep(after)
		victim.Process.Kill()
		Start(victim)
		<-applied
		l.sell(fmt.Sprint("during-", round))
		time.Sleep(Pick(random, time.Second, 45*time.Second))
		heal()
		if joined != nil {
			l.sites[joined.ID] = joined
		}
		applyUntilInForce(f, Pick(random, f.Hubs...))
		l.sell(fmt.Sprint("after-", round))
		price := fmt.Sprint("price-", round)
		Pick(random, f.Hubs...).Publish("prices", price)
		for id := range l.sites {
			l.awaited[id] = append(l.awaited[id], price)
		}
	}
	time.Sleep(2 * time.Minute)
	l.check(f)
}

// applyUntilInForce repeats qdmanage apply, as an operator does after an outage.
func applyUntilInForce(f *Fleet, hub *Router) {
	f.T.Helper()
	for range 5 {
		if _, err := f.Apply(hub, apply.Options{All: true}); err == nil {
			return
		}
		time.Sleep(5 * time.Second)
	}
	f.MustApply(hub, apply.Options{All: true})
}

func (l *rosterLedger) sell(label string) {
	for _, id := range slices.Sorted(maps.Keys(l.sites)) {
		l.sites[id].Publish(id+".sales", id+" "+label)
		l.sold[id] = append(l.sold[id], id+" "+label)
	}
}

func (l *rosterLedger) check(f *Fleet) {
	arrived := map[string][]string{}
	sales := f.Hubs[0].Connect(f.T).Receiver("sales")
	sales.AcceptAll()
	time.Sleep(10 * time.Second)
	for _, body := range Bodies(sales.Unread()) {
		id, _, _ := strings.Cut(body, " ")
		arrived[id] = append(arrived[id], body)
	}
	for id, s := range l.sites {
		if !slices.Equal(arrived[id], l.sold[id]) {
			f.T.Errorf("the sales of %s are %q, want %q", id, arrived[id], l.sold[id])
		}
		s.ExpectQueued(id+".prices", l.awaited[id]...)
	}
	for _, id := range l.retired {
		if n := len(arrived[id]); n > len(l.sold[id]) || !slices.Equal(arrived[id], l.sold[id][:n]) { // its last ones may remain at the site
			f.T.Errorf("the sales of the retired %s are %q, want the first of %q", id, arrived[id], l.sold[id])
		}
		for _, hub := range f.Hubs {
			hub.AwaitUplinks(id, 0)
			hub.AwaitAbsence("subscription", "prices::"+id)
			hub.AwaitAbsence("knownBroker", id+":broker")
		}
	}
}
