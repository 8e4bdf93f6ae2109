package router

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/outbox"
)

// A queueBinding connects a client's link to a queue (QUEUE 3). It keeps one broker link for each shard that is online, and
// outlives them: the client's link stays attached through failovers and restarts. When the queue is deleted or shares its name with
// an external destination, the binding moves the link to the waypoint, and later back.
//
// The client's link stays an ordinary link, so policy applies to it and it can move. That is why a binding is not a routed link, whose halves
// are paired for life. Broker links have addresses under a prefix for each broker, so a queue's name is never matched as a pattern, and
// routers of 1.19 forward them as one link route.
//
// A relay is a binding at an intermediate router. It has one broker link and ends with it. Only the two ends of the path keep what is needed
// after a loss: a sender's copies (package outbox) and a consumer's claims (binding_claim.go). The broker grants a claim by an empty
// delivery, so outcomes and transactions then take their usual path.
//
// The core owns bindings. Package bindstate makes their decisions, and binding_host.go changes their links.
type queueBinding struct {
	bindstate.Machine
	r      *core
	client *link         // the client's link; for a relay, the link from the previous router
	name   string        // of the queue: the text of an address.Name
	entry  *addressEntry // held for the statistics of the address; nil for a relay of a control link

	pendingAttach *amqp.Attach // nil once it has been answered
	permit        *gate.Permit // of that attach, in the state Held
	requested     *amqp.Source // see queueSourceOptions; may be nil

	links    []*brokerLink
	retry    *Timer
	attempts bindstate.Attempts
	fed      bool // its name has been that of a declared subscription

	id           string // see queuelink.Binding
	serial       uint64
	generation   uint64
	wasResumable bool             // its latest link that came up could be resumed
	lapsed       bool             // that link could not
	hadSeveral   bool             // it has had links to several brokers at once, so lapsed says nothing about any one of them
	hosts        []queuelink.Host // the latest to which it was to attach
	lost         []*brokerLink    // links that have ended, and whose deliveries await an inquiry or claims
	retiring     []*brokerLink    // a consumer's latest link to each host, while that is retired and waits for outcomes

	// The rest depends on the kind.
	kept      *outbox.Buffer // of a client's sender
	expiry    *Timer         // for the messages that wait in it
	expiryAt  int64          // when that is due
	idleCheck *Timer         // see revokeWhenIdle
	recheck   *Timer         // runs while the host of a temporary node is offline
	outcomes  outcomeMemory  // of a client's consumer
	places    linePlaces     // of a client's sender
	leavingState
	subscriberState
	pathState
	terms         queuelink.PrivateTerms // the terms with which the next private link is attached
	host          queuelink.Host         // to which a relay leads, or at which a creator keeps its temporary node
	moved         bool                   // the creator has had another host
	relaysCreator bool                   // the relay leads the link that keeps a temporary node in existence
	browser       *browser               // nil for any other link
	anonymous     *anonymousRoute        // of an anonymous sender
}

// isClosed reports whether the client no longer uses the binding.
func (b *queueBinding) isClosed() bool {
	return b.State == bindstate.Closed || b.State == bindstate.Leaving
}

// isQueueClient reports whether a link may be bound to a queue; it does not check that the queue exists. Links of routers and
// embedded brokers may not, nor may anonymous and dynamic links. A client that asks for a waypoint phase or for the fallback acts
// as a broker itself, and is excluded too.
func isQueueClient(l *link, a *amqp.Attach) bool {
	t := gate.TerminusOf(a)
	_, phased := waypointPhase(t.Capabilities, l.out != nil)
	return l.conn.servesClients() && t.Address != "" && !t.Dynamic && !phased && !l.fallback
}

// newBinding creates a binding for the link near and registers it under the queue's name. It does not set near.binding.
func (r *core) newBinding(kind bindstate.Kind, near *link, name address.Name) *queueBinding {
	b := &queueBinding{Machine: bindstate.Machine{Kind: kind}, r: r, client: near, name: name.String()}
	if near.in != nil && kind != bindstate.Relay {
		b.kept = b.newOutbox()
		r.queueBindings.lines.addNew(b)
	}
	addToSet(r.queueBindings.byName, b.name, b, struct{}{})
	return b
}

// plainKind returns the kind of binding for a client's link with an ordinary target or source.
func (l *link) plainKind() bindstate.Kind {
	if l.in != nil {
		return bindstate.Sender
	}
	return bindstate.Receiver
}

// newClientBinding creates the binding of a client's link, and keeps a copy of the attach to answer later. It attaches no broker
// link; reconcile does.
func (r *core) newClientBinding(kind bindstate.Kind, l *link, a *amqp.Attach, p gate.Permit) *queueBinding {
	b := r.newBinding(kind, l, p.Name())
	l.binding, b.pendingAttach = b, a.Clone()
	if l.out != nil && a.Source != nil {
		b.requested, b.attachedAt = queueSourceOptions(a.Source), time.Now().UnixNano()
		b.terms.Priorities = queuelink.ParsePrivateTerms(a.Properties).Priorities
	}
	b.near().prepare(a, b.name)
	return b
}

// hold leaves the client's attach unanswered until attachAgain.
func (b *queueBinding) hold(p gate.Permit) { b.State, b.permit = bindstate.Held, &p }

// attachAgain ends a binding in the state Held, and handles its client's attach as if that had just arrived.
func (b *queueBinding) attachAgain() {
	b.finishClose()
	b.client.binding = nil
	b.r.handleAttach(b.client, b.pendingAttach, *b.permit)
	b.r.scheduleFlush(b.client.conn)
}

// isSender reports whether the client sends to the queue.
func (b *queueBinding) isSender() bool { return b.client.in != nil }

// isSelective reports whether the link browses or has a selector, which the waypoint does not support.
func (b *queueBinding) isSelective() bool {
	if b.requested == nil {
		return false
	}
	if b.External {
		return external.Request(b.requested) != ""
	}
	_, selector, _ := queuelink.SplitFilters(b.requested.Filter)
	return selector != "" || b.requested.DistributionMode == "copy"
}

// fail refuses or detaches the client's link, or refuses the messages of an anonymous sender. For a durable subscriber that is attaching, it does so after withdrawSubscription.
func (b *queueBinding) fail(err *amqp.Error) {
	if b.subscribing != nil {
		b.withdrawSubscription(err)
		return
	}
	b.setRefusal(err)
	if b.Kind == bindstate.Anonymous { // the next message tries again
		b.close()
		return
	}
	r, l, a := b.r, b.client, b.pendingAttach
	b.pendingAttach = nil
	b.near().fail(a, err)
	r.endTurn(&l.turn)
	if a != nil && b.Kind != bindstate.Relay {
		r.noteRefused(l, a, err, "")
	}
	r.unbindLink(l, "Link detached", nil)
}

// close ends the binding, after the client's link has ended or an anonymous sender has stopped using it.
func (b *queueBinding) close() {
	if b.isClosed() {
		return
	}
	r, l := b.r, b.client
	b.flushing = b.startFlushing()
	b.State = bindstate.Leaving
	r.join.forget(b)
	if b.Kind == bindstate.Creator {
		delete(r.queueBindings.created, b.name)
	}
	b.passLeaving()
	stays := b.flushing
	switch {
	case b.flushing && b.wasLost():
		r.queueBindings.lines.addLost(b)
	case b.flushing:
	case b.Kind != bindstate.Relay:
		b.stopSending()
		stays = b.startLeaving()
	case len(b.links) > 0:
		b.links[0].endRelay()
	}
	if b.Kind == bindstate.Anonymous {
		b.anonymous.closed.Store(true)
		l.conn.anonymous.remove(b)
	} else {
		b.near().release(b.pendingAttach)
	}
	b.pendingAttach = nil
	if stays {
		b.limitLeaving(!b.flushing) // the outbox has the deadlines of messages
		b.reconcile()
	} else {
		b.finishClose()
	}
}

// stopSending refuses the messages that wait in a sender's buffer.
func (b *queueBinding) stopSending() {
	b.flushing = false
	if b.kept != nil && b.kept.Refusal() == nil {
		b.setRefusal(b.errRebound())
	}
}

// finishClose ends the state Leaving.
func (b *queueBinding) finishClose() {
	if b.State == bindstate.Closed {
		return
	}
	b.State = bindstate.Closed
	if b.flushing {
		b.stopSending()
	}
	if b.kept != nil {
		b.closeOutbox()
		b.r.queueBindings.lines.remove(b)
	}
	removeFromSet(b.r.queueBindings.byName, b.name, b)
	for _, t := range []*Timer{b.retry, b.recheck, b.idleCheck, b.departure} {
		if t != nil {
			t.Stop()
		}
	}
	for _, x := range slices.Clone(b.links) {
		x.retire()
	}
	if !b.isSender() {
		for _, x := range slices.Clone(b.lost) {
			x.dropClaims("the client has left, and the broker has not returned")
		}
		b.releaseAllOutcomes()
	}
	b.releaseEntry()
}
