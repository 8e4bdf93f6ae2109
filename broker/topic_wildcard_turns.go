package broker

import "qdrouter/address"

// Each of many topics may match many wildcards. To find or visit the audiences of such a topic is costly work, so it is done in turns
// (see turns.go), both for the topic's messages and for its flow control.

// mustWaitForWildcards reports whether the lock's holder must leave the audiences of the topic n to a job. More wildcards than a work
// quantum need a turn. More than an eighth of that wait once the holder has done its share of work.
func (n *node) mustWaitForWildcards(k *core) bool {
	most := k.workQuantum
	switch {
	case n.topic == nil || k.turns.stopped:
		return false
	case k.work >= k.maxDispatchWork():
		most /= 8
	case k.turns.active:
		return false
	}
	return k.topics.wildcards.count > most && n.countWildcards(k) > most
}

// countWildcards returns how many wildcards node.audiences has to return or to test. Its own cost does not depend on their number.
func (n *node) countWildcards(k *core) int {
	x := &k.topics.wildcards
	if f := x.found[n]; f.definition == n.q.Definition {
		return len(f.all) - 1
	}
	if n.isPrivateTopic() || n.hasLongName() {
		return 0
	}
	return x.patterns.Count(address.Plain(n.q.Definition.Name))
}

// audiencesToCheck returns the audiences of the topic n that decide whether a message waits for space. It omits the wildcards if the
// message has to wait for a turn anyway, in which they are checked.
func (n *node) audiencesToCheck(k *core) []*audience {
	if !k.turns.active && k.topics.inService != n && n.mustWaitForWildcards(k) {
		return n.topic.onlyOwn[:]
	}
	return n.audiences(k)
}

// isKnownToBeFull reports whether messages that may not wait must be refused now. If only a job can tell, refuseIfFull does so later.
func (n *node) isKnownToBeFull(k *core) bool {
	if n.room(k) == 0 {
		return true
	}
	if n.mustWaitForWildcards(k) {
		n.topic.owesRefusals = true
		n.schedule(k)
	}
	return false
}

// refuseIfFull completes isKnownToBeFull while n is serviced. Otherwise those messages would wait behind the oldest one.
func (n *node) refuseIfFull(k *core) {
	if n.topic == nil || !n.topic.owesRefusals {
		return
	}
	if n.topic.owesRefusals = false; n.room(k) == 0 {
		n.refuseParked(k, func(a *incomingMessage) bool { return !a.mayWait || (a.l.sender.Refusable && n.hasHardLimit()) })
	}
}

// postponeService has the topic n serviced by a job. Unlike a deferred node, a job delays only its own user's work, and a broker that stops
// waits for it, so the topic's parked messages are not lost.
func (n *node) postponeService(k *core) {
	if n.postponed {
		return
	}
	n.postponed = true
	var user string
	if len(n.parked.messages) > 0 {
		user = n.parked.messages[0].l.ownAccount.User()
	} else if n.onDemand != nil {
		user = n.onDemand.User()
	}
	k.addJob(user, func(k *core, _ yielder) {
		n.postponed = false
		n.service(k) // the turn is new, so it is not postponed again
	})
}
