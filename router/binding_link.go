package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// A brokerLink is the link that a router attaches towards a broker for one client link. The core owns its life cycle, which
// is all but the brokerFlow.
type brokerLink struct {
	brokerFlow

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

	forwards bool // its shard has forwardTo, and gives a consumer nothing

	// For a private link.
	lastHop        *ExternalShard // set if its connection is that of the broker
	rejectsInDoubt bool
	delays         bool // the broker offers delayed delivery

	// For resumption.
	serial       uint64 // see queuelink.LinkID
	generation   uint64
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

// privateLinkPrefix starts those that lead to an external broker.
const privateLinkPrefix = brokerLinkPrefix + "private."

// isBrokerLink reports whether a router has attached the link for a client of a queue.
func (l *link) isBrokerLink() bool {
	return (l.external || !l.conn.servesClients()) && strings.HasPrefix(l.l.Name, brokerLinkPrefix)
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
	if host.IsExternal() {
		cost = b.costOfPath(host)
	}
	x := &brokerLink{brokerFlow: brokerFlow{host: host, queue: b.name, cost: cost, entry: b.entry}, binding: b}
	x.creates = to.o.Broker != "" && queuelink.IsTemporary(b.name) && queuelink.ParseTopicClient(a.Properties).Action == queuelink.Create
	x.private, x.feedsClient = host.IsExternal(), b.Kind != bindstate.Relay && !b.isSender()
	if b.Kind != bindstate.Relay && !x.private {
		b.nameInAttach(x, a)
	}
	named, _ := queuelink.ParseBinding(a.Properties)
	x.clientRouter, x.moved, x.carriesClaims = named.Router, named.Moved, named.Claims
	link, err := x.attach(to, a)
	if err != nil {
		x.notePrivateEnd(err)
		b.linkFailed(err)
		return
	}
	x.link, x.in, x.out = link, cmp.Or(b.client.in, link.in), cmp.Or(b.client.out, link.out)
	b.links = append(b.links, x)
	x.far().start(a)
	b.publishLinks()
}

func (x *brokerLink) attach(to *Conn, a *amqp.Attach) (*Link, *amqp.Error) {
	b := x.binding
	if s := b.r.external.byHost[x.host]; s != nil {
		return s.attachPrivate(x, a)
	}
	return b.r.attachToBroker(to, b.client.sess, a, x)
}

// publishLinks gives the data plane the binding's current list of usable broker links, and updates their property qd.full.
func (b *queueBinding) publishLinks() {
	var usable []*brokerLink
	for _, x := range b.links {
		if (x.up && x.claiming == nil) || b.isSender() { // a sender's messages can wait in the link while it attaches
			usable = append(usable, x)
		}
	}
	b.near().useLinks(b.kept, b.anonymous, usable, len(usable) < len(b.links) || b.lacksShard())
	b.limitBrowserWait()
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
	if x.lastHop != nil {
		var refusal *amqp.Error
		a, refusal = x.lastHop.readAnswer(x, a)
		if refusal != nil {
			x.abandon(refusal)
			return
		}
	}
	x.rejectsInDoubt = a.OfferedCapabilities.HasSymbol(queuelink.RejectInDoubt)
	x.delays = a.OfferedCapabilities.HasSymbol(queuelink.DelayedDelivery)
	delete(b.failedPaths, x.host)
	if b.revealsForbiddenTopic(a) {
		b.fail(gate.ErrUnauthorized)
		return
	}
	if !b.isSender() && !b.isClosed() && b.client.out.hasTooManyOrphans() {
		b.fail(errTooManyOrphans)
		return
	}
	if b.attempts.Stolen() {
		b.near().setCause(clientrule.Failed)
	}
	b.attempts.Up()
	x.up = true
	x.store, x.list = queuelink.ParseStore(a.Properties), b.r.catalog.Lists().ListAt(x.host)
	b.wasResumable, b.lapsed = x.store.ID != "", x.store.ID == ""
	b.hadSeveral = b.hadSeveral || slices.ContainsFunc(b.links, func(y *brokerLink) bool { return y.up && y != x })
	x.canResume.Store(b.wasResumable)
	b.passLeaving()
	if b.Kind == bindstate.Relay && (x.store.ID != "" || x.private) {
		x.far().leaveLossToEnds()
	}
	if x.creates && b.isSender() {
		x.inlet = b.r.openInlet(x)
	}
	x.far().open(a)
	if x.retired {
		b.r.resumeCommits(b.client.conn)
		return
	}
	x.answer = a
	if x.announced && x.store.ID != "" {
		x.startClaims()
	} else {
		x.enterService()
	}
}

// enterService lets a link that is up, and has no claims left, carry the client's messages.
func (x *brokerLink) enterService() {
	b, a := x.binding, x.answer
	x.answer = nil
	_, forwards := queuelink.ParseForward(a.Properties)
	switch {
	case x.leaving:
		b.visited = append(b.visited, x.host)
		x.retire()
		b.reconcile()
	case b.isSubscriber():
		b.publishLinks()
		b.confirmSubscription(a)
	case forwards && b.Kind != bindstate.Relay:
		x.forwards = true
		b.publishLinks()
		b.replyIfUnavailable()
	default:
		b.publishLinks()
		b.replyAfterNearShards(x, a)
	}
	b.reviewLosses()
	b.r.resumeCommits(b.client.conn)
}

// Detached implements LinkOwner.
func (x *brokerLink) Detached(_ bool, err *amqp.Error) {
	err = cmp.Or(err, errLinkLost)
	if x.lastHop != nil {
		err = x.lastHop.readEnd(x, err)
	}
	x.abandon(err)
}

// Lost implements LinkOwner.
func (x *brokerLink) Lost(connection bool) {
	if x.lastHop != nil && !connection {
		x.Detached(true, x.link.EndError())
		return
	}
	x.abandon(errLinkLost)
}

// abandon ends the link at once, even if deliveries are in flight, and resumes the client's waiting commits. Unless the link was
// retired or only waits for a replacement, it passes err to the binding's linkFailed.
func (x *brokerLink) abandon(err *amqp.Error) {
	b, retired := x.binding, x.retired
	if x.ended {
		return
	}
	x.failure = err
	x.notePrivateEnd(err)
	if x.farewell == nil && x.mayResume() {
		x.farewell = errPathLost
	}
	b.generation++
	x.stopNewDeliveries()
	b.noteLoss(x)
	x.detach()
	switch {
	case retired:
	case x.leaving && !bindstate.MayPass(err): // other shards may still need their claims
		b.visited = append(b.visited, x.host)
		b.reconcile()
	case b.isClosed():
		b.linkFailed(err)
	case x.private && x.up && b.browser != nil:
		b.fail(b.errBrowseEnded())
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
	if !x.takesLateMessages() {
		b.publishLinks()
	}
	b.revokeWhenIdle()
	if !b.isSender() {
		x.far().withdrawCredit()
	}
	if b.browser != nil && x.feedsClient { // the next link brings the messages that the client has not had
		b.near().cutOff(x)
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
	if !x.ended && x.isConfirmed() {
		x.binding.retiring = append(x.binding.retiring, x)
	}
}

// detachWhenIdle detaches the link if it is idle. Otherwise it checks again after pause, which doubles each time up to a second.
func (x *brokerLink) detachWhenIdle(pause time.Duration) {
	switch {
	case x.ended:
	case x.far().idle():
		x.detach()
	default:
		x.binding.r.after(pause, func() { x.detachWhenIdle(timing.Backoff{Max: time.Second}.Next(pause)) })
	}
}

// detach sends the router's detach, closes the link's inlet and releases its session, unless it has ended already. Unless it reports
// a loss, the detach carries no error: the deliveries that a client has seen already have their outcomes, and the broker must not count
// the unseen ones as failed.
func (x *brokerLink) detach() {
	if x.ended {
		return
	}
	x.ended = true
	x.binding.retiring = slices.DeleteFunc(x.binding.retiring, func(y *brokerLink) bool { return y == x })
	r, l := x.binding.r, x.link
	if b := x.binding; !x.up && b.Kind != bindstate.Relay && b.isDurableSubscriber() {
		r.queueBindings.noteFailedAttach(cmp.Or(x.failure, errLinkLost))
	}
	if x.lastHop != nil {
		x.lastHop.links--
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
	x.far().sendDetach(x.farewell)
	if !orderly || !x.awaitConfirmation() {
		r.releaseSession(l.sess)
	}
}
