package broker

import (
	"maps"
	"time"

	"qdrouter/internal/timing"
)

// This file decides how long the broker waits for absent bindings (QUEUE 9.2, 9.6).

// routerConnected starts the time in which absent bindings must return.
func (x *resumption) routerConnected(k *core) {
	for b := range x.waiting {
		if b.awaitUntil == 0 {
			b.startTimers(k)
		}
	}
	x.expireBindings(k) // some routers may be known to be gone
}

// isOverdue reports whether the binding's time to return, or to make its claims, is over.
func (b *binding) isOverdue(k *core) bool {
	if k.resume.isReturning(b.router) && k.ticks < b.awaitUntil+ticksIn(timing.MaxReconnectGrace-timing.ConsumerGrace) {
		return false
	}
	if !b.recovered || k.opts.Reconnecting == nil {
		return k.ticks >= b.awaitUntil
	}
	waited := timing.ConsumerGrace + time.Duration(k.ticks-b.awaitUntil)*tickInterval
	b.recovered = k.opts.Reconnecting(b.router.id, b.router.process, waited)
	return !b.recovered
}

// expireBindings ends the waits whose time is over.
func (x *resumption) expireBindings(k *core) {
	maps.DeleteFunc(x.bursts, func(_ routerProcess, b returnBurst) bool { return k.ticks >= b.endsAt })
	maps.DeleteFunc(x.fences, func(_ string, f attachFence) bool { return k.ticks >= f.keepUntil })
	ended := 0
	for b := range x.waiting {
		switch {
		case b.link == nil && (b.n.q.Gone() || b.n.subscription.isLeftByTopic()):
			b.end(k)
		case b.awaitUntil == 0:
		case b.link == nil && k.ticks >= b.keepUntil:
			if b.creates || (b.n.subscription.isAbandoned() && b.n.absent == 1) {
				ended++
			}
			b.end(k)
		case b.isOverdue(k):
			b.giveUpWaiting(k)
		}
	}
	if ended > 0 {
		k.opts.Logf("temporary queues, temporary topics and non-durable subscriptions are deleted with their messages (count: %d): "+
			"their clients' routers have been away for %v", ended, timing.NodeGrace)
	}
}

// A returnBurst counts the links that a router has attached again without a pause of timing.ConsumerGrace.
type returnBurst struct {
	links  int
	endsAt int64 // in ticks
}

// largeBurst is the number of links from which a router may need longer than that for the rest.
const largeBurst = 100

func (x *resumption) noteReturn(k *core, r routerProcess) {
	x.bursts[r] = returnBurst{x.bursts[r].links + 1, k.ticks + ticksIn(timing.ConsumerGrace)}
}

// isReturning reports whether a router is still attaching its many links again.
func (x *resumption) isReturning(r routerProcess) bool { return x.bursts[r].links >= largeBurst }

// expectsConsumer reports whether the subscription n has a consumer whose link is lost, and who still has time to return. It is in use
// meanwhile. The consumers of a former site are unknown, and so cannot be told from others.
func (n *node) expectsConsumer(k *core) bool { return n.absent > 0 && k.resume.promoted[n] == nil }

// expectsOutcomes reports whether a consumer of n has returned, and still has time to bring the outcomes that it gave in the outage.
func (n *node) expectsOutcomes(k *core) bool {
	for l := range n.receivers {
		if l.binding != nil && k.ticks < l.binding.awaitUntil && (l.expectsClaims || l.outcomes < l.claimedOutcomes) {
			return true
		}
	}
	return false
}

// AbsentConsumers returns how many consumers of a queue have lost their links in an outage, and still have time to return.
func (b *Broker) AbsentConsumers(name string) (count int) {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	for w := range k.resume.waiting {
		if w.n == n && w.consumes && w.link == nil {
			count++
		}
	}
	return count
}
