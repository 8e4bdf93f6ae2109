package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
)

// This file has what remains to do for a client's link that has ended: a sender's messages that wait, a consumer's outcomes that may not
// be stored, and a temporary node (QUEUE 9.2).

// leavingState is the part of a queueBinding for the state [bindstate.Leaving].
type leavingState struct {
	unconfirmed []*closingLink   // their broker may not have stored their outcomes, or heard of their end
	visited     []queuelink.Host // they have had a link since the client has left
	departure   *Timer
	flushing    bool // the sender has left messages that wait for their queue
	trimmed     bool // see trimLinks
}

// limitLeaving starts the time after which the binding gives up, unless that is running, or stops it.
func (qb *queueBinding) limitLeaving(limited bool) {
	switch {
	case limited && qb.departure == nil:
		qb.departure = qb.core.after(timing.LeavePatience, qb.finishClose)
	case !limited && qb.departure != nil:
		qb.departure.Stop()
		qb.departure = nil
	}
}

// mayFlush reports whether the binding is that of a sender whose link has ended, and whose messages may outlast it.
func (qb *queueBinding) mayFlush() bool {
	return qb.kept != nil && qb.Kind != bindstate.Creator && qb.client.removed && !qb.core.stopping.Load()
}

// continueFlushing keeps a broker link to each online host, unless they are trimmed. resend ends the binding after the last message.
func (qb *queueBinding) continueFlushing() {
	d := qb.core.catalog
	q, _ := qb.observe()
	if q == nil || (len(q.Holders) > 0 && (d.IsShared(q) || q.OtherKind() != nil)) {
		qb.finishClose()
		return
	}
	var hosts []queuelink.Host
	if len(q.Holders) > 0 {
		qb.Topic, qb.Template, hosts = q.IsTopic(), q.Template, d.OnlineHosts(q, qb.name, true)
		qb.External = q.IsExternal()
		qb.setExternal()
		hosts = qb.choosePaths(hosts)
		qb.useShards(q)
	}
	qb.endLinksExcept(hosts)
	if qb.flushing && !qb.trimmed {
		qb.attachTo(hosts)
	}
	if qb.flushing {
		qb.resend()
	}
}

// trimLinks ends the idle links of a closed sender, which would count as producers at their shards for as long as another shard is paused.
// It needs every shard while a message has no link, or while a shard with a hard limit must know whether the others are full.
func (qb *queueBinding) trimLinks() {
	needsAll := len(qb.lost) > 0 || qb.isHoldingMessages() || slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.hasReported.Load() })
	switch {
	case needsAll && qb.trimmed:
		qb.trimmed = false
		qb.reconcile()
	case !needsAll && len(qb.links) > 1:
		qb.trimmed = true
		for _, bl := range slices.Clone(qb.links) {
			if bl.far().idle() {
				bl.retire()
			}
		}
	}
}

// endFlushing drops the messages of closed senders that still wait when the router stops.
func (co *core) endFlushing() {
	for _, bindings := range co.queueBindings.byName {
		for qb := range bindings {
			if qb.flushing {
				qb.setRefusal(errStopping)
				qb.finishClose()
			}
		}
	}
}

var errStopping = &amqp.Error{Condition: queuelink.Unavailable, Description: "the message was not stored: the router has stopped"}

// startLeaving ends the broker links of a client's link that has ended, and reports whether the binding must stay: to bring a broker the
// consumer's last outcomes, or to tell it that a node which it keeps is no longer needed.
func (qb *queueBinding) startLeaving() bool {
	creatorLost := qb.Kind == bindstate.Creator && qb.wasResumable && !slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up })
	for _, bl := range slices.Clone(qb.links) {
		if creatorLost || (!qb.isSender() && (bl.claiming != nil || (!bl.up && len(qb.lost) > 0))) {
			bl.abandon(errLinkLost)
		} else {
			bl.retire()
		}
	}
	return !qb.core.stopping.Load() && (creatorLost || (!qb.isSender() && len(qb.lost)+len(qb.unconfirmed) > 0))
}

// A closingLink is a consumer's broker link that the router has detached in good order. The broker answers when it has stored the
// outcomes, and a relay when it has that answer.
type closingLink struct {
	x    *brokerLink
	call brokerCall
}

// isConfirmed reports whether the end of bl will be answered in that way.
func (bl *brokerLink) isConfirmed() bool { return !bl.binding.isSender() && bl.store.ID != "" }

// answersDetachLater reports whether a closingLink will answer the previous router's orderly detach. qb may be nil.
func (qb *queueBinding) answersDetachLater() bool {
	return qb != nil && qb.Kind == bindstate.Relay && len(qb.links) == 1 && qb.links[0].isConfirmed()
}

// awaitConfirmation follows the orderly detach of bl. It reports whether anything depends on the answer, and then keeps the session.
func (bl *brokerLink) awaitConfirmation() bool {
	qb := bl.binding
	if !bl.isConfirmed() {
		return false
	}
	k := &closingLink{x: bl}
	if qb.Kind != bindstate.Relay {
		qb.near().cutOff(bl)
		switch {
		case qb.State == bindstate.Closed, !qb.isClosed() && len(bl.claims) == 0:
			return false
		case !qb.isClosed(): // the queue has moved
			qb.generation++
			qb.lost = append(qb.lost, bl)
			return false
		}
		qb.unconfirmed = append(qb.unconfirmed, k)
		k.holdAnswers()
		closing := append(qb.core.queueBindings.closing[bl.address()], k)
		qb.core.queueBindings.closing[bl.address()] = closing[max(0, len(closing)-queuelink.MaxFollowed):]
	}
	k.call = brokerCall{confirmed: func() { k.finish(nil) }, failed: k.finish}
	k.call.awaitDetach(bl.link)
	k.call.limit(errLinkLost)
	return true
}

func (k *closingLink) finish(err *amqp.Error) {
	k.end(err)
	k.x.binding.reconcile()
}

// end stops the wait. Unless err is nil, the outcomes must be claimed.
func (k *closingLink) end(err *amqp.Error) {
	bl, qb := k.x, k.x.binding
	k.call.Close()
	if qb.Kind == bindstate.Relay {
		qb.near().answerDetach(err)
		return
	}
	k.releaseAnswers()
	isThis := func(other *closingLink) bool { return other == k }
	closing, at := qb.core.queueBindings.closing, bl.address()
	if list := closing[at]; len(list) > 0 && list[0] == k { // a broker answers in order, and a hundred thousand may wait
		list[0], closing[at] = nil, list[1:]
	} else {
		closing[at] = slices.DeleteFunc(list, isThis)
	}
	if len(closing[at]) == 0 {
		delete(closing, at)
	}
	qb.unconfirmed = slices.DeleteFunc(qb.unconfirmed, isThis)
	if err != nil {
		qb.generation++ // the broker may still have the link
		qb.lost = append(qb.lost, bl)
		qb.visited = slices.DeleteFunc(qb.visited, func(h queuelink.Host) bool { return h == bl.queueHost })
	}
}

// continueLeaving attaches a link to each online host that has not had one since the client has left, as long as a broker needs one.
func (qb *queueBinding) continueLeaving() {
	if qb.flushing {
		qb.continueFlushing()
		return
	}
	d := qb.core.catalog
	q := d.Lookup(qb.name)
	var hosts []queuelink.Host
	if qb.Kind == bindstate.Creator {
		hosts = d.HostsInPlaceOf(qb.queueHost)
	} else if q != nil {
		hosts = d.OnlineHosts(q, qb.name, false)
	}
	for _, k := range slices.Clone(qb.unconfirmed) {
		if err := d.FailureOfHost(k.x.queueHost, hosts); err != nil {
			k.end(err)
		}
	}
	for _, bl := range slices.Clone(qb.links) {
		if err := d.FailureOfHost(bl.queueHost, hosts); err != nil {
			bl.abandon(err)
		}
	}
	if qb.State == bindstate.Closed {
		return
	}
	isVisited := func(h queuelink.Host) bool { return slices.Contains(qb.visited, h) }
	unvisited := slices.DeleteFunc(hosts, isVisited)
	needed := q != nil && len(qb.lost) > 0 && !qb.isSender() && (len(unvisited) > 0 || len(hosts) == 0 || qb.hasBrokerBesides(isVisited))
	if qb.Kind == bindstate.Creator {
		needed = len(qb.visited) == 0
	}
	if !needed {
		if len(qb.unconfirmed) == 0 {
			qb.finishClose()
		} else {
			qb.limitLeaving(true)
		}
		return
	}
	// Outcomes wait for as long as their broker is offline. Such bindings do not accumulate, because it delivers nothing meanwhile.
	qb.limitLeaving(queuelink.IsTemporary(qb.name) || q.Offline(false) == nil)
	qb.attachTo(unvisited)
}
