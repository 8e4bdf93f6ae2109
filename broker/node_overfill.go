package broker

import (
	"slices"

	"qdrouter/broker/queue"
)

// Messages that would be lost with a router that stops may exceed a queue's maxCount, maxSize and flow thresholds (CFG A28c).

// FlushParked prepares a stop. From now on, presettled messages overfill their queues instead of waiting for space, and flow control
// withholds no outcome from a client that is sent away.
func (b *Broker) FlushParked() {
	if b.elsewhere != nil {
		return
	}
	k := b.lock()
	defer k.unlock()
	k.stopping = true
	for _, n := range k.nodes {
		if n.parked.presettled() > 0 {
			n.parked.overfill()
			n.schedule(k)
		}
		n.acceptDeparting(k)
	}
}

// Parked returns the number of presettled messages that wait for space, and would be lost with the broker.
func (b *Broker) Parked() (waiting int) {
	if b.elsewhere != nil {
		return 0
	}
	k := b.lock()
	defer k.unlock()
	for _, n := range k.nodes {
		waiting += n.parked.presettled()
	}
	return waiting
}

// overfill ends the wait for space of all parked messages, which keeps their order.
func (p *parkedMessages) overfill() {
	for i := len(p.messages) - 1; i >= 0 && !p.messages[i].overfills; i-- {
		p.messages[i].overfills = true
	}
}

// awaitsQuota reports whether the oldest message waits although it needs no space.
func (p *parkedMessages) awaitsQuota() bool { return len(p.messages) > 0 && p.messages[0].overfills }

// takesBeyondLimits reports whether a parked message goes on without space. It must not run into a refusal that waiting might avoid, nor take
// the quota that its user's other messages need. A subscription makes it wait for its own quotas.
func (n *node) takesBeyondLimits(k *core, in *incomingMessage) bool {
	m := &in.m
	if !in.overfills || k.errStorage(n, m, false) != nil || !n.hasSpareMemory(k, n.q.Footprint(m)) {
		return false
	}
	return n.onDemand == nil || k.store == nil || k.quotas.HasSpareDisk(n.onDemand.User(), n.q.StoredFootprint(m))
}

// startOverfill handles the flow property qd.stopping.
func (l *inLink) startOverfill(k *core) {
	n := l.n
	if l.overfills || n == nil || !l.forClient || !l.s.c.uplink {
		return
	}
	l.overfills, n.isOverfilled = true, true
	n.parked.overfill()
	l.sendWithheld(k)
	n.acceptDeparting(k)
}

// isDeparting reports whether the sender's router stops, and gives its client no more credit anyway.
func (l *inLink) isDeparting(k *core) bool {
	return l.overfills || (k.stopping && l.s.c.closedBySupervisor)
}

// acceptDeparting sends the withheld outcomes of the senders that depart.
func (n *node) acceptDeparting(k *core) {
	n.withheld = slices.DeleteFunc(n.withheld, func(a pendingAccept) bool {
		departs := !a.l.detached && a.l.isDeparting(k)
		if departs {
			a.send(k)
		}
		return departs
	})
}

// lendCredit gives credit to the senders that overfill the queue, unless it lacks anything other than space.
func (n *node) lendCredit(k *core) {
	if !n.isOverfilled || n.lacksResources(k) || (k.diskFull && n.q.Definition.Durable) {
		return
	}
	n.isOverfilled = false
	mayPark := k.quotas.Smallest() / 16 / n.parkedSize() / int64(max(len(n.senders), 1))
	most := min(n.roomInMemory(k), max(mayPark, 1))
	if n.parked.awaitsQuota() {
		most = 0
	}
	for s, l := range n.senders {
		if !l.overfills {
			continue
		}
		n.isOverfilled = true
		lent := n.budget.Lend(s, most, k.elapsed)
		if lent {
			l.sendCredit(k, false)
		}
	}
}

// overfillsSubscription reports whether the copy m of a published message ignores the limits of s.
func (in *incomingMessage) overfillsSubscription(s *node, m *queue.Message) bool {
	most := s.q.Definition.MaxSize
	return in.overfills && s.subscription.blocksWhenFull() && (most == 0 || int64(m.Size) <= most)
}
