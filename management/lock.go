package management

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/router"
)

// The agent has two locks, taken in this order:
//
//   - changing is held by whatever changes the router. It alone guards the agent's records of the brokers.
//   - mu guards what read-only requests see.
//
// The brokers' life cycle holds only the first, because a new leader may need thousands of commits to apply its file. Read-only
// requests are served meanwhile, and the others are parked.

// lock takes both locks.
func (a *Agent) lock() {
	a.changing <- struct{}{}
	a.mu.Lock()
}

func (a *Agent) unlock() {
	a.mu.Unlock()
	<-a.changing
}

// followBrokers runs a step of the brokers' life cycle, and then updates their lists. The step may read the entities, and may change
// core objects only through withObjects.
func (a *Agent) followBrokers(step func()) {
	a.changing <- struct{}{}
	defer func() { <-a.changing }()
	a.inLifeCycle = true
	a.stepSince.Store(new(time.Now())) // for the liveness check
	defer a.stepSince.Store(nil)
	step()
	a.updateLists()
	a.inLifeCycle = false
}

// withObjects calls f, which changes core objects, with both locks held. The caller holds a.changing.
func (a *Agent) withObjects(f func()) {
	if a.inLifeCycle {
		a.mu.Lock()
		defer a.mu.Unlock()
	}
	f()
}

// maxParked is the number of parked requests at which the agent stops taking requests.
const maxParked = 1024

// A pendingRequest is a decoded request that is not settled yet.
type pendingRequest struct {
	Request
	origin  *router.Request
	refusal *statusError // set if it is not executed
	settle  func(amqp.Raw)
	memory  *requestMemory
	hops    *nextHops
}

func (r *Request) isReadOnly() bool { return config.Looks(strings.ToUpper(r.text("operation"))) }

// turnKey identifies those who share a turn among the parked requests: a tenant, or else a user.
func (r *Request) turnKey() string {
	if r.requester == nil {
		return ""
	}
	return userKey(r.requester)
}

// A clientKey identifies the sender of requests that are answered in order.
type clientKey struct {
	Asker
	replyTo, forwarded string
}

func (r *Request) client() clientKey { return clientKey{r.From, r.ReplyTo, r.forwardedClient()} }

// dispatch answers or forwards a request, or parks it if it must wait for a.changing, for its next hops or for an earlier request of its client.
func (a *Agent) dispatch(p *pendingRequest) {
	switch {
	case slices.ContainsFunc(a.parked, func(o *pendingRequest) bool { return o.client() == p.client() }):
	case a.passOn(p):
		return
	case p.refusal == nil && p.proposesShared():
		a.answerProposal(p)
		return
	case p.refusal != nil || p.isReadOnly():
		a.answer(p, func() {})
		return
	case !p.hops.areAwaited(a.now()):
		select {
		case a.changing <- struct{}{}:
			a.answer(p, func() { <-a.changing })
			return
		default:
		}
	}
	a.parked = append(a.parked, p)
}

// answerParked answers or forwards one parked request, and releases a.changing, which the caller has taken. Users take turns, and so do
// the clients of a user. It reports false if all clients wait for next hops.
func (a *Agent) answerParked() bool {
	waiting := map[clientKey]bool{}
	i := slices.IndexFunc(a.parked, func(p *pendingRequest) bool {
		waiting[p.client()] = waiting[p.client()] || p.hops.areAwaited(a.now())
		return !waiting[p.client()]
	})
	if i < 0 {
		<-a.changing
		return false
	}
	p := a.parked[i]
	a.parked = slices.Delete(a.parked, i, i+1)
	a.moveParkedBack(func(o *pendingRequest) bool { return o.client() == p.client() })
	a.moveParkedBack(func(o *pendingRequest) bool { return o.turnKey() == p.turnKey() })
	if a.passOn(p) { // the requests before it may have changed where it belongs
		<-a.changing
	} else if p.refusal == nil && p.proposesShared() {
		<-a.changing
		a.answerProposal(p)
	} else {
		a.answer(p, func() { <-a.changing })
	}
	return true
}

// moveParkedBack moves the selected parked requests behind the others, and keeps their order.
func (a *Agent) moveParkedBack(selects func(*pendingRequest) bool) {
	var later []*pendingRequest
	others := slices.DeleteFunc(a.parked, func(p *pendingRequest) bool {
		isSelected := selects(p)
		if isSelected {
			later = append(later, p)
		}
		return isSelected
	})
	a.parked = append(others, later...)
}

// A watchedMutex is a mutex that records when it was locked, for the liveness check. It is a channel, because its holder may wait for
// a Raft commit, and the clock of a simulation stops while a goroutine waits for a sync.Mutex.
type watchedMutex struct {
	held  chan struct{}
	since atomic.Pointer[time.Time] // nil while it is free or not watched
}

func newWatchedMutex() watchedMutex { return watchedMutex{held: make(chan struct{}, 1)} }

func (m *watchedMutex) Lock() {
	m.held <- struct{}{}
	m.since.Store(new(time.Now()))
}

func (m *watchedMutex) Unlock() {
	m.since.Store(nil)
	<-m.held
}

// unwatch exempts the current holder from the liveness check until it unlocks. It is for work that grows with a broker's data, such
// as loading a store or moving a queue's messages. The broker has its own check for stalls.
func (m *watchedMutex) unwatch() { m.since.Store(nil) }

// Stalled returns an error if one operation has blocked the agent for longer than limit. A long queue of requests does not
// count, nor does work on a broker's data.
func (a *Agent) Stalled(limit time.Duration) error {
	since := cmp.Or(a.stepSince.Load(), a.mu.since.Load())
	if since == nil || time.Since(*since) <= limit {
		return nil
	}
	return fmt.Errorf("the management agent is stuck: one operation has not finished for %v", time.Since(*since).Round(time.Second))
}
