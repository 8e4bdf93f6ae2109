package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/gate"
)

// A brokerLink is the link that a router attaches towards an embedded broker for one client link. Messages pass from in
// to out; one of the two is the client's link.
type brokerLink struct {
	host  queuelink.Host
	queue string
	cost  int32         // of the route to the host
	entry *addressEntry // counts the deliveries; nil for a relayed control link
	in    *inLink
	out   *outLink

	// Both ends count deliveries from zero. offer holds the count up to which out has credit, and the offerDrain flag.
	offer   atomic.Uint64
	paused  atomic.Bool // a consumer is offered no credit; see PauseQueues
	arrived uint32      // deliveries that have reached out; guarded by out's connection
	routed  uint32      // deliveries that in has routed here; guarded by in's connection

	// For chooseLink, guarded by in's connection.
	inBatch  int32 // deliveries that the current read or resend has routed here, which out.credit does not show yet
	hadAmple bool  // out has had more than scarceCredit

	carriesClaims bool // its attach has announced claims, of this router or of one whose link it relays

	// Guarded by out's connection.
	mostOffered uint32          // the highest count in offer so far
	unsent      []unsentMessage // from the end of out until the core takes them

	// The flow property qd.full, as the readers have last seen it.
	full       atomic.Bool // from the broker
	othersFull atomic.Bool // from the client's router, at a relay

	// At the client's router, guarded by the client's connection.
	feedsClient bool   // it leads to a consumer; set before any credit
	numbered    uint64 // the number of a sender's latest message
	consumerRecord

	outClosed   atomic.Bool // of a client's sender: out has ended, which the core may not know yet
	canResume   atomic.Bool // store has an id
	hasReported atomic.Bool // a flow has had the property
	hasSiblings atomic.Bool // the binding has or had other broker links, so the core needs each change of full

	// Owned by the core.
	binding *queueBinding
	link    *Link
	up      bool            // the broker has answered
	retired bool            // it gets no new deliveries, and is detached when it is idle
	ended   bool            // it is detached or lost
	creates bool            // it keeps a temporary node of this router's broker in existence
	inlet   *temporaryInlet // set while that node exists
	failure *amqp.Error     // why it ended, unless it was retired first
	spaceAt queuelink.Host  // another shard that has space for an anonymous sender's messages; "" = none
	grace   *Timer          // runs while spaceAt is offline; see shardGrace

	// Also owned by the core, for resumption.
	serial       uint64          // see queuelink.LinkID
	store        queuelink.Store // the id is "" unless the link can be resumed; constant once the link is up
	list         directory.ID    // of the host when the link came up
	announced    bool            // its attach has announced claims
	leaving      bool            // it was attached after the client had left
	answer       *amqp.Attach    // the broker's, until the link is in service
	claiming     *claimLink      // set until its claims are answered
	inquiry      *inquiry        // about a sender's link that was lost
	clientRouter string          // see queuelink.Binding
	moved        bool            // likewise
	farewell     *amqp.Error     // for its detach; nil = the client has ended the link, or the queue has moved
}

func (x *brokerLink) address() queuelink.Address {
	return queuelink.Address{Host: x.host, Queue: x.queue}
}

// brokerLinkPrefix starts the names of broker links and control links.
const brokerLinkPrefix = "qdqueue."

// isBrokerLink reports whether a router has attached the link for a client of a queue.
func (l *link) isBrokerLink() bool {
	return !l.conn.servesClients() && strings.HasPrefix(l.l.Name, brokerLinkPrefix)
}

// attachBrokerLink sends the attach a towards a host, and adds the new link to the binding. A failure is
// passed to linkFailed.
func (b *queueBinding) attachBrokerLink(host queuelink.Host, a *amqp.Attach) {
	r := b.r
	to, cost := r.routeAndCost(host, b.name)
	if to == nil {
		b.linkFailed(errNoRoute)
		return
	}
	x := &brokerLink{host: host, queue: b.name, cost: cost, entry: b.entry, binding: b}
	x.creates = to.o.Broker != "" && catalog.IsTemporary(b.name) && queuelink.ParseTopicClient(a.Properties).Action == queuelink.Create
	if b.Kind != bindstate.Relay {
		b.nameInAttach(x, a)
	}
	named, _ := queuelink.ParseBinding(a.Properties)
	x.clientRouter, x.moved, x.carriesClaims = named.Router, named.Moved, named.Claims
	link, err := r.attachToBroker(to, b.client.sess, a, x)
	if err != nil {
		b.linkFailed(err)
		return
	}
	x.link, x.in, x.out = link, cmp.Or(b.client.in, link.in), cmp.Or(b.client.out, link.out)
	b.links = append(b.links, x)
	r.withConnLocked(to, func(c *lockedConn, _ *batch) {
		link.brokerLink = x
		link.direct = &directEnd{links: []*brokerLink{x}, relay: b.Kind == bindstate.Relay, anonymous: b.Kind == bindstate.Anonymous}
		if link.in != nil {
			link.in.depth, link.in.rights, link.in.fromQueue, link.l.Revocable = amqp.DepthHeader, nil, true, true
			link.in.keepsTags, link.in.prefersWhole = a.DesiredCapabilities.HasSymbol(queuelink.Resume), x.feedsClient
			return
		}
		if b.kept != nil {
			link.out.onLoss = returnOnLoss
		}
		if !link.out.closed {
			c.joinBacklog(link.out, backlogOwner(a))
		}
	})
	b.publishLinks()
}

// publishLinks gives the data plane the binding's current list of usable broker links, and updates their property qd.full.
func (b *queueBinding) publishLinks() {
	var usable []*brokerLink
	for _, x := range b.links {
		if (x.up && x.claiming == nil) || b.isSender() { // a sender's messages can wait in the link while it attaches
			usable = append(usable, x)
		}
	}
	b.r.withConnLocked(b.client.conn, func(s *lockedConn, work *batch) {
		if b.kept != nil {
			b.kept.HoldForRetired()
		}
		if b.Kind == bindstate.Anonymous {
			b.anonymous.links = usable
		} else if d := b.client.direct; d != nil {
			d.links, d.attaching = usable, len(usable) < len(b.links)
			s.refreshDirect(b.client, work)
		}
	})
	b.passFull()
}

// Attached implements LinkOwner. Unless the broker has refused the link, it puts the link into service, answers the client's attach
// and resumes the client's waiting commits. A subscriber is answered only when all its broker links are up; for a sender, see
// replyAfterNearShards.
func (x *brokerLink) Attached(a *amqp.Attach) {
	if route := x.binding.anonymous; route != nil {
		x.binding.r.endTurn(&route.turn)
	}
	if x.link.isRefusal(a) {
		return // the detach with the reason follows
	}
	b := x.binding
	if b.revealsForbiddenTopic(a) {
		b.fail(gate.ErrUnauthorized)
		return
	}
	if !b.isSender() && !b.isClosed() && b.client.out.hasTooManyOrphans() {
		b.fail(errTooManyOrphans)
		return
	}
	x.up, b.backoff = true, 0
	b.refusedSince = time.Time{}
	b.setStolen(false)
	x.store, x.list = queuelink.ParseStore(a.Properties), b.r.catalog.Lists().ListAt(x.host)
	b.wasResumable, b.lapsed = x.store.ID != "", x.store.ID == ""
	b.hadSeveral = b.hadSeveral || slices.ContainsFunc(b.links, func(y *brokerLink) bool { return y.up && y != x })
	x.canResume.Store(b.wasResumable)
	if b.Kind == bindstate.Relay && x.store.ID != "" {
		b.r.withConnLocked(x.out.conn, func(*lockedConn, *batch) {
			if !x.out.closed {
				x.out.onLoss = ignoreOnLoss
			}
		})
	}
	if x.creates && b.isSender() {
		x.inlet = b.r.openInlet(x)
	}
	b.r.withConnLocked(x.link.conn, func(s *lockedConn, work *batch) {
		x.link.up = !x.link.closed
		s.recordTermini(x.link.link, a)
		s.refreshDirect(x.link.link, work)
	})
	if x.retired {
		b.r.resumeCommits(b.client.conn)
		return
	}
	if x.answer = a; x.announced && x.store.ID != "" {
		x.startClaims()
	} else {
		x.enterService()
	}
}

// enterService lets a link that is up, and has no claims left, carry the client's messages.
func (x *brokerLink) enterService() {
	b, a := x.binding, x.answer
	x.answer = nil
	switch {
	case x.leaving:
		b.visited = append(b.visited, x.host)
		x.retire()
		b.reconcile()
	case b.isSubscriber():
		b.publishLinks()
		b.confirmSubscription(a)
	default:
		b.noteAvailability(true)
		b.publishLinks()
		b.replyAfterNearShards(x, a)
	}
	b.reviewLosses()
	b.r.resumeCommits(b.client.conn)
}

// Detached implements LinkOwner.
func (x *brokerLink) Detached(_ bool, err *amqp.Error) { x.abandon(cmp.Or(err, errLinkLost)) }

// Lost implements LinkOwner.
func (x *brokerLink) Lost(bool) { x.abandon(errLinkLost) }

// abandon ends the link at once, even if deliveries are in flight, and resumes the client's waiting commits. Unless the link was
// retired or only waits for a replacement, it passes err to the binding's linkFailed.
func (x *brokerLink) abandon(err *amqp.Error) {
	b, retired := x.binding, x.retired
	if x.ended {
		return
	}
	x.failure = err
	if x.farewell == nil && x.mayResume() {
		x.farewell = errPathLost
	}
	b.generation++
	x.stopNewDeliveries()
	b.noteLoss(x)
	x.detach()
	switch {
	case retired:
	case x.leaving && !mayPass(err): // other shards may still need their claims
		b.visited = append(b.visited, x.host)
		b.reconcile()
	case b.isClosed():
		b.linkFailed(err)
	case b.subscribing.awaitsReplacement(x.host, err):
		b.subscribing.prepared = append(b.subscribing.prepared, x.host)
		b.confirmSubscription(nil)
	case b.nextAttachMayReplace(x.host, err):
		b.fail(&amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
			"%v still has a durable subscription of this name to another topic: subscribe again to replace it", x.host)})
	case err.Condition == amqp.ErrCondResourceDeleted && b.hasPrimaryBesides(x.host):
		b.linkFailed(errLinkLost)
	default:
		b.linkFailed(err)
	}
	b.reviewLosses()
	b.r.resumeCommits(b.client.conn)
}

// stopNewDeliveries marks the link as retired, removes it from its binding and, for a consumer, withdraws its credit. A second call
// does nothing.
func (x *brokerLink) stopNewDeliveries() {
	if x.retired {
		return
	}
	b := x.binding
	x.retired = true
	b.links = slices.DeleteFunc(b.links, func(y *brokerLink) bool { return y == x })
	if b.publishLinks(); x.up && !b.isClosed() && !slices.ContainsFunc(b.links, func(y *brokerLink) bool { return y.up }) {
		b.noteAvailability(false)
	}
	if !b.isSender() {
		b.r.withConnLocked(x.out.conn, func(_ *lockedConn, work *batch) { x.publishOffer(x.arrived, false, work) })
	}
}

// retire stops new deliveries, and detaches the link once those in flight have arrived and, if the client is still attached, are
// settled. It does not block.
func (x *brokerLink) retire() {
	if x.claiming != nil { // the broker must keep the claimed messages for the next link
		x.stopNewDeliveries()
		x.abandon(errLinkLost)
		return
	}
	x.stopNewDeliveries()
	x.detachWhenIdle(time.Millisecond)
}

// detachWhenIdle detaches the link if it is idle and no other link needs its reports. Otherwise it checks again after pause, which
// doubles each time up to a second. A shard that has attached and has not reported a hard limit by then is taken to have none.
func (x *brokerLink) detachWhenIdle(pause time.Duration) {
	needsReports := func(y *brokerLink) bool {
		return !y.ended && (!y.up || pause < time.Second || y.hasReported.Load()) && !y.idle()
	}
	switch {
	case x.ended:
	case x.idle() && !slices.ContainsFunc(x.binding.leftLinks, needsReports):
		x.detach()
	default:
		x.binding.r.after(pause, func() { x.detachWhenIdle(timing.Backoff{Max: time.Second}.Next(pause)) })
	}
}

// idle reports whether the link can be detached without losing a delivery or an outcome.
func (x *brokerLink) idle() bool {
	clientGone := x.binding.client.removed
	if clientGone && !x.binding.isSender() {
		return true
	}
	x.in.conn.lock()
	routed, unsettled := x.routed, x.in.counts.Unsettled
	x.in.conn.unlock()
	x.out.conn.lock()
	defer x.out.conn.unlock()
	if !x.binding.isSender() {
		return unsettled == 0
	}
	return x.arrived == routed && x.out.queue.n+len(x.unsent) == 0 && (clientGone || x.out.first == nil)
}

// detach sends the router's detach, closes the link's inlet and releases its session, unless it has ended already. Unless it reports
// a loss, the detach carries no error: the deliveries that a client has seen already have their outcomes, and the broker must not count
// the unseen ones as failed.
func (x *brokerLink) detach() {
	if x.ended {
		return
	}
	x.ended = true
	r, l := x.binding.r, x.link
	if b := x.binding; !x.up && b.Kind != bindstate.Relay && b.isDurableSubscriber() {
		r.queueBindings.noteFailedAttach(cmp.Or(x.failure, errLinkLost))
	}
	if x.inlet != nil {
		x.inlet.close()
	}
	if x.claiming != nil {
		x.claiming.close()
		x.claiming = nil
	}
	if grace := r.queueBindings.graces[x]; grace != nil {
		grace.Stop()
		delete(r.queueBindings.graces, x)
	}
	orderly := x.failure == nil && x.farewell == nil
	l.conn.lock()
	if l.peerDetached { // an answer needs no reason
		x.farewell = nil
	}
	l.conn.unlock()
	l.Detach(true, x.farewell)
	x.takeBackUnsent()
	if !orderly || !x.awaitConfirmation() {
		r.releaseSession(l.sess)
	}
}
