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
func (b *queueBinding) limitLeaving(limited bool) {
	switch {
	case limited && b.departure == nil:
		b.departure = b.r.after(timing.SendPatience, b.finishClose)
	case !limited && b.departure != nil:
		b.departure.Stop()
		b.departure = nil
	}
}

// mayFlush reports whether the binding is that of a sender whose link has ended, and whose messages may outlast it.
func (b *queueBinding) mayFlush() bool {
	return b.kept != nil && b.Kind != bindstate.Creator && b.client.removed && !b.r.stopping.Load()
}

// continueFlushing keeps a broker link to each online host, unless they are trimmed. resend ends the binding after the last message.
func (b *queueBinding) continueFlushing() {
	d := b.r.catalog
	q, _ := b.observe()
	if q == nil || (len(q.Holders) > 0 && (d.IsShared(q) || q.OtherKind() != nil)) {
		b.finishClose()
		return
	}
	var hosts []queuelink.Host
	if len(q.Holders) > 0 {
		b.Topic, b.Template, hosts = q.IsTopic(), q.Template, d.OnlineHosts(q, b.name, true)
		b.External = q.IsExternal()
		b.setExternal()
		hosts = b.choosePaths(hosts)
		b.useShards(q)
	}
	b.endLinksExcept(hosts)
	if b.flushing && !b.trimmed {
		b.attachTo(hosts)
	}
	if b.flushing {
		b.resend()
	}
}

// trimLinks ends the idle links of a closed sender, which would count as producers at their shards for as long as another shard is paused.
// It needs every shard while a message has no link, or while a shard with a hard limit must know whether the others are full.
func (b *queueBinding) trimLinks() {
	needsAll := len(b.lost) > 0 || b.isHoldingMessages() || slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.hasReported.Load() })
	switch {
	case needsAll && b.trimmed:
		b.trimmed = false
		b.reconcile()
	case !needsAll && len(b.links) > 1:
		b.trimmed = true
		for _, x := range slices.Clone(b.links) {
			if x.far().idle() {
				x.retire()
			}
		}
	}
}

// endFlushing drops the messages of closed senders that still wait when the router stops.
func (r *core) endFlushing() {
	for _, bindings := range r.queueBindings.byName {
		for b := range bindings {
			if b.flushing {
				b.setRefusal(errStopping)
				b.finishClose()
			}
		}
	}
}

var errStopping = &amqp.Error{Condition: queuelink.Unavailable, Description: "the message was not stored: the router has stopped"}

// startLeaving ends the broker links of a client's link that has ended, and reports whether the binding must stay: to bring a broker the
// consumer's last outcomes, or to tell it that a node which it keeps is no longer needed.
func (b *queueBinding) startLeaving() bool {
	creatorLost := b.Kind == bindstate.Creator && b.wasResumable && !slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.up })
	for _, x := range slices.Clone(b.links) {
		if creatorLost || (!b.isSender() && (x.claiming != nil || (!x.up && len(b.lost) > 0))) {
			x.abandon(errLinkLost)
		} else {
			x.retire()
		}
	}
	return !b.r.stopping.Load() && (creatorLost || (!b.isSender() && len(b.lost)+len(b.unconfirmed) > 0))
}

// A closingLink is a consumer's broker link that the router has detached in good order. The broker answers when it has stored the
// outcomes, and a relay when it has that answer.
type closingLink struct {
	x    *brokerLink
	call brokerCall
}

// isConfirmed reports whether the end of x will be answered in that way.
func (x *brokerLink) isConfirmed() bool { return !x.binding.isSender() && x.store.ID != "" }

// answersDetachLater reports whether a closingLink will answer the previous router's orderly detach. b may be nil.
func (b *queueBinding) answersDetachLater() bool {
	return b != nil && b.Kind == bindstate.Relay && len(b.links) == 1 && b.links[0].isConfirmed()
}

// awaitConfirmation follows the orderly detach of x. It reports whether anything depends on the answer, and then keeps the session.
func (x *brokerLink) awaitConfirmation() bool {
	b := x.binding
	if !x.isConfirmed() {
		return false
	}
	k := &closingLink{x: x}
	if b.Kind != bindstate.Relay {
		b.near().cutOff(x)
		switch {
		case b.State == bindstate.Closed, !b.isClosed() && len(x.claims) == 0:
			return false
		case !b.isClosed(): // the queue has moved
			b.generation++
			b.lost = append(b.lost, x)
			return false
		}
		b.unconfirmed = append(b.unconfirmed, k)
		k.holdAnswers()
		closing := append(b.r.queueBindings.closing[x.address()], k)
		b.r.queueBindings.closing[x.address()] = closing[max(0, len(closing)-queuelink.MaxFollowed):]
	}
	k.call = brokerCall{confirmed: func() { k.finish(nil) }, failed: k.finish}
	k.call.awaitDetach(x.link)
	k.call.limit(errLinkLost)
	return true
}

func (k *closingLink) finish(err *amqp.Error) {
	k.end(err)
	k.x.binding.reconcile()
}

// end stops the wait. Unless err is nil, the outcomes must be claimed.
func (k *closingLink) end(err *amqp.Error) {
	x, b := k.x, k.x.binding
	k.call.Close()
	if b.Kind == bindstate.Relay {
		b.near().answerDetach(err)
		return
	}
	k.releaseAnswers()
	isThis := func(other *closingLink) bool { return other == k }
	closing, at := b.r.queueBindings.closing, x.address()
	if list := closing[at]; len(list) > 0 && list[0] == k { // a broker answers in order, and a hundred thousand may wait
		list[0], closing[at] = nil, list[1:]
	} else {
		closing[at] = slices.DeleteFunc(list, isThis)
	}
	if len(closing[at]) == 0 {
		delete(closing, at)
	}
	b.unconfirmed = slices.DeleteFunc(b.unconfirmed, isThis)
	if err != nil {
		b.generation++ // the broker may still have the link
		b.lost = append(b.lost, x)
		b.visited = slices.DeleteFunc(b.visited, func(h queuelink.Host) bool { return h == x.host })
	}
}

// continueLeaving attaches a link to each online host that has not had one since the client has left, as long as a broker needs one.
func (b *queueBinding) continueLeaving() {
	if b.flushing {
		b.continueFlushing()
		return
	}
	d := b.r.catalog
	q := d.Lookup(b.name)
	var hosts []queuelink.Host
	if b.Kind == bindstate.Creator {
		hosts = d.HostsInPlaceOf(b.host)
	} else if q != nil {
		hosts = d.OnlineHosts(q, b.name, false)
	}
	for _, k := range slices.Clone(b.unconfirmed) {
		if err := d.FailureOfHost(k.x.host, hosts); err != nil {
			k.end(err)
		}
	}
	for _, x := range slices.Clone(b.links) {
		if err := d.FailureOfHost(x.host, hosts); err != nil {
			x.abandon(err)
		}
	}
	if b.State == bindstate.Closed {
		return
	}
	isVisited := func(h queuelink.Host) bool { return slices.Contains(b.visited, h) }
	unvisited := slices.DeleteFunc(hosts, isVisited)
	needed := q != nil && len(b.lost) > 0 && !b.isSender() && (len(unvisited) > 0 || len(hosts) == 0 || b.hasBrokerBesides(isVisited))
	if b.Kind == bindstate.Creator {
		needed = len(b.visited) == 0
	}
	if !needed {
		if len(b.unconfirmed) == 0 {
			b.finishClose()
		} else {
			b.limitLeaving(true)
		}
		return
	}
	// Outcomes wait for as long as their broker is offline. Such bindings do not accumulate, because it delivers nothing meanwhile.
	b.limitLeaving(queuelink.IsTemporary(b.name) || q.Offline(false) == nil)
	b.attachTo(unvisited)
}
