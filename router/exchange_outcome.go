package router

import (
	"slices"
	"strings"
	"sync"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A sender takes "accepted" to mean that its message has reached its destination. So the copies that
// an exchange makes of an unsettled message are unsettled, and this file combines their outcomes
// (RT X5).

// hopOutcomes combines the outcomes of the addresses to which an exchange has sent a message. Unlike
// a multicast, the delivery fails if any one address refuses it.
type hopOutcomes struct {
	mu     sync.Mutex
	states []amqp.Raw            // for each address, the strongest outcome of its copies so far (RT F36)
	hopOf  map[*deliveryCopy]int // the index in states of each copy's address
}

// awaitHops makes the outcome of d depend on the copies that an exchange sends. The legs for one
// address are adjacent and share a message. direct lists the messages for an exchange's own address.
func (d *delivery) awaitHops(legs []leg, direct []*message) {
	legs = d.detachIgnoredCopies(legs, direct)
	d.initMulticast(legs)
	o := &hopOutcomes{hopOf: make(map[*deliveryCopy]int, len(legs))}
	for i, l := range legs {
		if i == 0 || l.m != legs[i-1].m {
			o.states = append(o.states, nil)
		}
		o.hopOf[l.copy] = len(o.states) - 1
		if l.m.route == nil { // sendToQueue gives its copy a separate delivery
			l.m.d = d
		}
	}
	d.multicast.hops = o
}

// detachIgnoredCopies gives each copy whose outcome is ignored a separate delivery, moves those copies
// to the end of legs, and returns the others. The copies for an exchange's own address count only if
// the message has no other destination, so that an idle monitor there cannot stop the exchange. Among
// those, a copy for another router counts last: each router that declares an exchange advertises its
// address, and so gets a copy even if it has no consumer there.
func (d *delivery) detachIgnoredCopies(legs []leg, direct []*message) (awaited []leg) {
	isAwaited := func(l leg) bool { return !slices.Contains(direct, l.m) }
	if !slices.ContainsFunc(legs, isAwaited) {
		isAwaited = func(l leg) bool { return !l.leadsToRouter() }
	}
	if !slices.ContainsFunc(legs, isAwaited) {
		return legs
	}
	var ignored []leg
	awaited = legs[:0]
	for _, l := range legs {
		if isAwaited(l) {
			awaited = append(awaited, l)
			continue
		}
		l.m = new(*l.m)
		l.m.d = &delivery{arrivedAt: d.arrivedAt}
		ignored = append(ignored, l)
	}
	copy(legs[len(awaited):], ignored)
	return awaited
}

func (l leg) leadsToRouter() bool { return l.out != nil && l.out.conn.opts.Role.OfRouters() }

// outcomeOfCopy returns the outcome in the state of one copy. It adapts a queue's rejection, which
// must not suggest that no destination has the message. A rejection for an unavailable queue becomes
// released, and other rejections are reworded to refer to one copy.
func outcomeOfCopy(state amqp.Raw) amqp.Raw {
	if isTransactional(state) {
		_, state = queuelink.ParseState(state)
	}
	if code, _ := amqp.StateCode(state); code != amqp.CodeRejected {
		return state
	}
	switch why, _ := amqp.DecodeRejected(state); {
	case why == nil:
	case why.Condition == queuelink.Unavailable:
		return amqp.StateReleased
	case strings.HasPrefix(why.Description, "the message "):
		why.Description = "one copy of " + why.Description
		return amqp.AppendRejected(nil, why)
	}
	return state
}

// add records the outcome of one copy. A consumer that settles without an outcome has taken the
// message, whereas the copy of a lost consumer is released or modified.
func (o *hopOutcomes) add(dc *deliveryCopy, state amqp.Raw) {
	state = outcomeOfCopy(state)
	if strengthOf(state) == strengthNone && dc.out != nil {
		state = amqp.StateAccepted
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := o.hopOf[dc]; strengthOf(state) > strengthOf(o.states[i]) {
		o.states[i] = state
	}
}

// outcome returns the sender's outcome: a rejection, or else accepted if every address has accepted.
// Otherwise it is released if no address can have the message, and modified (delivery-failed) if
// one may.
func (o *hopOutcomes) outcome() amqp.Raw {
	o.mu.Lock()
	defer o.mu.Unlock()
	failed, delivered := false, false
	for _, state := range o.states {
		switch strengthOf(state) {
		case strengthRejected:
			return state
		case strengthAccepted:
			delivered = true
		case strengthReleased:
			failed = true
		default:
			failed, delivered = true, true
		}
	}
	switch {
	case !delivered:
		return queuelink.ReleasedWithoutRoute
	case failed: // "released" would promise that sending the message again causes no duplicate
		return stateModifiedFailed
	}
	return amqp.StateAccepted
}
