package router

import (
	"sync"

	"qdrouter/amqp"
)

// A sender takes "accepted" to mean that a queue has stored its message. So the copies that an exchange sends to embedded queues are
// unsettled, and the sender waits for their outcomes (RT X5a).

// addQueueLegs appends the destinations of m at a to p.queueLegs, if a is an embedded queue and the sender waits for an outcome.
// isQueue reports whether both are true, and sent whether a destination was found. It sets p.queueDown if a live queue has none.
func (p *exchangeWalk) addQueueLegs(m *message, a *addressEntry, f *forwarding) (isQueue, sent bool) {
	if p.d == nil {
		return false, false
	}
	isQueue, live := p.r.core.catalog.QueueAt(a.key)
	if !isQueue {
		return false, false
	}
	n := len(p.queueLegs)
	if f.outs.len()+len(f.subs)+len(f.remotes) > 0 {
		next := *m
		next.d = nil // awaitQueues registers the copies of all queues together
		p.queueLegs = p.r.distribute(&next, a, f, p.queueLegs)
		next.d, next.settled = p.d, false
	}
	sent = len(p.queueLegs) > n
	p.queueDown = p.queueDown || (live && !sent)
	return true, sent
}

// awaitQueues makes the outcome of the delivery depend on p.queueLegs. others means that it also has other destinations.
func (p *exchangeWalk) awaitQueues(others bool) {
	p.d.initMulticast(p.queueLegs)
	p.d.multicast.queues = &queueOutcomes{delivered: others}
}

// queueOutcomes combines the outcomes of the copies that an exchange has sent to queues. Unlike in a multicast, one refusal decides.
type queueOutcomes struct {
	mu        sync.Mutex
	rejection amqp.Raw // the first one, with the queue's reason
	refused   bool     // a copy has an outcome other than accepted
	delivered bool     // a destination has the message, or may have it
}

// add records the outcome of one copy.
func (o *queueOutcomes) add(state amqp.Raw) {
	code, _ := amqp.StateCode(state)
	o.mu.Lock()
	defer o.mu.Unlock()
	if code == amqp.CodeRejected && o.rejection == nil {
		o.rejection = state
	}
	o.refused = o.refused || code != amqp.CodeAccepted
	o.delivered = o.delivered || code != amqp.CodeReleased
}

// outcome returns the sender's outcome: the first rejection, or else accepted if every queue accepted. Otherwise it is released if
// no destination can have the message, and modified (delivery-failed) if one may.
func (o *queueOutcomes) outcome() amqp.Raw {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.rejection != nil:
		return o.rejection
	case !o.refused:
		return amqp.StateAccepted
	case o.delivered: // "released" would promise that sending it again causes no duplicate
		return stateModifiedFailed
	}
	return amqp.StateReleased
}
