package router

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/internal/directory"
)

// A new router cannot know which names are queues or topics of its network, and a follower without
// a text cannot know its address sections. Such a router does not guess: the clients of an unknown
// name wait without a time limit, while their connections and other links work (QUEUE 2.11a).

// A newcomer records what a router must learn before it may treat an unknown name as an ordinary
// address. The core owns it, except for waiting.
type newcomer struct {
	isNew      bool // the router has started as a new one; see Router.AwaitNetwork
	isCutOff   bool // the new router has yet to reach its network
	awaitsText bool // the router follows a shared file, and has no text
	hasWarned  bool // the log says that clients wait

	waiting atomic.Bool // the clients of unknown names wait
}

// AwaitNetwork makes the clients of unknown names wait until the router has reached its network,
// unless it has loaded a state file. It must precede [Router.StartJoin], whose explicit time limit
// also ends this wait.
func (r *Router) AwaitNetwork() {
	r.callCore(func(co *core) {
		j := &co.join
		j.isNew, j.isCutOff = !j.hasFile, !j.hasFile
		j.reviewNewcomer()
	})
}

// StopAwaitingNetwork ends the wait of [Router.AwaitNetwork].
func (r *Router) StopAwaitingNetwork() {
	r.callCore(func(co *core) {
		co.join.endCutOff()
		co.join.reviewNewcomer()
	})
}

// AwaitSharedText sets whether the clients of unknown names, and the publishers of topics, wait
// because the router lacks the text of its shared file.
func (r *Router) AwaitSharedText(awaits bool) {
	r.callCore(func(co *core) {
		co.join.awaitsText = awaits
		co.join.reviewNewcomer()
		co.queueBindings.reconcileNames(slices.Sorted(maps.Keys(co.queueBindings.byName)))
	})
}

// endCutOff records that the router no longer waits for its network, and has its state file written.
func (j *joinState) endCutOff() {
	if j.isCutOff {
		j.isCutOff = false
		catalogHost{coreHost{j.core}}.ListsChanged()
	}
}

// hasReachedNetwork reports whether a neighbour has told the router all the queues and topics that
// it can tell. An interior router's own edge routers do not count, because they know only their sites.
func (j *joinState) hasReachedNetwork() bool {
	for c := range j.core.open.routers {
		if c.opts.Role == RoleEdge && j.core.edge == nil {
			continue
		}
		if x := j.core.lists.byConn[c]; !c.exchangesLists() || (x != nil && x.peer.Synchronized() && !x.peer.AwaitsRoutes()) {
			return true
		}
	}
	return false
}

// reviewNewcomer makes the clients of unknown names wait, or lets them continue.
func (j *joinState) reviewNewcomer() {
	if j.isCutOff && j.hasReachedNetwork() {
		j.endCutOff()
	}
	waits := j.awaitsText || j.isCutOff || (j.isNew && j.required)
	if waited := j.waiting.Swap(waits); waited && !waits {
		j.releaseAnonymous(!j.holdsMessages.Load())
	}
	j.releaseLinks()
}

// withholds reports whether the clients of a name that no broker lists must wait, because the
// router is new. They need not if the router's own configuration says what the name is.
func (j *joinState) withholds(name string) bool {
	if !j.waiting.Load() || j.core.configFor(name) != nil {
		return false
	}
	a := j.core.table[address.MobileKey('0', name)]
	return a == nil || (a.endpoint == nil && a.exchange == nil && len(a.subs)+a.hops+a.holds == 0)
}

// withholdsTopic reports whether the publishers of q must wait, because the missing shared file may
// declare subscriptions to it.
func (j *joinState) withholdsTopic(q *directory.Name) bool {
	return j.awaitsText && q != nil && q.IsTopic()
}

// describeWithheld says why the clients of name wait, and how to end the wait.
func (j *joinState) describeWithheld(name string) string {
	if j.awaitsText {
		return fmt.Sprintf("Clients of %s wait until router %s has the shared file, which may configure that name", name, j.core.opts.ID)
	}
	return fmt.Sprintf("Clients of %s wait until the new router %s has reached its network, where that name may be a queue or topic. "+
		"Check the router's connectors. To use the name without the network, give it an address section", name, j.core.opts.ID)
}

// noteWithheld logs why the clients of name wait, if they are the first to do so.
func (j *joinState) noteWithheld(name string) {
	if j.withholds(name) && !j.hasWarned {
		j.hasWarned = true
		j.core.logf("ROUTER_CORE", Warning, "%s", j.describeWithheld(fmt.Sprintf("%q", name)))
	}
}
