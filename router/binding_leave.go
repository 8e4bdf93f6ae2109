package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
)

// This file finishes the work of a client's link that has ended. It delivers a sender's waiting
// messages, makes sure that a consumer's outcomes are stored, and ends a temporary node
// (QUEUE 9.2).

// leavingState is the part of a queueBinding that tracks the work which remains after the client's
// link has ended, such as delivering its last messages or outcomes; see [bindstate.Leaving].
type leavingState struct {
	unconfirmed []*closingLink   // detached links whose broker may not have seen the detach or stored the outcomes
	visited     []queuelink.Host // the queue hosts that have answered a new link since the client left
	departure   *Timer
	flushing    bool // the sender has left messages that wait for their queue
	trimmed     bool // trimLinks has ended the idle broker links, which are not to be attached again
}

// limitLeaving starts or stops the timer that abandons the remaining work of a client's ended link,
// and closes the binding, after timing.LeavePatience. It does not restart a running timer.
func (qb *queueBinding) limitLeaving(limited bool) {
	switch {
	case limited && qb.departure == nil:
		qb.departure = qb.core.after(timing.LeavePatience, qb.finishClose)
	case !limited && qb.departure != nil:
		qb.departure.Stop()
		qb.departure = nil
	}
}

// mayFlush reports whether the binding belongs to a sender whose link has ended, and may still
// deliver the messages that wait in the router for their queue.
func (qb *queueBinding) mayFlush() bool {
	return qb.kept != nil && qb.Kind != bindstate.Creator && qb.client.removed && !qb.core.stopping.Load()
}

// continueFlushing sends a closed sender's remaining messages. It maintains a broker link to each
// online queue host, unless trimLinks has ended the idle links. resend closes the binding after the
// last message.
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

// trimLinks ends the idle broker links of a closed sender, which would count as producers at their
// shards for as long as another shard is paused. It keeps or restores all links while a message is
// not assigned to a link, or while a shard with a hard limit must know whether the others are full.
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

// startLeaving ends the broker links of a client's link that has ended. It reports whether the
// binding must stay, either to deliver the consumer's last outcomes or to tell a broker that a
// temporary node is no longer needed.
func (qb *queueBinding) startLeaving() bool {
	creatorLost := qb.Kind == bindstate.Creator && qb.wasResumable && !slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up })
	for _, bl := range slices.Clone(qb.links) {
		hasClaimsPending := !qb.isSender() && (bl.claiming != nil || (!bl.up && len(qb.lost) > 0))
		if creatorLost || hasClaimsPending {
			bl.abandon(errLinkLost)
		} else {
			bl.retire()
		}
	}
	mayHoldMessages := !qb.isSender() && len(qb.lost)+len(qb.unconfirmed) > 0
	if mayHoldMessages {
		qb.core.queueBindings.leavers.add(qb)
	}
	return !qb.core.stopping.Load() && (creatorLost || mayHoldMessages)
}

// leavingConsumers has, for each queue or topic, the binding ids of the latest consumers whose client
// has left, and for which a broker may still hold unsettled messages. A new consumer names them in its
// attach, so that it does not overtake those messages (QUEUE 9.2). The core owns the lists.
type leavingConsumers map[string][]string

func (all leavingConsumers) add(qb *queueBinding) {
	ids := append(all[qb.name], qb.id)
	all[qb.name] = ids[max(0, len(ids)-queuelink.MaxFollowed):]
}

func (all leavingConsumers) remove(qb *queueBinding) {
	if ids := slices.DeleteFunc(all[qb.name], func(id string) bool { return id == qb.id }); len(ids) > 0 {
		all[qb.name] = ids
	} else {
		delete(all, qb.name)
	}
}

// A closingLink waits for the reply to the clean detach of a consumer's broker link. The reply
// confirms the consumer's outcomes: the broker sends it once they are stored, and a relay once it
// has the broker's reply.
type closingLink struct {
	x    *brokerLink
	call brokerCall
}

// isConfirmed reports whether the reply to a clean detach of bl will confirm that its outcomes are
// stored. This is the case for a consumer's link that can be resumed.
func (bl *brokerLink) isConfirmed() bool { return !bl.binding.isSender() && bl.store.ID != "" }

// answersDetachLater reports whether this router, as an intermediate hop of a consumer's link, must
// delay its reply to the previous router's clean detach until the broker has confirmed the
// outcomes. qb may be nil.
func (qb *queueBinding) answersDetachLater() bool {
	return qb != nil && qb.Kind == bindstate.Relay && len(qb.links) == 1 && qb.links[0].isConfirmed()
}

// awaitConfirmation starts to wait for the broker's reply to the clean detach of bl, if that reply
// is needed to confirm that a consumer's outcomes are stored. It reports whether it waits; a
// closingLink then takes over the release of the session.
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

// end stops waiting for the broker's confirmation. A relay passes err to the previous router. At
// the client's router, an error marks the link as lost, so that its outcomes are sent again on a
// new link.
func (k *closingLink) end(err *amqp.Error) {
	bl, qb := k.x, k.x.binding
	k.call.Close()
	if qb.Kind == bindstate.Relay {
		qb.near().answerDetach(err)
		return
	}
	k.releaseAnswers()
	qb.unconfirmed = slices.DeleteFunc(qb.unconfirmed, func(other *closingLink) bool { return other == k })
	if err != nil {
		qb.generation++ // the broker may still have the link
		qb.lost = append(qb.lost, bl)
		qb.visited = slices.DeleteFunc(qb.visited, func(h queuelink.Host) bool { return h == bl.queueHost })
	}
}

// continueLeaving advances a binding whose client has left. While a broker still needs the last
// outcomes or the end of a temporary node, it attaches a link to each online queue host that is not
// in qb.visited. It closes the binding when no work remains.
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
	hasOutcomesToDeliver := q != nil && len(qb.lost) > 0 && !qb.isSender()
	needed := hasOutcomesToDeliver && (len(unvisited) > 0 || len(hosts) == 0 || qb.hasBrokerBesides(isVisited))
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
	// Outcomes wait for as long as their broker is offline. The waiting bindings do not accumulate,
	// because an offline broker delivers nothing.
	qb.limitLeaving(queuelink.IsTemporary(qb.name) || q.Offline(false) == nil)
	qb.attachTo(unvisited)
}
