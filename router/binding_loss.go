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

// This file has what senders, consumers and relays have in common when a broker link is lost (QUEUE 9.2).

var (
	errPathLost   = &amqp.Error{Condition: queuelink.PathLost, Description: "the link's path was lost"}
	errClientLost = &amqp.Error{Condition: queuelink.ClientLost, Description: "the client's router cannot be reached"}
)

// A lossPolicy says what happens to the unsettled deliveries of an outgoing link when it ends.
type lossPolicy uint8

const (
	settleOnLoss lossPolicy = iota // they get an outcome from this router
	returnOnLoss                   // they return to their outbox.Buffer
	ignoreOnLoss                   // the two ends of the path resolve them
)

// takesLateMessages reports whether the link stays on the forwarding path after its end, so that ignoreOnLoss also covers the messages
// that arrive before the relay's own detach. Without a link the relay would release them, and the client's router would not send them again.
func (x *brokerLink) takesLateMessages() bool {
	b := x.binding
	return b.Kind == bindstate.Relay && b.External && b.isSender()
}

// reportLoss settles a copy that the router gives up. sent says that the receiver may have all of it. The connection of its link must be
// locked.
func (b *batch) reportLoss(st *deliveryCopy, outcome amqp.Raw, sent bool) {
	switch out := st.out; {
	case out.onLoss == ignoreOnLoss && (out.closed || out.conn.out.dead):
		return
	case out.pair != nil:
		outcome = out.routedLoss(sent)
	case out.onLoss != returnOnLoss || !(out.closed || out.conn.out.dead):
	case isTransactional(st.state): // the commit tells whether the broker has it
		outcome = st.state
	case sent:
		outcome = stateUnanswered
	default:
		outcome = stateUnsent
	}
	b.reportOutcome(st, outcome, true)
}

// usesBrokerLinks reports whether the client's link is attached, and not bound to the address table.
func (b *queueBinding) usesBrokerLinks() bool { return b.State == bindstate.Direct }

// awaitsHost reports whether one of the name's brokers has no link that is up. It does not ask which are offline, because the routes, the
// directory and the binding learn that one after the other.
func (b *queueBinding) awaitsHost() bool {
	return b.hasBrokerBesides(func(host queuelink.Host) bool {
		return slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.up && x.host == host })
	})
}

// hasBrokerBesides reports whether the binding uses a broker that is not online at one of the selected hosts.
func (b *queueBinding) hasBrokerBesides(selected func(queuelink.Host) bool) bool {
	q := b.r.catalog.Lookup(b.name)
	return q != nil && !directory.AllOnlineAt(q.AsKind(b.Topic).Used(b.isSender()), selected)
}

// mayResume reports whether the broker may expect a successor of the link. It has not said otherwise.
func (x *brokerLink) mayResume() bool { return x.store.ID != "" || (!x.up && !x.private) }

// noteLoss keeps a link that has ended until the fate of its deliveries is known.
func (b *queueBinding) noteLoss(x *brokerLink) {
	if b.Kind == bindstate.Relay || x.store.ID == "" {
		return
	}
	if !b.isSender() {
		b.near().cutOff(x)
	}
	if x.claiming == nil { // otherwise it has had nothing of its own
		b.lost = append(b.lost, x)
	}
}

func (b *queueBinding) forgetLoss(x *brokerLink) {
	b.lost = slices.DeleteFunc(b.lost, func(y *brokerLink) bool { return y == x })
}

// noteFailure tells the operator about messages whose fate the client cannot be told.
func (b *queueBinding) noteFailure(what string, count int, why string) {
	c := b.client.conn
	b.r.noteFailureOf(c.remote.Load().tenant, Failure{
		What: what, Address: b.name, Count: uint64(count), Reason: why,
		Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), User: c.o.User,
	})
}

// reviewLosses continues with the deliveries of lost links after the binding's links or hosts have changed.
func (b *queueBinding) reviewLosses() {
	switch {
	case b.Kind == bindstate.Relay:
	case !b.isSender():
		b.reviewClaims()
	case len(b.lost) > 0 || b.isHoldingMessages():
		b.resend()
	}
}

// checkPaths ends the broker links that lead through a neighbour which has fallen silent, so that they move to the new route. It also
// ends those that wait for a router which is gone.
func (r *core) checkPaths() {
	for _, near := range r.neighbourByLink {
		if r.linkState.HasNeighbourOn(near.link) {
			continue
		}
		var silent []*Link
		near.c.lock().forEachLink(func(l *link) {
			if l.own != nil && strings.HasPrefix(l.l.Name, brokerLinkPrefix) {
				silent = append(silent, l.own)
			}
		})
		near.c.unlock()
		for _, l := range silent {
			l.notifyOwner(func(o LinkOwner) { o.Detached(false, errLinkLost) })
		}
	}
	for x := range r.queueBindings.graces {
		x.checkGrace()
	}
}

// hasStoreOf reports whether the store that x leads to may answer for that of a lost link (QUEUE 2.14).
func (x *brokerLink) hasStoreOf(lost *brokerLink) bool {
	if x.host == lost.host {
		return storeid.Related(x.store.ID, lost.store.ID)
	}
	return x.store.ID != "" && x.store.ID == lost.store.ID && !x.binding.r.catalog.Lists().AreCopies(x.list, lost.list)
}

// hasMessagesOf reports whether x's queue has the messages of a lost link under the same numbers: it is the same queue, or a replica.
func (x *brokerLink) hasMessagesOf(lost *brokerLink) bool {
	return x.hasStoreOf(lost) || x.store.SharesLineage(lost.store)
}

// senderIdleTime is the silence after which a sender is taken to have no message in flight.
const senderIdleTime = time.Second

// revokeWhenIdle is the one case in which a client loses credit: its queue is unavailable, perhaps for long, and it is not sending. Its
// next messages are then safer with the application than in the router's memory (QUEUE 3.3).
func (b *queueBinding) revokeWhenIdle() {
	applies := func() bool {
		return b.Kind == bindstate.Sender && b.usesBrokerLinks() && !slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.up })
	}
	if b.idleCheck != nil || !applies() {
		return
	}
	count := b.client.l.Received()
	b.idleCheck = b.r.after(senderIdleTime, func() {
		b.idleCheck = nil
		if applies() && !b.near().revokeCredit(count) {
			b.revokeWhenIdle()
		}
	})
}
