package router

import (
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/files/storeid"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// This file contains the handling of a lost broker link that senders, consumers and relays share
// (QUEUE 9.2).

var (
	errPathLost   = &amqp.Error{Condition: queuelink.PathLost, Description: "the link's path was lost"}
	errClientLost = &amqp.Error{Condition: queuelink.ClientLost, Description: "the client's router cannot be reached"}
)

// A lossPolicy says what happens to the unsettled deliveries of an outgoing link when it ends.
type lossPolicy uint8

const (
	settleOnLoss lossPolicy = iota // this router gives the deliveries an outcome
	returnOnLoss                   // the router retains the messages, to send them again
	ignoreOnLoss                   // the client's router and the broker resolve the deliveries
)

// takesLateMessages reports whether the link stays on the forwarding path after its end, which is
// so at an intermediate router on a sender's path to an external broker. Messages that arrive
// before this router detaches the incoming link then stay unsettled (ignoreOnLoss). Without a link
// they would be released, and the client's router would not send them again.
func (bl *brokerLink) takesLateMessages() bool {
	qb := bl.binding
	return qb.Kind == bindstate.Relay && qb.External && qb.isSender()
}

// reportLoss settles a copy that will get no outcome from its receiver. It uses outcome, unless the
// link is routed or its lossPolicy decides otherwise. sent says that the receiver may have the
// whole message. The connection of the copy's link must be locked.
func (b *batch) reportLoss(dc *deliveryCopy, outcome amqp.Raw, sent bool) {
	switch out := dc.out; {
	case out.onLoss == ignoreOnLoss && (out.closed || out.conn.locked.dead):
		return
	case out.isRouted():
		outcome = out.routedLoss(sent)
	case out.onLoss != returnOnLoss || !(out.closed || out.conn.locked.dead):
	case isTransactional(dc.state): // the commit will show whether the broker has the message
		outcome = dc.state
	case sent:
		outcome = stateUnanswered
	default:
		outcome = stateUnsent
	}
	b.reportOutcome(dc, outcome, true)
}

// usesBrokerLinks reports whether the client's link is served by its own links to the queue's
// brokers, rather than routed through the address table, postponed or closed.
func (qb *queueBinding) usesBrokerLinks() bool { return qb.State == bindstate.Direct }

// awaitsHost reports whether one of the queue's brokers has no broker link that is up. It does not
// check which brokers are offline, because the routes, the directory and the binding learn of an
// outage at different times.
func (qb *queueBinding) awaitsHost() bool {
	return qb.hasBrokerBesides(func(host queuelink.Host) bool {
		return slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up && bl.queueHost == host })
	})
}

// hasBrokerBesides reports whether the client's queue or topic needs a broker other than the online
// brokers for which selected returns true.
func (qb *queueBinding) hasBrokerBesides(selected func(queuelink.Host) bool) bool {
	q := qb.core.catalog.Lookup(qb.name)
	return q != nil && !directory.AllOnlineAt(q.AsKind(qb.Topic).Used(qb.isSender()), selected)
}

// mayResume reports whether the broker may expect a new link to resume bl: it has offered
// resumption, or it is an embedded broker that has not answered yet.
func (bl *brokerLink) mayResume() bool { return bl.store.ID != "" || (!bl.up && !bl.private) }

// noteLoss adds an ended link that can be resumed to qb.lost, where it stays until its deliveries
// are resolved. It does nothing at a relay.
func (qb *queueBinding) noteLoss(bl *brokerLink) {
	if qb.Kind == bindstate.Relay || bl.store.ID == "" {
		return
	}
	if !qb.isSender() {
		qb.near().cutOff(bl)
	}
	if bl.claiming == nil { // a link that was still claiming has no deliveries of its own
		qb.lost = append(qb.lost, bl)
	}
}

func (qb *queueBinding) forgetLoss(bl *brokerLink) {
	qb.lost = slices.DeleteFunc(qb.lost, func(y *brokerLink) bool { return y == bl })
}

// noteFailure records a failure of count messages for the operator, because the client cannot be
// notified.
func (qb *queueBinding) noteFailure(what string, count int, why string) {
	c := qb.client.conn
	qb.core.noteFailureOf(c.remote.Load().tenant, Failure{
		What: what, Address: qb.name, Count: uint64(count), Reason: why,
		Where: c.configuredHostPort(), ConnectionID: c.opts.ID, Host: c.opts.Host, Container: c.ContainerID(), User: c.opts.User,
	})
}

// reviewLosses tries again to recover the unsettled deliveries of lost links to brokers, after the
// binding's links or brokers have changed. A consumer asks to keep its messages, and a sender's
// messages are sent again.
func (qb *queueBinding) reviewLosses() {
	switch {
	case qb.Kind == bindstate.Relay:
	case !qb.isSender():
		qb.reviewClaims()
	case len(qb.lost) > 0 || qb.isHoldingMessages():
		qb.resend()
	}
}

// checkPaths ends the broker links that lead through a neighbour which has fallen silent, so that
// they move to the new route. It also ends the grace period of relayed links whose client's router
// is unreachable.
func (co *core) checkPaths() {
	for _, near := range co.neighbourByLink {
		if co.linkState.HasNeighbourOn(near.link) {
			continue
		}
		var silent []*Link
		near.c.lock().forEachLink(func(l *link) {
			if l.hasOwner() && strings.HasPrefix(l.amqp.Name, brokerLinkPrefix) {
				silent = append(silent, l.own)
			}
		})
		near.c.unlock()
		for _, l := range silent {
			l.notifyOwner(func(o LinkOwner) { o.Detached(false, errLinkLost) })
		}
	}
	for bl := range co.queueBindings.graces {
		bl.checkGrace()
	}
}

// hasStoreOf reports whether bl leads to the same message store as a lost link, or to a related
// store that may answer for it (QUEUE 2.14).
func (bl *brokerLink) hasStoreOf(lost *brokerLink) bool {
	if bl.queueHost == lost.queueHost {
		return storeid.Related(bl.store.ID, lost.store.ID)
	}
	return bl.store.ID != "" && bl.store.ID == lost.store.ID && !bl.binding.core.catalog.Lists().AreCopies(bl.list, lost.list)
}

// hasMessagesOf reports whether bl's queue has the messages of a lost link under the same numbers:
// it is the same queue, or a replica.
func (bl *brokerLink) hasMessagesOf(lost *brokerLink) bool {
	return bl.hasStoreOf(lost) || bl.store.SharesLineage(lost.store)
}

// senderIdleTime is the silence after which a sender is taken to have no message in flight.
const senderIdleTime = time.Second

// revokeWhenIdle revokes a sender's credit once it has been idle for senderIdleTime while its queue
// is unavailable. The outage may be long, so the next messages are safer with the application than
// in the router's memory (QUEUE 3.3). A queue's client loses credit in no other case.
func (qb *queueBinding) revokeWhenIdle() {
	applies := func() bool {
		return qb.Kind == bindstate.Sender && qb.usesBrokerLinks() && !slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up })
	}
	if qb.idleCheck != nil || !applies() {
		return
	}
	count := qb.client.amqp.Received()
	qb.idleCheck = qb.core.after(senderIdleTime, func() {
		qb.idleCheck = nil
		if applies() && !qb.near().revokeCredit(count) {
			qb.revokeWhenIdle()
		}
	})
}
