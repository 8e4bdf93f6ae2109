package sim

import (
	"bytes"
	"cmp"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// An event is a step of an application at which a fault can be aimed.
type event int

const (
	sending event = iota
	accepted
	committing
	committed
	acknowledging
	attaching
	eventKinds
)

// A target is where an event has happened.
type target struct {
	at   *node
	with *history.Destination
}

// triggers lets faults and applications wait for a moment that matters.
type triggers struct {
	events [eventKinds]chan target
	relink atomic.Pointer[chan struct{}] // closed and replaced whenever the attach of a broker link arrives at a router
}

func (t *triggers) watch(network *simnet.Network) {
	for e := range t.events {
		t.events[e] = make(chan target)
	}
	t.relink.Store(new(make(chan struct{})))
	network.Observe(func(segment []byte) {
		if bytes.Contains(segment, []byte(brokerLinkPrefix)) {
			close(*t.relink.Swap(new(make(chan struct{}))))
		}
	})
}

// brokerLinkPrefix starts the name of each link between a client's router and a broker.
const brokerLinkPrefix = "qdqueue."

// awaitRelink waits until a router attaches a link to a broker, as it does in each step of a recovery, or for a time.
func (t *triggers) awaitRelink(most time.Duration) {
	select {
	case <-*t.relink.Load():
	case <-time.After(most):
	}
}

func (t *triggers) awaitEvent(e event, most time.Duration) (target, bool) {
	select {
	case at := <-t.events[e]:
		return at, true
	case <-time.After(most):
		return target{}, false
	}
}

// signal offers an event to a fault that waits for one.
func (a *app) signal(e event, with *history.Destination) {
	select {
	case a.events[e] <- target{cmp.Or(a.at, a.node), with}:
	default:
	}
}

// aim returns the victim of the next fault. Mostly it waits for an event, and returns a router on that application's path while the
// frames are in flight. Random moments seldom meet any.
func (r *run) aim() *node {
	const patience = 3 * time.Second
	victim, e, choice := r.chooseVictim(), r.random.IntN(int(eventKinds)+1), r.random.Uint64()
	flight := Pick(r.random, 0, UpTo(r.random, 3*r.latency), UpTo(r.random, 8*r.latency+r.DiskLatency))
	if event(e) == eventKinds {
		return victim
	}
	for _, e := range []event{event(e), sending} {
		if t, ok := r.awaitEvent(e, patience); ok {
			time.Sleep(flight)
			return r.victimFor(t, rand.New(rand.NewPCG(choice, 0)))
		}
	}
	return victim
}

// hostOf returns a router with one of a target's brokers.
func (r *run) hostOf(t target, random *rand.Rand) *node {
	brokers := t.with.Brokers
	if brokers == nil || t.with.Kind == history.Routed {
		brokers = r.allBrokers()
	}
	return Pick(random, r.hostsOf(Pick(random, brokers...))...)
}

// victimFor returns that router, or any on the way to it.
func (r *run) victimFor(t target, random *rand.Rand) *node {
	host := r.hostOf(t, random)
	path := slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool { return !r.isOnPath(damage{router: n}, []*node{t.at}, host) })
	return Pick(random, host, Pick(random, path...))
}
