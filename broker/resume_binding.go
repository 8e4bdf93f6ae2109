package broker

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A binding is a client's link at a router, as the broker sees it through one broker link after another (QUEUE 9.2). Without a broker
// link it is absent: it keeps a node alive that ends with its links, and may hold back the deliveries of its queue.
type binding struct {
	id         string
	generation uint64
	router     routerProcess
	n          *node
	consumes   bool
	creates    bool      // n ends with it
	exclusive  bool      // the consumer has had groups or the active role
	leaving    bool      // its client has left, so it gets no other kind of link again
	recovered  bool      // it is from the ledger, and its router may still be reconnecting
	handedOver queue.Seq // the last message that n has from a handover, until the binding has a link
	entry      ledgerEntry

	link    fencedLink    // nil while it is absent
	account quota.Account // charged while it is absent

	// These apply while it is in core.resume.waiting. The times are in ticks, and 0 until the router has connected.
	awaited    bool  // counted in n.awaited
	awaitUntil int64 // with a link, it also bounds the time for the claims; see expectsOutcomes
	keepUntil  int64
}

// A fencedLink is a link that its successor can end.
type fencedLink interface{ fence(*core) }

// A linkEnd says why a link has ended.
type linkEnd uint8

const (
	endedHere     linkEnd = iota // by the broker, or not yet
	endedByRouter                // by its peer, on behalf of the client
	pathLost                     // a successor may follow at any moment
	clientLost                   // a router has waited for a successor in vain
)

// endOf returns the meaning of a peer's detach.
func (c *conn) endOf(err *amqp.Error) linkEnd {
	switch {
	case !c.uplink || !queuelink.IsLoss(err):
		return endedByRouter
	case err.Condition == queuelink.PathLost:
		return pathLost
	}
	return clientLost
}

func (e linkEnd) isLoss() bool { return e == pathLost || e == clientLost }

// resumption is the part of core that lets routers resume their links.
type resumption struct {
	bindings     map[string]*binding
	waiting      map[*binding]struct{} // absent, or awaited
	byRouter     map[routerAtNode]*routerConsumers
	bursts       map[routerProcess]returnBurst
	fences       map[string]attachFence // by router
	senders      map[queuelink.LinkID]*senderRecord
	lostSenders  senderList
	endedSenders senderList         // see maxEndedSenders
	parkedLosses map[*node]struct{} // queues that may have parked messages of lost links
	reaches      map[*node]*reach
	promoted     map[*node]*binding // the queues in awaitClaims, and what stands for their consumers
}

func (r *resumption) init() {
	r.promoted = map[*node]*binding{}
	r.bursts, r.fences = map[routerProcess]returnBurst{}, map[string]attachFence{}
	r.bindings, r.waiting, r.byRouter = map[string]*binding{}, map[*binding]struct{}{}, map[routerAtNode]*routerConsumers{}
	r.senders, r.parkedLosses, r.reaches = map[queuelink.LinkID]*senderRecord{}, map[*node]struct{}{}, map[*node]*reach{}
}

// claimPatience is how long a queue waits for the claims of a consumer that has returned.
const claimPatience = 10 * time.Second

func ticksIn(d time.Duration) int64 { return int64(d / tickInterval) }

var errReplaced = &amqp.Error{Condition: amqp.ErrCondStolen, Description: "a later link of the same client has replaced this one"}

func (l *inLink) fence(k *core) {
	l.end = pathLost
	l.detachWithError(k, errReplaced)
}

func (l *outLink) fence(k *core) {
	l.end = pathLost
	l.detachWithError(k, errReplaced)
}

// A bindingRequest is what the attach of a broker link says about its binding. The zero value is for any other link.
type bindingRequest struct {
	queuelink.Binding
	resumes bool     // the whole path can resume the link
	absent  *binding // the binding whose earlier link has ended, or nil
}

// requestedBinding reads the binding of a broker link, and ends the link that this one replaces.
func (c *conn) requestedBinding(k *core, a *amqp.Attach) (r bindingRequest, refusal *amqp.Error) {
	var ok bool
	if _, forClient := c.brokerAddress(k, a); forClient {
		r.Binding, ok = queuelink.ParseBinding(a.Properties)
	}
	if !ok {
		return r, nil
	}
	r.resumes = a.DesiredCapabilities.HasSymbol(queuelink.Resume) && k.nodes[ledgerName] == nil
	switch b := k.resume.bindings[r.LinkID.Binding]; {
	case b == nil:
	case b.generation > r.Generation, b.leaving && !r.Leaving,
		b.consumes != (a.Role == amqp.RoleReceiver), b.creates && c.topicClient(k, a).Action != queuelink.Create:
		return r, errReplaced
	case b.link == nil:
		r.absent = b
	case b.generation < r.Generation:
		b.link.fence(k)
		r.absent = k.resume.bindings[b.id]
	}
	return r, nil
}

// keptNode returns the node that the binding has kept alive, or nil.
func (r *bindingRequest) keptNode() *node {
	if b := r.absent; b != nil && !b.n.q.Gone() {
		return b.n
	}
	return nil
}

// bind makes a link that has attached to n that of its binding, and returns the binding. The result is nil if the link has none.
func (r *bindingRequest) bind(k *core, l fencedLink, n *node, creates bool) *binding {
	if r.LinkID.Binding == "" || n == nil {
		return nil
	}
	b := r.absent
	if b != nil && b.n == n {
		b.setAbsent(k, false)
		b.checkHandover(k, r.Lapsed)
	} else {
		if b != nil {
			b.end(k)
		}
		b = k.resume.newBinding(r.LinkID.Binding, routerProcess{r.Router, r.Process}, n)
		_, b.consumes = l.(*outLink)
		b.joinRouter(k)
	}
	b.link, b.generation, b.creates, b.leaving, b.recovered = l, r.Generation, creates, r.Leaving, false
	if r.Generation > 0 {
		k.resume.noteReturn(k, b.router)
	}
	b.awaitUntil = k.ticks + ticksIn(claimPatience)
	if !b.awaited || !r.Claims {
		b.stopAwaiting(k)
	}
	if r.resumes && k.hasLedger() && (b.keepsNode() || (b.consumes && n.outlastsLeader())) {
		k.ledger.put(&b.entry)
	}
	return b
}

func (x *resumption) newBinding(id string, router routerProcess, n *node) *binding {
	b := &binding{id: id, router: router, n: n}
	b.entry = ledgerEntry{kind: entryBinding, value: b}
	x.bindings[id] = b
	return b
}

// keepsNode reports whether the node may end with the binding's link.
func (b *binding) keepsNode() bool {
	lifetime := b.n.q.Definition.Lifetime
	return b.creates || (lifetime != queue.Manual && lifetime != queue.WithLink)
}

// linkEnded handles the end of the binding's link. After a loss the binding stays, and the result is true. hasMessages says that the
// consumer may claim some.
func (b *binding) linkEnded(k *core, why linkEnd, user string, hasMessages bool) (stays bool) {
	b.link = nil
	stays = k.resume.bindings[b.id] == b && (why == pathLost || (why == clientLost && b.keepsNode()))
	b.account = quota.NewAccount(user)
	b.setAbsent(k, true)
	switch {
	case !stays:
		b.creates = false // the link deletes the node
		b.end(k)
	case why == clientLost:
		b.giveUpWaiting(k)
	case b.isWorthAwaiting(hasMessages):
		b.await()
	}
	return stays
}

// isWorthAwaiting reports whether the node must wait for a consumer whose link is lost. A non-durable subscription would otherwise no longer
// stop its publishers; see isAbandoned.
func (b *binding) isWorthAwaiting(hasMessages bool) bool {
	return b.consumes && (hasMessages || b.exclusive || (b.n.subscription != nil && b.n.isVolatile()))
}

// setAbsent counts the binding as absent from its node, or undoes that.
func (b *binding) setAbsent(k *core, absent bool) {
	b.n.schedule(k)
	if !absent {
		b.n.absent--
		k.quotas.Close(&b.account)
		return
	}
	b.n.absent++
	k.quotas.Charge(&b.account, linkOverhead)
	k.resume.waiting[b] = struct{}{}
	b.awaitUntil, b.keepUntil = 0, 0
	if k.uplink != nil && !k.uplink.ended && !k.uplink.e.CloseSent() {
		b.startTimers(k)
	}
}

func (b *binding) startTimers(k *core) {
	b.awaitUntil, b.keepUntil = k.ticks+ticksIn(timing.ConsumerGrace), k.ticks+ticksIn(timing.NodeGrace)
}

func (n *node) countAwaited(change int32) {
	if n.awaited += change; n.subscription != nil {
		n.subscription.audience.countAwaited(change)
	}
}

// await holds back the deliveries of the binding's queue until stopAwaiting.
func (b *binding) await() {
	if !b.awaited {
		b.awaited = true
		b.n.countAwaited(1)
	}
}

func (b *binding) stopAwaiting(k *core) {
	if b.awaited {
		b.awaited = false
		b.n.countAwaited(-1)
		b.n.schedule(k)
	}
	if b.link != nil {
		delete(k.resume.waiting, b)
	}
}

// giveUpWaiting lets other consumers have the messages, groups and role of the binding. It ends an absent one that keeps no node.
func (b *binding) giveUpWaiting(k *core) {
	b.stopAwaiting(k)
	switch {
	case b.link != nil:
	case !b.keepsNode():
		b.end(k)
	case b.exclusive:
		b.setExclusive(k, false)
	}
}

func (b *binding) setExclusive(k *core, exclusive bool) {
	b.exclusive = exclusive
	if b.entry.page != nil {
		k.ledger.put(&b.entry)
	}
}

// end forgets an absent binding, and deletes a node that it has created.
func (b *binding) end(k *core) {
	b.stopAwaiting(k)
	b.setAbsent(k, false)
	delete(k.resume.waiting, b)
	if k.resume.bindings[b.id] == b {
		delete(k.resume.bindings, b.id)
	}
	if k.resume.promoted[b.n] == b {
		delete(k.resume.promoted, b.n)
	}
	b.leaveRouter(k)
	k.ledger.remove(&b.entry)
	b.n.deleteWithCreator(k, b.creates)
}

// awaitClaims holds back the deliveries of a queue that was promoted, whose consumers at the former site it does not know.
func (n *node) awaitClaims(k *core) {
	if k.uplink != nil && n.q.Stats().Count > 0 && k.resume.promoted[n] == nil {
		b := &binding{n: n}
		k.resume.promoted[n] = b
		b.setAbsent(k, true)
		b.await()
	}
}

// isAbandoned reports whether s is a non-durable subscription that only waits for a lost link. It does not stop publishers. s may be nil.
func (s *subscription) isAbandoned() bool {
	if s == nil {
		return false
	}
	n := s.n
	return n.absent > 0 && n.awaited == 0 && len(n.receivers) == 0 && !n.q.Definition.Subscription.Durable
}

// audienceAwaitingSubscriber returns an audience of the topic n with a non-durable subscription that is too full for m and waits for its
// consumer, or nil. That consumer may never return, so the message must not be refused yet. t may be nil.
func (t *topic) audienceAwaitingSubscriber(k *core, n *node, m *queue.Message) *audience {
	if t == nil {
		return nil
	}
	for _, a := range t.audiencesToCheck(k, n) {
		if a.awaited > 0 && !a.drops() && slices.ContainsFunc(a.subscriptions, func(s *node) bool {
			return s.awaited > 0 && s.isVolatile() && int64(m.Size) <= s.q.Definition.MaxSize && s.q.Fits(1, int64(m.Size), m.Size) != queue.OK
		}) {
			return a
		}
	}
	return nil
}

// mayMiss reports whether the full subscription misses a message instead of refusing it. An abandoned one warns once for each absence.
func (s *subscription) mayMiss(k *core) bool {
	if s.audience.drops() {
		return true
	}
	if s.isAbandoned() && !s.hasMissed {
		s.hasMissed = true
		k.opts.Logf("a non-durable subscription to %q is full and misses messages while its client's router is away", s.topic.name)
	}
	return s.isAbandoned()
}

// offerResumption adds to the answer to a link that it can be resumed, and reports whether that fits. n is a consumer's queue, or nil.
func offerResumption(k *core, el *amqp.Link, reply *amqp.Attach, n *node) bool {
	store, plain := queuelink.Store{ID: k.storeID()}, reply.Properties
	if n != nil {
		store.Lineages = n.lineageNames(k)
	}
	if reply.Properties = store.AddTo(plain); !el.TakesAnswer(reply) {
		reply.Properties = plain
		return false
	}
	return true
}
