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
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/clientid"
)

// reconcile brings a client's link up to date with the network's record of which brokers host its
// queue or topic. It attaches or ends links to brokers, returns the link to ordinary routing, or
// fails it. Package bindstate decides which.
func (qb *queueBinding) reconcile() {
	if !qb.isClosed() {
		if d := qb.core.checkGuarded(qb.client, qb.name); d != nil {
			qb.fail(d.Err)
			return
		}
	}
	q, facts := qb.observe()
	switch action := qb.Decide(facts); action {
	case bindstate.Keep:
	case bindstate.KeepLinks:
		if qb.isSubscriber() {
			qb.confirmSubscription(nil)
		}
	case bindstate.UseHosts:
		qb.useHosts(q)
	case bindstate.UseCreatingHost:
		qb.reconcileCreator()
	case bindstate.AwaitBroker:
		qb.Served = false
		qb.useBrokerLinks(nil)
	case bindstate.AwaitOneKind:
		qb.useBrokerLinks(nil)
		qb.setRefusal(qb.failureOf(bindstate.FailTwoKinds, q))
	case bindstate.Leave:
		qb.continueLeaving()
	case bindstate.UseWaypoint:
		qb.Served = false
		qb.useWaypoint()
		qb.setRefusal(qb.errRebound())
		qb.reviewLosses()
	case bindstate.Close:
		qb.close()
	default:
		qb.fail(qb.failureOf(action, q))
	}
}

// observe returns the directory's entry for the binding's name, which may be nil, and the facts
// that package bindstate needs. If the name is both a queue and a topic, and the binding already
// uses one kind, the entry lists only the brokers of that kind.
func (qb *queueBinding) observe() (q *directory.Name, f bindstate.Facts) {
	d := qb.core.catalog
	if qb.Kind == bindstate.Relay {
		return nil, bindstate.Facts{Unreachable: !d.IsOnline(qb.queueHost)}
	}
	qb.awaitsSite = d.Use(catalog.Use{Names: []string{qb.name}}) && (qb.awaitsSite || (qb.State == bindstate.New && !qb.Topic && qb.Kind != bindstate.Creator))
	if qb.awaitsSite {
		return &directory.Name{}, bindstate.Facts{Listing: bindstate.Awaited}
	}
	if q = d.Serving(qb.name, qb.isSender()); qb.wasSubscription && q != nil && q.Template {
		q = nil // the template would replace a deleted subscription by a topic without publishers
	}
	if j := &qb.core.join; (q == nil && qb.Kind == bindstate.Anonymous && !qb.Served && j.mayBeQueue(qb.name)) || (qb.isSender() && j.withholdsTopic(q)) {
		q = &directory.Name{}
	}
	switch {
	case q == nil:
		f.Listing = bindstate.Unlisted
	case len(q.Holders) == 0:
		f.Listing = bindstate.Awaited
	case q.OtherKind() != nil:
		f.Listing = bindstate.TwoKinds
		if qb.KeepsKind() {
			q = q.AsKind(qb.Topic)
		}
	case q.IsTopic():
		f.Listing = bindstate.Topic
	default:
		f.Listing = bindstate.Queue
	}
	if q != nil && !q.Template && !q.IsExternal() {
		qb.wasSubscription = qb.wasSubscription || (!q.IsTopic() && d.HasTopicOf(qb.name))
	}
	f.Shared = q != nil && len(q.Holders) > 0 && d.IsShared(q)
	if q == nil || f.Shared {
		v, ordinary := qb.ordinaryAddress()
		f.Unbalanced, f.Selective = ordinary && v.dist != Balanced && !(qb.External && v.dist == Closest), qb.isSelective()
		f.Fed = q == nil && qb.wasSubscription
	}
	f.Vanished = qb.hasVanished(q)
	f.HasLinks = len(qb.links) > 0
	f.NeedsTopic = qb.requested != nil && queuelink.NeedsTopic(qb.name, qb.requested)
	return q, f
}

// failureOf returns the error for an action that refuses or detaches the link. q is the result of
// observe.
func (qb *queueBinding) failureOf(action bindstate.Action, q *directory.Name) *amqp.Error {
	deleted := func(format string) *amqp.Error {
		return &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf(format, qb.name)}
	}
	switch action {
	case bindstate.FailVanished:
		return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
			"the temporary queue or topic %q no longer exists: its broker has been offline for %v", qb.name, timing.NodeGrace)}
	case bindstate.FailNoRoute:
		return errNoRoute
	case bindstate.FailTwoKinds:
		return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: describeTwoKinds(qb.name, &q.Holders[0], q.OtherKind())}
	case bindstate.FailNoLongerTopic:
		return deleted("%q is no longer a topic")
	case bindstate.FailNotATopic:
		return queuelink.NotATopic(qb.name)
	case bindstate.FailShared:
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
			"selectors and browsing are not supported on %q: it is served by a waypoint, because an external broker, "+
				"a router of Qpid Dispatch or a multicast address shares the queue's name", qb.name)}
	case bindstate.FailQueueDeleted:
		if qb.External {
			return deleted("%q no longer gives each receiver its own link to the external broker")
		}
		return deleted("the queue %q was deleted, or its broker forgotten")
	case bindstate.FailTopicDeleted:
		return deleted("the topic %q was deleted, or its broker forgotten")
	}
	return errLinkLost
}

// useHosts binds the link to the online brokers of the queue or topic q.
func (qb *queueBinding) useHosts(q *directory.Name) {
	if qb.Topic != q.IsTopic() || qb.External != q.IsExternal() { // the links were attached for the other kind
		for _, bl := range slices.Clone(qb.links) {
			bl.retire()
		}
	}
	if qb.Topic != q.IsTopic() {
		qb.endBrowsing()
	}
	qb.Node = bindstate.Node{Topic: q.IsTopic(), Template: q.Template, External: q.IsExternal(), Served: true}
	qb.setExternal()
	if qb.isSubscriber() {
		qb.reconcileSubscriber(q)
	} else {
		qb.useShards(q)
		hosts := qb.core.catalog.OnlineHosts(q, qb.name, qb.isSender())
		qb.useBrokerLinks(qb.choosePaths(hosts))
	}
}

// useBrokerLinks gives the client's link one broker link to each queue host in hosts, and ends its
// other broker links.
func (qb *queueBinding) useBrokerLinks(hosts []queuelink.Host) {
	if qb.State != bindstate.Direct {
		qb.leaveWaypoint()
	}
	if len(hosts) == 0 {
		qb.attempts.Outage()
		qb.revokeWhenIdle()
	}
	qb.noteAvailability(len(hosts) > 0)
	qb.setRefusal(nil)
	qb.endLinksExcept(hosts)
	if !qb.isClosed() {
		qb.attachTo(hosts)
	}
	if qb.browser != nil {
		qb.publishLinks()
	}
	qb.passFull() // the queue hosts can change while the links do not
	qb.replyIfUnavailable()
	qb.reviewLosses()
}

// endLinksExcept ends each broker link whose queue host is not in hosts: at once if the queue host
// is gone, and otherwise when the link is idle.
func (qb *queueBinding) endLinksExcept(hosts []queuelink.Host) {
	for _, bl := range slices.Clone(qb.links) {
		if err := qb.core.catalog.FailureOfHost(bl.queueHost, hosts); err != nil {
			bl.abandon(err)
		} else {
			bl.yieldTo(hosts)
		}
	}
}

// attachTo attaches a broker link to each queue host in hosts that has none, unless the binding is
// waiting to retry. A queue host that is new since the last call cancels the wait.
func (qb *queueBinding) attachTo(hosts []queuelink.Host) {
	if qb.retry != nil && slices.ContainsFunc(hosts, func(h queuelink.Host) bool { return !slices.Contains(qb.queueHosts, h) }) {
		qb.retry.Stop()
		qb.retry = nil
		qb.attempts.NewHost()
	}
	qb.queueHosts = hosts
	for state, paused := qb.State, qb.retry != nil; len(hosts) > 0; hosts = hosts[1:] {
		mayAttach := !paused && qb.State == state && (qb.Search != bindstate.Searching || qb.isClosed())
		if mayAttach && !qb.hasLinkTo(hosts[0]) && qb.vacate(hosts[0]) {
			qb.attachBrokerLink(hosts[0], qb.brokerAttach(hosts[0]))
		}
	}
}

func (qb *queueBinding) hasLinkTo(host queuelink.Host) bool {
	return slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.queueHost == host })
}

// linkFailed reacts to the unrequested end of a broker link. As package bindstate decides, it
// schedules another attach, fails the client's link with err, or closes a binding whose client has
// left.
func (qb *queueBinding) linkFailed(err *amqp.Error) {
	if qb.External && qb.Kind != bindstate.Relay && bindstate.IsLinkLimit(err) {
		qb.core.catalog.ShareAtEdge(qb.name)
		err = errLinkLost
	}
	end := bindstate.End{
		Err: err, Now: time.Now(), Temporary: queuelink.IsTemporary(qb.name), LocalCreator: qb.hasLocalCreator(), CreatorDown: qb.awaitsLocalCreator(),
		Subscriber: qb.isSubscriber(), Exclusive: qb.subscribed && (qb.requested == nil || !queuelink.IsShared(qb.requested)),
	}
	if qb.client.conn.remote.Load().instance != "" {
		end.Contest = clientid.Recovery
	}
	reaction := qb.attempts.Ended(qb.Machine, end)
	if queuelink.IsTakenOver(err) {
		qb.near().setCause(clientrule.CutOff)
	}
	switch reaction {
	case bindstate.GiveUp:
		qb.setRefusal(err)
		qb.finishClose()
	case bindstate.PassOn:
		qb.fail(err)
	case bindstate.Retry:
		if qb.retry == nil {
			qb.retry = qb.core.after(qb.attempts.NextDelay(), func() {
				qb.retry = nil
				qb.reconcile()
			})
		}
		qb.replyIfUnavailable()
	}
}
