package router

import (
	"slices"
	"time"

	"qdrouter/internal/departure"
)

// This file makes a peer reconnect if a new connection would get other rights than its open one (SEC 10.4).

const (
	reviewDelay  = 250 * time.Millisecond // lets a reload finish, and the reply to a request for the change leave
	reviewSpread = 5 * time.Second        // the time over which a large number of connections is closed
	reviewStep   = 10 * time.Millisecond  // between two connections of a smaller number
	reviewLimit  = 4 * time.Second        // how long each peer may take to finish its work
)

// ReviewAdmissions gradually closes the connections whose [Admission] is outdated. It does not block.
func (r *Router) ReviewAdmissions() {
	r.postCall(func(co *core) {
		if !co.reviewIsDue {
			co.reviewIsDue = true
			co.after(reviewDelay, co.reviewAdmissions)
		}
	})
}

func (co *core) reviewAdmissions() {
	co.reviewIsDue = false
	tests := map[uint64]func() string{}
	co.connMu.Lock()
	for id, c := range co.conns {
		tests[id] = c.remote.Load().outdated
	}
	co.connMu.Unlock()
	for _, v := range co.visitors.all() {
		tests[v.o.ID] = v.admission.Outdated
	}
	var outdated []uint64
	for id, test := range tests {
		if test != nil && test() != "" {
			outdated = append(outdated, id)
		}
	}
	slices.Sort(outdated)
	for i, id := range outdated {
		test := tests[id]
		co.after(time.Duration(i)*min(reviewStep, reviewSpread/time.Duration(len(outdated))), func() {
			if why := test(); why != "" && co.closeGracefully(id, departure.Within(reviewLimit)) {
				co.logf("POLICY", Info, "[C%d] Closing the connection, so that it reconnects with its present rights: %s", id, why)
			}
		})
	}
}
