package router

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/clientid"
)

// reconcile updates the binding to match the directory. Package bindstate decides how.
func (b *queueBinding) reconcile() {
	if !b.isClosed() {
		if d := b.r.checkDeclared(b.client, b.name); d != nil {
			b.fail(d.Err)
			return
		}
	}
	q, facts := b.observe()
	switch action := b.Decide(facts); action {
	case bindstate.Keep:
	case bindstate.KeepLinks:
		if b.isSubscriber() {
			b.confirmSubscription(nil)
		}
	case bindstate.UseHosts:
		b.useHosts(q)
	case bindstate.UseCreatingHost:
		b.reconcileCreator()
	case bindstate.AwaitBroker:
		b.Served = false
		b.useBrokerLinks(nil)
	case bindstate.AwaitOneKind:
		b.useBrokerLinks(nil)
		b.setRefusal(b.failureOf(bindstate.FailTwoKinds, q))
	case bindstate.Leave:
		b.continueLeaving()
	case bindstate.UseWaypoint:
		b.Served = false
		b.useWaypoint()
		b.setRefusal(b.errRebound())
		b.reviewLosses()
	case bindstate.Close:
		b.close()
	default:
		b.fail(b.failureOf(action, q))
	}
}

// observe returns what serves the binding's name, which may be nil, and the facts for a decision. If the name has two kinds, a binding
// that knows its own gets only the brokers of that one.
func (b *queueBinding) observe() (q *directory.Name, f bindstate.Facts) {
	d := b.r.catalog
	if b.Kind == bindstate.Relay {
		return nil, bindstate.Facts{Unreachable: !d.IsOnline(b.host)}
	}
	if q = d.Serving(b.name, b.isSender()); b.fed && q != nil && q.Template {
		q = nil // the template would replace a deleted subscription by a topic without publishers
	}
	if q == nil && b.Kind == bindstate.Anonymous && !b.Served && b.r.join.mayBeQueue(b.name) {
		q = &directory.Name{}
	}
	switch {
	case q == nil:
		f.Listing = bindstate.Unlisted
	case len(q.Holders) == 0:
		f.Listing = bindstate.Awaited
	case q.OtherKind() != nil:
		f.Listing = bindstate.TwoKinds
		if b.KeepsKind() {
			q = q.AsKind(b.Topic)
		}
	case q.IsTopic():
		f.Listing = bindstate.Topic
	default:
		f.Listing = bindstate.Queue
	}
	if q != nil && !q.Template && !q.IsExternal() {
		b.fed = b.fed || (!q.IsTopic() && d.HasTopicOf(b.name))
	}
	f.Shared = q != nil && len(q.Holders) > 0 && d.IsShared(q)
	if q == nil || f.Shared {
		v, ordinary := b.ordinaryAddress()
		f.Unbalanced, f.Selective = ordinary && v.dist != Balanced && !(b.External && v.dist == Closest), b.isSelective()
		f.Fed = q == nil && b.fed
	}
	f.Vanished = b.hasVanished(q)
	f.HasLinks = len(b.links) > 0
	f.NeedsTopic = b.requested != nil && !q.IsExternal() && queuelink.NeedsTopic(b.requested)
	return q, f
}

// failureOf returns the error for an action that refuses or detaches the link. q is the result of observe.
func (b *queueBinding) failureOf(action bindstate.Action, q *directory.Name) *amqp.Error {
	deleted := func(format string) *amqp.Error {
		return &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf(format, b.name)}
	}
	switch action {
	case bindstate.FailVanished:
		return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
			"the temporary queue or topic %q no longer exists: its broker has been offline for %v", b.name, timing.NodeGrace)}
	case bindstate.FailNoRoute:
		return errNoRoute
	case bindstate.FailTwoKinds:
		return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: describeTwoKinds(b.name, &q.Holders[0], q.OtherKind())}
	case bindstate.FailNoLongerTopic:
		return deleted("%q is no longer a topic")
	case bindstate.FailNotATopic:
		return queuelink.NotATopic(b.name)
	case bindstate.FailShared:
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
			"selectors and browsing are not supported on %q: it is served by a waypoint, because an external broker, "+
				"an older router or a multicast address shares the queue's name", b.name)}
	case bindstate.FailQueueDeleted:
		if b.External {
			return deleted("%q no longer gives each receiver its own link to the external broker")
		}
		return deleted("the queue %q was deleted, or its broker forgotten")
	case bindstate.FailTopicDeleted:
		return deleted("the topic %q was deleted, or its broker forgotten")
	}
	return errLinkLost
}

// useHosts binds the link to the online hosts of the queue or topic q.
func (b *queueBinding) useHosts(q *directory.Name) {
	if b.Topic != q.IsTopic() || b.External != q.IsExternal() { // the links were attached for the other kind
		for _, x := range slices.Clone(b.links) {
			x.retire()
		}
	}
	if b.Topic != q.IsTopic() {
		b.endBrowsing()
	}
	b.Node = bindstate.Node{Topic: q.IsTopic(), Template: q.Template, External: q.IsExternal(), Served: true}
	b.setExternal()
	if b.isSubscriber() {
		b.reconcileSubscriber(q)
	} else {
		b.useShards(q)
		hosts := b.r.catalog.OnlineHosts(q, b.name, b.isSender())
		b.useBrokerLinks(b.choosePaths(hosts))
	}
}

// useBrokerLinks gives the link one broker link to each of the hosts, and ends those to any other host.
func (b *queueBinding) useBrokerLinks(hosts []queuelink.Host) {
	if b.State != bindstate.Direct {
		b.leaveWaypoint()
	}
	if len(hosts) == 0 {
		b.attempts.Outage()
		b.revokeWhenIdle()
	}
	b.noteAvailability(len(hosts) > 0)
	b.setRefusal(nil)
	b.endLinksExcept(hosts)
	if !b.isClosed() {
		b.attachTo(hosts)
	}
	if b.browser != nil {
		b.publishLinks()
	}
	b.passFull() // the hosts can change while the links do not
	b.replyIfUnavailable()
	b.reviewLosses()
}

// endLinksExcept ends the broker links to all other hosts: at once if the host is gone, and otherwise when they are idle.
func (b *queueBinding) endLinksExcept(hosts []queuelink.Host) {
	for _, x := range slices.Clone(b.links) {
		if err := b.r.catalog.FailureOfHost(x.host, hosts); err != nil {
			x.abandon(err)
		} else {
			x.yieldTo(hosts)
		}
	}
}

// attachTo attaches a broker link to each of the hosts that has none, unless a retry is pending. A new host ends that pause.
func (b *queueBinding) attachTo(hosts []queuelink.Host) {
	if b.retry != nil && slices.ContainsFunc(hosts, func(h queuelink.Host) bool { return !slices.Contains(b.hosts, h) }) {
		b.retry.Stop()
		b.retry = nil
		b.attempts.NewHost()
	}
	b.hosts = hosts
	for state, paused := b.State, b.retry != nil; len(hosts) > 0; hosts = hosts[1:] {
		mayAttach := !paused && b.State == state && (b.Search != bindstate.Searching || b.isClosed())
		if mayAttach && !b.hasLinkTo(hosts[0]) && b.vacate(hosts[0]) {
			b.attachBrokerLink(hosts[0], b.brokerAttach(hosts[0]))
		}
	}
}

func (b *queueBinding) hasLinkTo(host queuelink.Host) bool {
	return slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.host == host })
}

// linkFailed handles the end of a broker link that the binding did not ask for.
func (b *queueBinding) linkFailed(err *amqp.Error) {
	if b.External && b.Kind != bindstate.Relay && bindstate.IsLinkLimit(err) {
		b.r.catalog.ShareAtEdge(b.name)
		err = errLinkLost
	}
	end := bindstate.End{
		Err: err, Now: time.Now(), Temporary: queuelink.IsTemporary(b.name), LocalCreator: b.hasLocalCreator(), CreatorDown: b.awaitsLocalCreator(),
		Subscriber: b.isSubscriber(), Exclusive: b.subscribed && (b.requested == nil || !queuelink.IsShared(b.requested)),
	}
	if b.client.conn.remote.Load().instance != "" {
		end.Contest = clientid.Recovery
	}
	reaction := b.attempts.Ended(b.Machine, end)
	if queuelink.IsTakenOver(err) {
		b.near().setCause(clientrule.CutOff)
	}
	switch reaction {
	case bindstate.GiveUp:
		b.setRefusal(err)
		b.finishClose()
	case bindstate.PassOn:
		b.fail(err)
	case bindstate.Retry:
		if b.retry == nil {
			b.retry = b.r.after(b.attempts.NextDelay(), func() {
				b.retry = nil
				b.reconcile()
			})
		}
		b.replyIfUnavailable()
	}
}
