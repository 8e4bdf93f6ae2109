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
				r.stopHoldingSubscribers()
			}
		})
		r.after(timing.JoinLimit, r.stopHoldingSubscribers)
	})
}

// holdSubscriber leaves the attach of a receiver unanswered if its address may be an unknown topic, and reports whether it has.
func (r *core) holdSubscriber(l *link, a *amqp.Attach, p gate.Permit) bool {
	if !r.join.holdsSubscribers || !queuelink.SuggestsTopic(a.Source) || r.configFor(p.Name().String()) != nil || r.opts.DefaultDistribution != Balanced {
		return false
	}
	b := r.newClientBinding(bindstate.Receiver, l, a, p)
	b.hold(p)
	r.join.held[b] = struct{}{}
	return true
}

// isHolding reports whether a subscriber of a name is held.
func (r *core) isHolding(name string) bool {
	for b := range r.queueBindings.byName[name] {
		if b.State == bindstate.Held {
			return true
		}
	}
	return false
}

func (r *core) stopHoldingSubscribers() {
	r.join.holdsSubscribers = false
	r.releaseSubscribers()
}

// releaseSubscribers handles the attaches that need not be held any longer.
func (r *core) releaseSubscribers() {
	for b := range r.join.held {
		if r.join.holdsSubscribers && r.catalog.Lookup(b.name) == nil {
			continue
		}
		delete(r.join.held, b)
		b.attachAgain()
	}
}

// noteStateFile records whether the router has loaded a state file.
func (j *joinState) noteStateFile(loaded bool) { j.hasFile = loaded }
