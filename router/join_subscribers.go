package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// A router without a state file cannot know whether its network has topics, as at its first start after an upgrade. It must not delay all
// clients for that, because the network may have no broker. It delays only the receivers that look like subscribers, which would
// otherwise take a topic's messages as the consumers of an ordinary address (QUEUE 2.11).

// ExpectNeighbours tells the router that it has a listener for other routers. It must follow [Router.StartJoin].
func (r *Router) ExpectNeighbours() {
	r.callCore(func(r *core) {
		j := &r.join
		j.holdsSubscribers, j.held = !j.hasFile, map[*queueBinding]struct{}{}
		r.after(timing.RedialLimit, func() {
			if !j.upgraded {
				r.join.stopHoldingSubscribers()
			}
		})
		r.after(timing.JoinLimit, r.join.stopHoldingSubscribers)
	})
}

// holdSubscriber leaves the attach of a receiver unanswered if its address may be an unknown topic, and reports whether it has.
func (j *joinState) holdSubscriber(l *link, a *amqp.Attach, p gate.Permit) bool {
	if !j.holdsSubscribers || !queuelink.SuggestsTopic(a.Source) || j.r.configFor(p.Name().String()) != nil || j.r.opts.DefaultDistribution != Balanced {
		return false
	}
	b := j.r.newClientBinding(bindstate.Receiver, l, a, p)
	b.hold(p)
	j.held[b] = struct{}{}
	return true
}

// isHolding reports whether a subscriber of a name is held.
func (j *joinState) isHolding(name string) bool {
	for b := range j.r.queueBindings.byName[name] {
		if b.State == bindstate.Held {
			return true
		}
	}
	return false
}

func (j *joinState) stopHoldingSubscribers() {
	j.holdsSubscribers = false
	j.releaseSubscribers()
}

// releaseSubscribers handles the attaches that need not be held any longer.
func (j *joinState) releaseSubscribers() {
	for b := range j.held {
		if j.holdsSubscribers && j.r.catalog.Lookup(b.name) == nil {
			continue
		}
		delete(j.held, b)
		b.attachAgain()
	}
}

// noteStateFile records whether the router has loaded a state file.
func (j *joinState) noteStateFile(loaded bool) { j.hasFile = loaded }

// forget drops a binding that has closed.
func (j *joinState) forget(b *queueBinding) { delete(j.held, b) }
