package router

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/internal/directory"
)

// A new router cannot know which names are queues or topics of its network, and a follower that has
// not received its shared file cannot know its address sections. Such a router does not guess: the
// clients of an unknown name wait without a time limit, while their connections and other links work
// (QUEUE 2.11a).

// A newcomer records what a router must learn before it may treat an unknown name as an ordinary
// address. The core owns it, except for the atomic fields.
type newcomer struct {
	isNew      bool // the router has started as a new one; see Router.AwaitNetwork
	awaitsText bool // the router follows a shared file, and has not received it
	hasWarned  bool // the log says that clients wait

	connectors []string            // the ConnOptions.Host of each connector to another router
	answered   map[string]bool     // those that have connected
	told       map[*Conn]joinStage // what each new neighbour has heard of this router, until that is stageInformed
	retell     *Timer              // repeats tellStage

	isCutOff atomic.Bool // the new router has yet to reach its network
	waiting  atomic.Bool // the clients of unknown names wait
}

// AwaitNetwork makes the clients of unknown names wait until the router has reached its network,
// unless it has loaded a state file. It must precede [Router.StartJoin], whose explicit time limit
// also ends this wait. connectors is as for that method.
func (r *Router) AwaitNetwork(connectors []string) {
	r.callCore(func(co *core) {
		j := &co.join
		j.isNew, j.connectors, j.answered, j.told = !j.hasFile, connectors, map[string]bool{}, map[*Conn]joinStage{}
		j.isCutOff.Store(j.isNew)
		j.reviewNewcomer()
	})
}

// SetRouterConnectors replaces the connectors of [Router.AwaitNetwork]. A router that has none left
// stops waiting for its network.
func (r *Router) SetRouterConnectors(connectors []string) {
	r.callCore(func(co *core) {
		if co.join.connectors = connectors; len(connectors) == 0 {
			co.join.endCutOff()
		}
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
	if j.isCutOff.Swap(false) {
		catalogHost{coreHost{j.core}}.ListsChanged()
	}
}

// welcome records a new router's connection to a neighbour.
func (j *joinState) welcome(c *Conn) {
	if !j.isNew {
		return
	}
	if !c.opts.Incoming {
		j.answered[c.opts.Host] = true
	}
	if c.isNewRouter() && j.core.edge == nil {
		j.told[c] = stageCutOff
	}
}

// reviewNewcomer makes the clients of unknown names wait, or lets them continue.
func (j *joinState) reviewNewcomer() {
	if j.isCutOff.Load() && j.hasReachedNetwork() {
		j.endCutOff()
	}
	j.tellStage()
	waits := j.awaitsText || j.isCutOff.Load() || (j.isNew && j.required)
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
		"Check the connectors of this router and its neighbours. To use the name without the network, give it an address section with its distribution", name, j.core.opts.ID)
}

// noteWithheld logs why the clients of name wait, if they are the first to do so.
func (j *joinState) noteWithheld(name string) {
	if j.withholds(name) && !j.hasWarned {
		j.hasWarned = true
		j.core.logf("ROUTER_CORE", Warning, "%s", j.describeWithheld(fmt.Sprintf("%q", name)))
	}
}
