package router

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A queueBinding connects a client's link to a queue (QUEUE 3). It keeps one broker link for each shard that is online, and
// outlives them: the client's link stays attached through failovers and restarts. When the queue is deleted or shares its name with
// an external destination, the binding moves the link to the waypoint, and later back.
//
// A relay is a binding at an intermediate router. It has one broker link and ends with it.
//
// The core owns bindings.
type queueBinding struct {
	r      *core
	client *link         // the client's link; for a relay, the link from the previous router
	name   string        // of the queue
	entry  *addressEntry // held for the statistics of the address; nil for a relay of a control link

	pendingAttach *amqp.Attach // nil once it has been answered
	requested     *amqp.Source // see queueSourceOptions; may be nil

	links    []*brokerLink
	retry    *Timer
	backoff  time.Duration // the most recent retry delay
	template bool          // a queue template has served the name
	waypoint bool          // the link is bound to the address table
	served   bool          // it is bound to a name whose kind is known; see topic
	closed   bool

	missingSince time.Time // since when every broker link is refused with not-found, without an outage; zero = not so

	topic       bool // a topic has served the name
	search      subscriptionSearch
	searchStale bool                      // the directory has changed since the search began, or a host of the topic has not answered it
	requests    int                       // counts the calls of askAndWait
	subscribing *pendingSubscription      // of a durable subscriber, from the search until it is subscribed
	subscribed  bool                      // all online hosts have had the subscription
	resumed     bool                      // the attach had no source
	foundAt     map[queuelink.Host]string // of such a link: the topic of each host's subscription of its name
	creates     queuelink.Host            // set for the link that keeps a temporary node in existence at this host

	relay     queuelink.Host  // set for a relay
	anonymous *anonymousRoute // set for one address of an anonymous sender
	leftLinks []*brokerLink   // the links that such a binding had when it closed; see shardLinks
}

// The range of the exponential backoff between attempts to attach a broker link.
const (
	minBrokerLinkBackoff = 20 * time.Millisecond
	maxBrokerLinkBackoff = 2 * time.Second
)

func nextBackoff(last time.Duration) time.Duration {
	return min(max(2*last, minBrokerLinkBackoff), maxBrokerLinkBackoff)
}

// creatorPatience is how long a link waits for a temporary node to be created again. Its creator may be in its longest backoff.
const creatorPatience = 2 * maxBrokerLinkBackoff

// servesClients reports whether queues and transactions treat the peer as a client: it is neither a router nor an embedded broker.
func (c *Conn) servesClients() bool { return !c.o.Role.OfRouters() && c.o.Broker == "" }

// isQueueClient reports whether a link may be bound to a queue; it does not check that the queue exists. Links of routers and
// embedded brokers may not, nor may anonymous and dynamic links. A client that asks for a waypoint phase or for the fallback acts
// as a broker itself, and is excluded too.
func isQueueClient(l *link, a *amqp.Attach) bool {
	t := terminusOf(a)
	_, phased := waypointPhase(t.capabilities, l.out != nil)
	return l.conn.servesClients() && t.address != "" && !t.dynamic && !phased && !l.fallback
}

// queueSourceOptions returns the fields of a source that a queue or topic may apply, or nil if none is set.
func queueSourceOptions(s *amqp.Source) *amqp.Source {
	if s.Filter.IsNull() && s.DistributionMode != "copy" && s.DefaultOutcome.IsNull() && !queuelink.IsDurable(s) && !queuelink.IsShared(s) {
		return nil
	}
	return &amqp.Source{
		Filter: s.Filter.Clone(), DistributionMode: s.DistributionMode, DefaultOutcome: s.DefaultOutcome.Clone(),
		Durable: s.Durable, Capabilities: s.Capabilities.Clone(),
	}
}

// sourceInForce returns the parts of a source that the queue or topic honours.
func (b *queueBinding) sourceInForce(asked *amqp.Source) *amqp.Source {
	if b.topic {
		return queuelink.TopicSourceInForce(asked)
	}
	return queuelink.SourceInForce(asked)
}

// newBinding creates a binding for the link near and registers it under the queue's name. It does not set near.binding.
func (r *core) newBinding(near *link, name string) *queueBinding {
	b := &queueBinding{r: r, client: near, name: name}
	addToSet(r.queues.bindings, name, b, struct{}{})
	return b
}

// bindToQueue handles an attach to an address that is in the queue directory.
func (r *core) bindToQueue(l *link, a *amqp.Attach, name string) {
	r.newClientBinding(l, a, name).reconcile()
}

// newClientBinding creates the binding of a client's link, and keeps a copy of the attach to answer later. It attaches no broker
// link; reconcile does.
func (r *core) newClientBinding(l *link, a *amqp.Attach, name string) *queueBinding {
	b := r.newBinding(l, name)
	l.binding, b.pendingAttach = b, a.Clone()
	l.conn.lock()
	l.l.KeepCopies(routedCopies) // for the broker link and the attach
	l.conn.unlock()
	if l.out != nil {
		if a.Source != nil {
			b.requested = queueSourceOptions(a.Source)
		}
	} else if l.conn.remote.Load().tenant != "" { // RT E43
		l.in.targetAddress = []byte(name)
	} else {
		l.in.targetAddress = []byte(a.Target.Address.V)
	}
	return b
}

// adoptLinks binds the links that attached to a name before it was known as a queue, and returns their number.
func (d *queueDirectory) adoptLinks(name string) (count int) {
	q := d.lookup(name)
	if q == nil {
		return 0
	}
	var links []*link
	for phase := byte('0'); phase <= '9'; phase++ {
		if a := d.r.table[address.MobileKey(phase, name)]; a != nil {
			for in := range a.ins {
				links = append(links, &in.link)
			}
			for _, out := range a.outs.appendTo(nil) {
				links = append(links, &out.link)
			}
		}
	}
	if q.IsTopic() {
		d.reportBypass(name, links)
	}
	for _, l := range links {
		if !l.adoptable || l.binding != nil {
			continue
		}
		count++
		b := d.r.newBinding(l, name)
		l.binding = b
		if l.out != nil && l.out.requestedSource != nil {
			b.requested = l.out.requestedSource
			if _, _, noLocal, others := queuelink.TopicFilters(b.requested.Filter); others || (noLocal && !q.IsTopic()) {
				b.fail(&amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
					"%q has become a queue, which cannot apply this link's filter: only a selector is supported", name)})
				continue
			}
		}
		b.reconcile()
	}
	return count
}

// isSender reports whether the client sends to the queue.
func (b *queueBinding) isSender() bool { return b.client.in != nil }

// isSelective reports whether the link browses or has a selector, which the waypoint does not support.
func (b *queueBinding) isSelective() bool {
	if b.requested == nil {
		return false
	}
	_, selector, _ := queuelink.SplitFilters(b.requested.Filter)
	return selector != "" || b.requested.DistributionMode == "copy"
}

// reconcile updates the binding to match the directory: it uses broker links or the waypoint, or fails the link.
func (b *queueBinding) reconcile() {
	d := &b.r.queues
	if b.closed || b.search == searchRunning {
		return
	}
	if b.creates != "" {
		b.reconcileCreator()
		return
	}
	if b.relay != "" {
		if d.route(b.relay) == nil {
			b.fail(errLinkLost)
		}
		return
	}
	q := d.lookup(b.name)
	switch {
	case q == nil || len(q.Holders) == 0:
		b.reconcileUnlisted(q != nil)
	case q.OtherKind() == nil:
		b.reconcileListed(q)
	case b.served || b.resumed:
		b.reconcileListed(q.AsKind(b.topic))
	case b.anonymous != nil:
		b.useBrokerLinks(nil)
	default:
		b.fail(&amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: describeTwoKinds(b.name, &q.Holders[0], q.OtherKind())})
	}
}

// reconcileListed binds the link to the queue or topic q.
func (b *queueBinding) reconcileListed(q *directory.Name) {
	d, topic := &b.r.queues, q.IsTopic()
	switch {
	case b.topic && !topic && !b.template && b.anonymous == nil:
		b.fail(&amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf("%q is no longer a topic", b.name)})
		return
	case !topic && b.requested != nil && queuelink.NeedsTopic(b.requested):
		b.fail(queuelink.NotATopic(b.name))
		return
	case d.isShared(q):
		b.reconcileWithoutBrokerLinks(&amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
			"selectors and browsing are not supported on %q: it is served by a waypoint, because an external broker, "+
				"an older router or a multicast address shares the queue's name", b.name)})
		return
	case b.topic != topic: // the links were attached for the other kind
		for _, x := range slices.Clone(b.links) {
			x.retire()
		}
	}
	b.template, b.topic, b.served = q.Template, topic, true
	if b.isSubscriber() {
		b.reconcileSubscriber(q)
	} else {
		b.useBrokerLinks(d.onlineHosts(q, b.name, b.isSender()))
	}
}

// reconcileUnlisted handles a link whose name no broker lists. awaited means that the configuration says to wait for one.
func (b *queueBinding) reconcileUnlisted(awaited bool) {
	switch named := b.anonymous == nil; {
	case named && b.template: // as with a link route, links that are attached stay (RT L4)
		if len(b.links) == 0 {
			b.fail(errNoRoute)
		} else if b.isSubscriber() {
			b.confirmSubscription(nil)
		}
	case named && b.topic:
		b.fail(&amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf("the topic %q was deleted, or its broker forgotten", b.name)})
	case awaited:
		b.served = false
		b.useBrokerLinks(nil)
	default:
		b.reconcileWithoutBrokerLinks(&amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf(
			"the queue %q was deleted, or its broker forgotten", b.name)})
	}
}

// reconcileWithoutBrokerLinks moves the link to the address table. It fails with the error instead if it browses or has a selector, or
// if the address that takes the queue's place is not balanced: the queue's entry in the table would keep it so.
func (b *queueBinding) reconcileWithoutBrokerLinks(otherwise *amqp.Error) {
	v, ordinary := b.ordinaryAddress()
	switch b.served = false; {
	case b.anonymous != nil:
		b.close()
	case b.isSelective(), ordinary && v.dist != Balanced:
		b.fail(otherwise)
	default:
		b.useWaypoint()
	}
}

// ordinaryAddress returns how a new link to the name would be attached. ok is true if no queue, template or waypoint has the name any
// more, and the address is available.
func (b *queueBinding) ordinaryAddress() (v attachDecision, ok bool) {
	r := b.r
	if b.relay != "" || b.template || r.queues.mayServe(b.name) {
		return v, false
	}
	cfg := r.configFor(b.name)
	v = r.resolver.resolveAddress(&terminus{address: b.name}, &attachPeer{}, !b.isSender())
	return v, v.refusal == nil && !v.mustExist && v.key.Text() == b.name && (cfg == nil || cfg.IngressPhase == cfg.EgressPhase)
}

// entryKey returns the key of the link's side of the queue's waypoint, or that of its ordinary address once the queue is gone.
func (b *queueBinding) entryKey() address.Key {
	if v, ok := b.ordinaryAddress(); ok {
		return v.key
	}
	phase, egress := b.r.waypointPhases(b.name)
	if !b.isSender() && !b.template {
		phase = egress
	}
	return address.MobileKey(phase, b.name)
}

// holdEntry returns the address entry that has the link's statistics, and pins it in the table until releaseEntry.
func (b *queueBinding) holdEntry() *addressEntry {
	key := b.entryKey()
	if b.entry != nil && b.entry.key == key {
		return b.entry
	}
	dist, priority := Balanced, int32(-1)
	if cfg := b.r.configFor(b.name); cfg != nil && cfg.Distribution != Unavailable && cfg.IngressPhase != cfg.EgressPhase {
		dist, priority = cfg.Distribution, int32(cfg.Priority)
	}
	b.releaseEntry()
	b.entry = b.r.ensureAddress(key, dist, priority)
	b.entry.refs++
	return b.entry
}

func (b *queueBinding) releaseEntry() {
	if a := b.entry; a != nil {
		b.entry = nil
		a.refs--
		b.r.dropIfUnused(a)
	}
}

// useBrokerLinks gives the link one broker link to each of the hosts, and ends those to any other host. It attaches none while a
// retry is pending.
func (b *queueBinding) useBrokerLinks(hosts []queuelink.Host) {
	if b.entry == nil || b.waypoint {
		b.leaveWaypoint()
	}
	if len(hosts) == 0 {
		b.missingSince = time.Time{}
	}
	for _, x := range slices.Clone(b.links) {
		switch {
		case b.r.queues.route(x.host) == nil:
			x.abandon(&amqp.Error{Condition: errLinkLost.Condition, Description: x.host.String() + " is unreachable"})
		case !slices.Contains(hosts, x.host):
			x.retire()
		}
	}
	for _, host := range hosts {
		mayAttach := b.retry == nil && !b.closed && b.search != searchRunning
		if mayAttach && !slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.host == host }) {
			b.attachBrokerLink(host, b.brokerAttach(host))
		}
	}
	b.passFull() // the hosts can change while the links do not
	b.replyIfUnavailable()
}

// replyIfUnavailable answers the pending attach if there is no broker link: the client need not wait for a queue that is unavailable.
// A receiver does wait for a topic, and for a name that may turn out to be one.
func (b *queueBinding) replyIfUnavailable() {
	if b.isSubscriber() {
		b.confirmSubscription(nil)
	} else if len(b.links) == 0 && (b.served || b.isSender()) {
		b.replyToAttach(nil)
	}
}

// leaveWaypoint removes the link from the address table, so that its credit comes from broker links.
func (b *queueBinding) leaveWaypoint() {
	r, l := b.r, b.client
	var a *addressEntry // the address that management shows for the link
	if b.name != "" {
		if held := b.holdEntry(); b.relay == "" {
			a = held
		}
	}
	b.waypoint = false
	if b.anonymous != nil {
		return
	}
	end := &directEnd{relay: b.relay != "", consumer: l.out != nil, entry: a}
	if b.requested != nil {
		end.defaultOutcome = b.requested.DefaultOutcome
	}
	var was *addressEntry
	r.withConnLocked(l.conn, func(s *lockedConn, work *batch) {
		l.direct = end
		if in := l.in; in != nil {
			was = in.addr.Swap(a)
			if !s.leaving {
				in.withheld, in.l.Draining = false, false
			}
			in.pendingCredit, in.l.Revocable = 0, true
			s.updateCredit(in)
		} else {
			was, l.out.addr, l.out.ignored = l.out.addr, a, nil
		}
	})
	if a != nil && l.out != nil {
		a.directConsumers.Add(1)
	}
	if !l.bound {
		return
	}
	l.bound = false
	if l.in != nil {
		r.removeProducer(was, l.in)
	} else {
		r.removeConsumer(was, l.out)
	}
}

// useWaypoint binds the link to the address table, on its side of the queue's waypoint.
func (b *queueBinding) useWaypoint() {
	if b.waypoint && b.entry.key == b.entryKey() {
		return
	}
	for _, x := range slices.Clone(b.links) {
		x.retire()
	}
	r, l := b.r, b.client
	if l.bound { // it may be at the wrong phase
		b.leaveWaypoint()
	}
	b.replyToAttach(nil)
	if b.closed {
		return
	}
	a := b.holdEntry()
	b.waypoint = true
	s := l.conn.lock()
	s.clearDirect(l)
	switch in := l.in; {
	case l.closed || s.leaving:
		s.unlock()
	case in != nil:
		in.l.Allow(0, false)
		in.advancedCredit = 0
		r.bindProducer(s, in, a)
		in.advancedCredit = uint32(in.counts.Unsettled) // their credit is part of the new window
		s.unlock()
		r.updateEdgeProxies(a)
	default:
		r.bindConsumer(s, l.out, a)
	}
	r.scheduleFlush(l.conn)
}

// clearDirect removes the state that a client's link has while it uses broker links.
func (c *lockedConn) clearDirect(l *link) {
	if d := l.direct; d != nil && d.consumer && d.entry != nil {
		d.entry.directConsumers.Add(-1)
	}
	l.direct = nil
}

// brokerAttach returns the attach frame for a broker link to host.
func (b *queueBinding) brokerAttach(host queuelink.Host) *amqp.Attach {
	where := amqp.Some(queuelink.Address{Host: host, Queue: b.name}.String())
	user := queuelink.UserProperties(b.client.conn.quotaUser())
	if b.isSender() {
		if b.creates != "" {
			user = b.client.topicClient(nil, queuelink.Create).Properties(b.client.conn.quotaUser())
		} else if b.topic {
			user = b.client.topicClient(nil, "").Properties(b.client.conn.quotaUser())
		}
		source := &amqp.Source{}
		if b.anonymous != nil {
			source.Capabilities = amqp.AppendValue(nil, []amqp.Symbol{queuelink.AnonymousSender})
		}
		return &amqp.Attach{Role: amqp.RoleSender, Source: source, Target: &amqp.Target{Address: where}, Properties: b.withKind(user)}
	}
	source := &amqp.Source{}
	if b.requested != nil {
		source = b.sourceInForce(b.requested)
	}
	if b.topic {
		client := b.client.topicClient(source, "")
		if b.subscribing != nil {
			client.Attempt = b.subscribing.attempt
		}
		user = client.Properties(b.client.conn.quotaUser())
	}
	source.Address = where
	return &amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: b.withKind(user)}
}

// withKind adds the kind of the name to a broker link's properties. A template may cover a stored queue of the other kind.
func (b *queueBinding) withKind(properties amqp.Raw) amqp.Raw {
	if b.template {
		return properties
	}
	return queuelink.WithExpectedKind(properties, b.topic)
}

// attachReply returns the reply to the pending attach. far is the reply that a broker link has received, or nil. A relay needs far,
// and passes on its termini and properties.
func (b *queueBinding) attachReply(far *amqp.Attach) *amqp.Attach {
	a, l := b.pendingAttach, b.client
	reply := b.r.attachReply(a)
	reply.OfferedCapabilities = queuelink.OfferedOnLink(a)
	switch {
	case b.relay != "":
		reply.Source, reply.Target, reply.Properties = far.Source, far.Target, far.Properties
	case l.in != nil && b.topic:
		reply.Target = queuelink.TopicTargetInForce(a.Target)
	case l.in != nil:
		reply.Target = queuelink.TargetInForce(a.Target)
	default:
		reply.Source = b.sourceInForce(a.Source)
		if b.topic && far != nil { // a stored queue may have a name that a topic template covers
			reply.Source.Durable, reply.Source.ExpiryPolicy = far.Source.Durable, far.Source.ExpiryPolicy
		}
		reply.RcvSettleMode.V = a.RcvSettleMode.Or(amqp.RcvSettleModeFirst) // the queue settles once the receiver has sent its outcome
		reply.SndSettleMode.V = a.SndSettleMode.Or(amqp.SndSettleModeMixed)
	}
	reply.MaxMessageSize.V = l.maxMessageSize()
	return reply
}

// replyFits reports whether the client can take the reply to its pending attach, if there is one.
func (b *queueBinding) replyFits() bool {
	if b.pendingAttach == nil {
		return true
	}
	reply := b.attachReply(nil)
	s := b.client.conn.lock()
	defer s.unlock()
	return b.client.l.TakesAnswer(reply)
}

// replyToAttach sends attachReply if an attach is pending, and fails the link if the reply is too large.
func (b *queueBinding) replyToAttach(far *amqp.Attach) {
	a, l, r := b.pendingAttach, b.client, b.r
	if a == nil {
		return
	}
	reply := b.attachReply(far)
	fits := true
	r.withConnLocked(l.conn, func(s *lockedConn, work *batch) {
		if s.dead || l.l.Session.Ended() || l.closed {
			return // the event for the link's end follows
		}
		if fits = l.l.TakesAnswer(reply); !fits {
			return
		}
		b.pendingAttach = nil
		l.l.Attach(reply)
		s.recordTermini(l, a)
		l.up = true
		s.refreshDirect(l, work)
	})
	if !fits {
		b.fail(errReplyTooLarge)
	} else if b.pendingAttach == nil {
		r.logAttach(l, a)
	}
}

// linkFailed handles the end of a broker link that the binding did not ask for. If the client's link survives err, it schedules a
// retry with backoff. Otherwise, and always for a relay, it ends the binding.
func (b *queueBinding) linkFailed(err *amqp.Error) {
	if err.Condition != amqp.ErrCondNotFound {
		b.missingSince = time.Time{}
	} else if b.missingSince.IsZero() {
		b.missingSince = time.Now()
	}
	switch {
	case b.closed:
	case b.relay != "":
		b.fail(err)
	case !b.survives(err) && b.anonymous != nil:
		b.close() // the next message tries again
	case !b.survives(err):
		b.fail(err)
	case b.retry == nil:
		b.backoff = nextBackoff(b.backoff)
		b.retry = b.r.after(b.backoff, func() {
			b.retry = nil
			b.reconcile()
		})
		fallthrough
	default:
		b.replyIfUnavailable()
	}
}

// survives reports whether the client's link stays attached when a broker link ends with err.
func (b *queueBinding) survives(err *amqp.Error) bool {
	switch err.Condition {
	case amqp.ErrCondResourceDeleted:
		if isTemporaryNode(b.name) {
			return b.awaitsLocalCreator()
		}
		return !b.template && !b.isSubscriber() // another attach would create the queue again
	case amqp.ErrCondResourceLocked: // an attached client's earlier broker link may still hold its subscription, unless that is shared
		return b.isSubscriber() && (b.backoff < lockedPatience || (b.subscribed && (b.requested == nil || !queuelink.IsShared(b.requested))))
	case amqp.ErrCondNotFound: // after an outage, the creator of a temporary node needs time to create it again
		return isTemporaryNode(b.name) && b.anonymous == nil && time.Since(b.missingSince) < creatorPatience &&
			(b.pendingAttach == nil || b.hasLocalCreator())
	}
	return isOutage(err)
}

// isOutage reports whether a broker link has ended with an error that may pass. err may be nil.
func isOutage(err *amqp.Error) bool {
	return err != nil && slices.Contains([]amqp.Symbol{
		queuelink.Unavailable, errLinkLost.Condition, errNoRoute.Condition, errRole.Condition,
		amqp.ErrCondInternalError, amqp.ErrCondDetachForced, amqp.ErrCondConnectionForced,
	}, err.Condition)
}

// fail refuses or detaches the client's link. For a durable subscriber that is attaching, it does so after withdrawSubscription.
func (b *queueBinding) fail(err *amqp.Error) {
	if b.subscribing != nil {
		b.withdrawSubscription(err)
		return
	}
	r, l, a := b.r, b.client, b.pendingAttach
	b.pendingAttach = nil
	r.withConnLocked(l.conn, func(s *lockedConn, work *batch) {
		switch {
		case s.dead || l.l.Session.Ended():
		case a != nil:
			r.sendRefusal(s, l, a, err)
		case l.in != nil:
			l.l.TellAnswer = true // the reader then ends a message that is in progress
			l.l.Detach(true, err)
		default:
			s.closeOut(l.out, work)
			l.l.Detach(true, err)
		}
	})
	if a != nil && b.relay == "" {
		r.noteRefused(l, a, err, "")
	}
	r.unbindLink(l, "Link detached", nil)
}

// close ends the binding, after the client's link has ended or an anonymous sender has stopped using it.
func (b *queueBinding) close() {
	if b.closed {
		return
	}
	b.closed = true
	r, l := b.r, b.client
	removeFromSet(r.queues.bindings, b.name, b)
	delete(r.join.held, b)
	if b.creates != "" {
		delete(r.queues.created, b.name)
	}
	if b.retry != nil {
		b.retry.Stop()
	}
	if b.anonymous != nil {
		b.leftLinks = slices.Clone(b.links)
	}
	for _, x := range slices.Clone(b.links) {
		x.retire()
	}
	if b.anonymous != nil {
		b.anonymous.closed.Store(true)
		l.conn.anonymous.remove(b)
	} else {
		r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
			s.clearDirect(l)
			if b.pendingAttach != nil && !s.dead && !l.l.Session.Ended() { // our detach must follow an attach
				r.sendRefusal(s, l, b.pendingAttach, nil)
			}
		})
	}
	b.releaseEntry()
}

// withConnLocked calls f with a connection locked, then runs the work that f added to the batch.
func (r *core) withConnLocked(c *Conn, f func(*lockedConn, *batch)) {
	b := r.newBatch()
	s := c.lock()
	s.ensureOutputBuffer()
	f(s, b)
	s.unlock()
	r.scheduleFlush(c)
	b.finish()
}

// relayToBroker extends a broker link that another router has attached by one hop towards its broker.
func (r *core) relayToBroker(l *link, a *amqp.Attach, to queuelink.Address) {
	b := r.newBinding(l, to.Queue)
	l.binding, b.relay, b.pendingAttach = b, to.Host, a.Clone()
	if next, _ := r.queues.routeAndCost(to.Host, to.Queue); next == nil || next == l.conn {
		b.fail(errNoRoute)
		return
	}
	if l.in != nil {
		l.in.depth, l.in.rights = amqp.DepthHeader, nil // the client's router has checked the message
	} else {
		b.requested = queueSourceOptions(b.pendingAttach.Source)
	}
	if q := r.queues.lookup(to.Queue); q != nil {
		b.template = q.Template
	}
	b.leaveWaypoint()
	b.attachBrokerLink(to.Host, &amqp.Attach{Role: a.Role, Source: b.pendingAttach.Source, Target: b.pendingAttach.Target, Properties: b.pendingAttach.Properties})
}
