package departure

import (
	"testing"
	"time"

	"qdrouter/internal/clientrule"
)

// CFG A28a.
func TestPlanLeavesTimeForATransactionAfterTheLastCommit(t *testing.T) {
	for limit, want := range map[time.Duration][3]int64{
		time.Second:      {500, 1000, 750},
		4 * time.Second:  {500, 2000, 3000},
		8 * time.Second:  {750, 4000, 6000},
		30 * time.Second: {2500, 5000, 7750},
		time.Hour:        {2500, 5000, 7750},
	} {
		p := Within(limit)
		if got := p.holdAt(clientrule.Traits{}); got != p.Settle/2 {
			t.Errorf("limit %v: most clients' commits are held from %v, want %v", limit, got, p.Settle/2)
		}
		jms := clientrule.Traits{RecoversOnlyInCommit: true}
		if got := [3]int64{p.holdAt(jms).Milliseconds(), p.Settle.Milliseconds(), p.Transact.Milliseconds()}; got != want {
			t.Errorf("limit %v: holdAt, Settle and Transact are %v ms, want %v", limit, got, want)
		}
	}
}

// CFG A28d.
func TestEdgeLinkStaysBound(t *testing.T) {
	for l, want := range map[EdgeLink]bool{
		{}:                  true,
		{Replaceable: true}: false,
		{Backlog: true}:     false,
		{Unsettled: true}:   false,
		{Multicast: true, Replaceable: true, Backlog: true, Unsettled: true}: true,
	} {
		if got := l.StaysBound(); got != want {
			t.Errorf("%+v stays bound: %v, want %v", l, got, want)
		}
	}
}
