package broker

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// A consumer that replaces another at the same router may reach the broker before the end of the
// earlier link does, over another path. This file keeps it from overtaking that link's messages,
// and from waiting for a router process that has ended (QUEUE 9.2).

// A routerProcess identifies one run of a router, from its start to its exit.
type routerProcess struct {
	id      string
	process uint64
}

// A routerAtNode is the key for one router's consumers at one node. It includes the node so that a
// peer which states a router's id can affect only nodes that it may consume from.
type routerAtNode struct {
	id string
	n  *node
}

// routerConsumers are the consumers that one router has at one queue, including those with lost
// links. They are tracked so that those of an earlier process can be ended when the router has
// restarted.
type routerConsumers struct {
	// process is the start time of the router's latest known run. A consumer with a higher value
	// shows that the router has restarted.
	process  uint64
	bindings map[*binding]struct{}
}

// joinRouter adds a new consumer to the index of each router's consumers at a queue. If it is the
// first from a newer process of its router, the links of the earlier processes are detached, and
// the queue stops waiting for their lost links.
func (b *binding) joinRouter(k *core) {
	if !b.consumes {
		return
	}
	key := routerAtNode{b.router.id, b.n}
	r := k.resume.byRouter[key]
	if r == nil {
		r = &routerConsumers{process: b.router.process, bindings: map[*binding]struct{}{}}
		k.resume.byRouter[key] = r
	}
	r.bindings[b] = struct{}{}
	if b.router.process <= r.process {
		return
	}
	r.process = b.router.process
	for former := range r.bindings {
		switch {
		case former == b:
		case former.link != nil:
			former.link.fence(k) // if two running routers share one id, the fenced link reattaches
		default:
			former.giveUpWaiting(k)
		}
	}
}

// leaveRouter removes a consumer's binding from resumption.byRouter, the index of each router's
// consumers at a node.
func (b *binding) leaveRouter(k *core) {
	key := routerAtNode{b.router.id, b.n}
	if r := k.resume.byRouter[key]; r != nil {
		delete(r.bindings, b)
		if len(r.bindings) == 0 {
			delete(k.resume.byRouter, key)
		}
	}
}

// endFormerSubscriber frees the unshared durable subscription n for the attaching link asker, if an
// earlier process of the same router still occupies it. That process may have a link over a path
// that has not timed out yet, or a lost link that the subscription still waits for. n may be nil.
func (x *resumption) endFormerSubscriber(k *core, asker queuelink.Binding, n *node, topic string) {
	if n == nil || n.q.Definition.Subscription.Shared || address.Plain(n.subscription.topic.name) != topic {
		return
	}
	consumers := x.byRouter[routerAtNode{asker.Router, n}]
	if consumers == nil {
		return
	}
	for b := range consumers.bindings {
		switch l, _ := b.link.(*outLink); {
		case b.router.process >= asker.Process:
		case l == nil:
			b.giveUpWaiting(k)
		default:
			l.end = clientLost
			l.detachWithError(k, errReplaced)
		}
	}
}

// markAsLeaving records that the clients of the consumers in asker.Follows have left, although the
// broker still has their links. These links get no more messages, and do not keep their
// subscriptions in use.
func (x *resumption) markAsLeaving(asker queuelink.Binding) {
	for _, id := range asker.Follows {
		if b := x.bindings[id]; b != nil && b.router == (routerProcess{asker.Router, asker.Process}) {
			if l, _ := b.link.(*outLink); l != nil {
				l.leaving = true
			}
		}
	}
}

// awaitsPredecessor reports whether an earlier consumer that l replaces (one in l.follows) is still
// attached to the same queue. l must not overtake the messages that such a link will requeue.
func (l *outLink) awaitsPredecessor(k *core) bool {
	l.follows = slices.DeleteFunc(l.follows, func(id string) bool {
		b := k.resume.bindings[id]
		return b == nil || b.link == nil || b.n != l.n
	})
	return len(l.follows) > 0
}

// An attach that a router has abandoned on an unresponsive path may still arrive. If it is for a
// durable subscription, it could delete or replace a subscription that the client has created
// since, so the broker refuses it (QUEUE 9.2).

// An attachFence recognizes late attaches that a router has abandoned. Each attach states how many
// the router had abandoned before it (queuelink.Binding.Abandoned). The fence is the highest count
// from the router's latest process.
type attachFence struct {
	process   uint64
	abandoned uint64
	keepUntil int64 // core.ticks at which this count expires
}

const (
	fenceLifetime = 10 * time.Minute // how long outdated attaches are recognized; far longer than a silent connection lasts
	maxFences     = 10_000
)

// passFence raises the router's recorded count of abandoned attaches to asker.Abandoned. It reports
// false if the same process has already stated a higher count, which means that this attach is
// outdated.
func (x *resumption) passFence(k *core, asker queuelink.Binding) bool {
	fence, known := x.fences[asker.Router]
	if asker.Binding == "" || asker.Process < fence.process {
		return true
	}
	if asker.Process > fence.process {
		fence = attachFence{}
	}
	if asker.Abandoned > fence.abandoned && (known || len(x.fences) < maxFences) {
		x.fences[asker.Router] = attachFence{asker.Process, asker.Abandoned, k.ticks + ticksIn(fenceLifetime)}
	}
	return asker.Abandoned >= fence.abandoned
}
