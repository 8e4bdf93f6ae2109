package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"qdrouter/broker/cluster"
)

// QUEUE 9.7
func TestSpreadPlan(t *testing.T) {
	at := func(router string, leads int) memberView {
		return memberView{member: "m" + router, router: router, leads: leads, fit: true}
	}
	unfit, claiming := at("A", 0), func(m memberView) memberView { m.claims = true; return m }
	unfit.fit = false
	for name, c := range map[string]struct {
		clusters  string // for each: L = router B leads it; S = it does, and the leader must stay; f = it follows
		others    []memberView
		unsettled bool
		want      spreadMove
		due       bool
	}{
		"one cluster":             {clusters: "L", others: []memberView{at("A", 0), at("C", 0)}},
		"even":                    {clusters: "Lff", others: []memberView{at("A", 1), at("C", 1)}},
		"a difference of one":     {clusters: "LLff", others: []memberView{at("A", 1), at("C", 1)}},
		"all here":                {clusters: "LLL", others: []memberView{at("C", 0), at("A", 0)}, want: spreadMove{"0", "mA"}, due: true},
		"to the fewest":           {clusters: "fLLL", others: []memberView{at("A", 1), at("C", 0)}, want: spreadMove{"1", "mC"}, due: true},
		"not to an unfit member":  {clusters: "LL", others: []memberView{unfit, at("C", 0)}, want: spreadMove{"0", "mC"}, due: true},
		"no fit member":           {clusters: "LLL", others: []memberView{unfit}},
		"no member reports":       {clusters: "LLL"},
		"another instead":         {clusters: "SL", others: []memberView{at("A", 0)}, want: spreadMove{"1", "mA"}, due: true},
		"all stay":                {clusters: "SSS", others: []memberView{at("A", 0)}},
		"after a change":          {clusters: "LL", others: []memberView{at("A", 0)}, unsettled: true, want: spreadMove{"0", "mA"}},
		"a lower id goes first":   {clusters: "LLff", others: []memberView{claiming(at("A", 2)), at("C", 0)}, want: spreadMove{"0", "mC"}},
		"a higher id has to wait": {clusters: "LLff", others: []memberView{at("A", 0), claiming(at("C", 2))}, want: spreadMove{"0", "mA"}, due: true},
	} {
		v := spreadView{router: "B", unchanged: spreadSettleTime}
		if c.unsettled {
			v.unchanged--
		}
		for i, state := range c.clusters {
			v.clusters = append(v.clusters, clusterView{broker: fmt.Sprint(i), leads: state != 'f', stays: state == 'S', others: c.others})
		}
		if move, due := v.plan(); move != c.want || due != c.due {
			t.Errorf("%s: the plan is %v, due %v; want %v, due %v", name, move, due, c.want, c.due)
		}
	}
}

// QUEUE 9.7: from any start, the numbers of leaders come to differ by at most one, with fewer handovers than clusters.
func TestSpreadingEnds(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		leaders, counts := make([]int, 2+random.IntN(12)), make([]int, 3+random.IntN(3))
		for i := range leaders {
			leaders[i] = random.IntN(1 + random.IntN(len(counts)))
			counts[leaders[i]]++
		}
		for moves, idle, self := 0, 0, 0; idle < len(counts); self = (self + 1) % len(counts) {
			v := spreadView{router: fmt.Sprint(self), unchanged: spreadSettleTime}
			for i, leader := range leaders {
				c := clusterView{broker: string(rune('a' + i)), leads: leader == self}
				for other, n := range counts {
					c.others = append(c.others, memberView{member: string(rune('a' + other)), router: fmt.Sprint(other), leads: n, fit: other != self})
				}
				v.clusters = append(v.clusters, c)
			}
			move, due := v.plan()
			if idle++; !due {
				continue
			}
			to := int(move.member[0] - 'a')
			leaders[move.broker[0]-'a'], counts[self], counts[to], idle = to, counts[self]-1, counts[to]+1, 0
			if moves++; moves >= len(leaders) {
				t.Fatalf("seed %d: %d handovers for %d clusters", seed, moves, len(leaders))
			}
		}
		if slices.Max(counts)-slices.Min(counts) > 1 {
			t.Errorf("seed %d: the routers lead %v clusters", seed, counts)
		}
	}
}

// QUEUE 9.7
func TestCanTakeOver(t *testing.T) {
	for name, change := range map[string]func(*cluster.Status){
		"healthy":     func(*cluster.Status) {},
		"no report":   func(s *cluster.Status) { s.Spread = nil },
		"draining":    func(s *cluster.Status) { s.Spread.Takes = false },
		"catching up": func(s *cluster.Status) { s.State = cluster.CatchUp },
		"behind":      func(s *cluster.Status) { s.Applied-- },
		"failed":      func(s *cluster.Status) { s.State = cluster.Failed },
		"damaged":     func(s *cluster.Status) { s.Intact = false },
		"full":        func(s *cluster.Status) { s.Full = true },
		"compacting":  func(s *cluster.Status) { s.Compacting = true },
	} {
		s := &cluster.Status{State: cluster.Ready, Applied: 10, Intact: true, Spread: &cluster.Spread{Takes: true}}
		change(s)
		if got := canTakeOver(s, 10); got != (name == "healthy") {
			t.Errorf("%s: the result is %v", name, got)
		}
	}
}

// QUEUE 9.7
func TestSpreadPauseGrows(t *testing.T) {
	var p spreadPause
	p.until = time.Unix(0, 0)
	for _, minutes := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		if p.extend(p.until.Add(spreadSettleTime)); p.length != minutes*time.Minute {
			t.Fatalf("the pause is %v, want %d minutes", p.length, minutes)
		}
	}
	if p.extend(p.until.Add(2 * time.Hour)); p.length != time.Minute {
		t.Errorf("after two quiet hours the pause is %v, want a minute", p.length)
	}
}
