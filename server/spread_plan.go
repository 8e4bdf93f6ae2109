package server

import (
	"cmp"
	"time"

	"qdrouter/internal/timing"
)

// This file decides when a router with several clusters hands one over, so that the leaders are spread (QUEUE 9.7).

// spreadSettleTime is how long the leaders and the planned handover must be unchanged. It is far longer than a status takes to arrive, so
// the other routers have seen the claim, and the numbers of leaders are up to date.
const spreadSettleTime = 20 * time.Second

// A spreadView is what a router knows about its clusters.
type spreadView struct {
	router    string
	clusters  []clusterView
	unchanged time.Duration // see spreadSettleTime
}

type clusterView struct {
	broker string
	leads  bool
	stays  bool // its leader must not move now
	others []memberView
}

// A memberView is another member whose router takes part in spreading.
type memberView struct {
	member, router string
	leads          int  // clusters that its router leads
	fit            bool // it can take over this cluster now
	claims         bool // its router plans a handover
}

// A spreadMove is a handover. The zero value means none.
type spreadMove struct{ broker, member string }

func (v *spreadView) leads() (n int) {
	for _, c := range v.clusters {
		if c.leads {
			n++
		}
	}
	return n
}

// plan returns the handover that this router should make next, and whether it is due. The successor's router leads at least two clusters
// fewer, so each handover lowers the sum of the squares of the routers' numbers of leaders, and the handovers come to an end. Of several
// routers with a plan, the one with the lowest id goes first.
func (v *spreadView) plan() (move spreadMove, due bool) {
	var best memberView
	leads, hasTurn := v.leads(), true
	for _, c := range v.clusters {
		for _, m := range c.others {
			hasTurn = hasTurn && !(m.claims && m.router < v.router)
			if !c.leads || c.stays || !m.fit || m.leads > leads-2 {
				continue
			}
			if move.broker == "" || cmp.Or(cmp.Compare(m.leads, best.leads), cmp.Compare(m.router, best.router)) < 0 {
				move, best = spreadMove{c.broker, m.member}, m
			}
		}
	}
	return move, move.broker != "" && hasTurn && v.unchanged >= spreadSettleTime
}

// A spreadPause keeps a router from handing over one cluster again and again, if the handover fails or the leadership keeps returning.
type spreadPause struct {
	length time.Duration
	until  time.Time
}

const minSpreadPause, maxSpreadPause = time.Minute, time.Hour

// extend starts a pause after a handover. It is twice as long as the previous one, unless that has ended long ago.
func (p *spreadPause) extend(now time.Time) {
	if now.Sub(p.until) > maxSpreadPause {
		p.length = 0
	}
	p.length = timing.Backoff{First: minSpreadPause, Max: maxSpreadPause}.Next(p.length)
	p.until = now.Add(p.length)
}
