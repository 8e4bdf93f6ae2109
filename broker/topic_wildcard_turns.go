package broker

import "qdrouter/address"

// Each of many topics may match many wildcards. To find or visit the audiences of such a topic is costly work, so it is done in turns
// (see turns.go), both for the topic's messages and for its flow control.

// mustWaitForWildcards reports whether the lock's holder must leave the audiences of the topic n to a job. More wildcards than a work
// quantum need a turn. More than an eighth of that wait once the holder has done its share of work. t may be nil.
func (t *topic) mustWaitForWildcards(k *core, n *node) bool {
	most := k.workQuantum
	switch {
	case t == nil || k.turns.stopped:
		return false
	case k.work >= k.maxDispatchWork():
		most /= 8
	case k.turns.active:
		return false
	}
	return k.topics.wildcards.count > most && n.countWildcards(k) > most
}

// countWildcards returns how many wildcards topic.audiences has to return or to test. Its own cost does not depend on their number.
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
func (t *topic) audiencesToCheck(k *core, n *node) []*audience {
	if !k.turns.active && k.topics.inService != n && t.mustWaitForWildcards(k, n) {
		return t.onlyOwn[:]
	}
	return t.audiences(k, n)
}

// isKnownToBeFull reports whether messages that may not wait must be refused now. If only a job can tell, refuseIfFull does so later.
func (n *node) isKnownToBeFull(k *core) bool {
	if n.room(k) == 0 {
		return true
	}
	if n.topic.mustWaitForWildcards(k, n) {
		n.topic.owesRefusals = true
		n.schedule(k)
	}
	return false
}

// refuseIfFull completes isKnownToBeFull while n is serviced. Otherwise those messages would wait behind the oldest one. t may be nil.
func (t *topic) refuseIfFull(k *core, n *node) {
	if t == nil || !t.owesRefusals {
		return
	}
	if t.owesRefusals = false; n.room(k) == 0 {
		n.parked.refuse(k, n, func(a *incomingMessage) bool { return !a.mayWait || (a.l.sender.Refusable && n.hasHardLimit()) })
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
	k.turns.addJob(k, user, func(k *core, _ yielder) {
		n.postponed = false
		n.service(k) // the turn is new, so it is not postponed again
	})
}
