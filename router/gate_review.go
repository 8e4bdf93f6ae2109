package router

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"qdrouter/internal/departure"
)

// This file gives an open connection the rights that a new one would get (SEC 10.4). A client whose rights
// have only grown gets them in place. Any other peer must reconnect.

const (
	reviewDelay  = 250 * time.Millisecond // lets a reload finish, and the reply to a request for the change leave
	reviewSpread = 5 * time.Second        // the time over which a large number of connections is closed
	reviewStep   = 10 * time.Millisecond  // between two connections of a smaller number
	reviewLimit  = 4 * time.Second        // how long each peer may take to finish its work
)

// ReviewAdmissions calls the Review of each connection's [Admission], and gradually closes the outdated ones. It does not block.
func (r *Router) ReviewAdmissions() {
	r.postCall(func(co *core) {
		if !co.reviewIsDue {
			co.reviewIsDue = true
			co.after(reviewDelay, co.reviewAdmissions)
		}
	})
}

// reviewNewcomer reviews a connection that has just opened. Its admission may precede the last change, as
// when a rate limit has delayed it.
func (co *core) reviewNewcomer(review func() string) {
	if review() != "" {
		co.ReviewAdmissions()
	}
}

func (co *core) reviewAdmissions() {
	co.reviewIsDue = false
	tests := map[uint64]func() string{}
	co.connMu.Lock()
	for id, c := range co.conns {
		tests[id] = c.reviewRights
	}
	co.connMu.Unlock()
	for _, v := range co.visitors.all() {
		tests[v.o.ID] = v.reviewRights
	}
	var outdated []uint64
	for id, test := range tests {
		if test() != "" {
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

// OutdatedEdges returns the ids of the edge routers that are still connected with rights that they have lost or exchanged.
func (r *Router) OutdatedEdges() (ids []string) {
	r.callCore(func(co *core) {
		co.connMu.Lock()
		conns := slices.Collect(maps.Values(co.conns))
		co.connMu.Unlock()
		for _, c := range conns {
			if c.opts.Role == RoleEdge && c.opts.Incoming && c.reviewRights() != "" {
				ids = append(ids, c.ContainerID())
			}
		}
	})
	return ids
}

// reviewRights applies wider rights, and returns why the peer must reconnect, or "".
func (c *Conn) reviewRights() (outdated string) {
	review := c.remote.Load().review
	if review == nil {
		return ""
	}
	if c.opts.Role == RoleEdge && c.opts.Incoming {
		if refusal := c.checkRosterID(c.ContainerID()); refusal != nil {
			return refusal.Description
		}
	}
	outdated, wider := review()
	if wider != nil {
		lc := c.lock() // the reader replaces c.remote under this lock too
		peer := *c.remote.Load()
		peer.rights = wider
		c.remote.Store(&peer)
		lc.unlock()
	}
	return outdated
}

func (v *Visitor) reviewRights() (outdated string) {
	if v.admission.Review == nil {
		return ""
	}
	outdated, wider := v.admission.Review()
	if wider != nil {
		v.widerRights.Store(wider)
	}
	return outdated
}

// rights returns the present rights of the peer, or nil if no policy applies to it.
func (v *Visitor) rights() *Rights { return cmp.Or(v.widerRights.Load(), v.admission.Rights) }
