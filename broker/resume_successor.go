package broker

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// A consumer that replaces another at the same router may reach the broker before the end of the earlier link does, over another path.
// This file keeps it from overtaking that link's messages, and from waiting for a router process that has ended (QUEUE 9.2).

// A routerProcess is one start of a router.
type routerProcess struct {
	id      string
	process uint64
}

// A routerAtNode limits what a router's id is believed for to a node that the router may consume from.
type routerAtNode struct {
	id string
	n  *node
}

// routerConsumers are the bindings of the consumers that one router has at one node.
type routerConsumers struct {
	process  uint64 // the latest
	bindings map[*binding]struct{}
}

// joinRouter registers a new binding of a consumer. The first of a router's process displaces those of its earlier processes.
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
			former.link.fence(k) // it resumes if two running routers have one id
		default:
			former.giveUpWaiting(k)
		}
	}
}

// leaveRouter undoes joinRouter.
func (b *binding) leaveRouter(k *core) {
	key := routerAtNode{b.router.id, b.n}
	if r := k.resume.byRouter[key]; r != nil {
		delete(r.bindings, b)
		if len(r.bindings) == 0 {
			delete(k.resume.byRouter, key)
		}
	}
}

// endFormerSubscriber frees the unshared durable subscription n that a broker link asks for, if an earlier process of the same router still
// has it over a path that has not timed out yet, or is expected to return to it. n may be nil.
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

// markAsLeaving notes that the consumers which asker follows have closed their links, although their detaches have not arrived. Such a link
// gets no more messages, and does not keep its subscription in use.
func (x *resumption) markAsLeaving(asker queuelink.Binding) {
	for _, id := range asker.Follows {
		if b := x.bindings[id]; b != nil && b.router == (routerProcess{asker.Router, asker.Process}) {
			if l, _ := b.link.(*outLink); l != nil {
				l.leaving = true
			}
		}
	}
}

// awaitsPredecessor reports whether a link that the consumer follows is still attached to its queue.
func (l *outLink) awaitsPredecessor(k *core) bool {
	l.follows = slices.DeleteFunc(l.follows, func(id string) bool {
		b := k.resume.bindings[id]
		return b == nil || b.link == nil || b.n != l.n
	})
	return len(l.follows) > 0
}

// An attach that a router has abandoned on a silent path may still arrive. One for a durable subscription could then end or replace what
// the client has created since, so the broker refuses it (QUEUE 9.2).

// An attachFence is the highest queuelink.Binding.Abandoned that a router's latest process has stated.
type attachFence struct {
	process   uint64
	abandoned uint64
	keepUntil int64 // in ticks
}

const (
	fenceLifetime = 10 * time.Minute // far longer than a silent connection lasts
	maxFences     = 10_000
)

// passFence records the count of an attach. It reports false if the router's latest process has stated a higher one before.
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
