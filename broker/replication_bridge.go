package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/internal/queuelink"
)

// A bridge consumes the events of a replication log at another site and applies them to the local
// replicas. It attaches its own links through the hosting router. Its position in the log is the
// sequence number of its own (empty) queue. That number is stored in the same batch as the effects
// of each event, so a redelivered event is recognized as a duplicate.
type bridge struct {
	n        *node
	follower replica.Follower

	s       *session   // the session of the bridge's links; nil while the bridge has no links
	in      *amqp.Link // receives events
	out     *amqp.Link // sends requests
	retryAt int64      // core.elapsed of the next attempt to attach

	// Events that have arrived and are not settled yet.
	buffered        map[queue.Seq]receivedEvent // events that cannot be applied yet, by local sequence number
	expected        queue.Seq                   // local sequence number of the next event to apply
	batch           replica.Batch               // the events so far of a source batch that spans several
	batchDeliveries []amqp.Serial               // the delivery ids of the events in batch
	frames          []byte                      // the frames so far of a multi-frame event
	lastProgress    int64                       // core.elapsed when an event was last applied, or the links were attached
	gapRetries      int                         // how often the buffered events were released since an event was last applied
	unsettled       int
	recentSize      int           // a decaying maximum of the sizes of recent events, in bytes
	applying        int           // deliveries whose effects the store has not committed yet
	applied         []amqp.Serial // deliveries that are ready to be settled

	nextRequest     bridgeRequest // operations still to be requested
	sentRequest     bridgeRequest // the request in flight
	awaitingOutcome bool          // sentRequest has no outcome yet
	onAccepted      func(*core)   // called when the source accepts sentRequest
	resumeRequested bool          // an operator has asked to continue after a gap

	resyncing  bool // the bridge was resumed or has asked for a resync, and the source has not started to answer
	unreadable bool // the link has delivered an event that this release cannot read

	stats BridgeStats
}

// Timeouts of bridges, in milliseconds.
const (
	bridgeRetryDelay     = 1000 // between two attempts to attach
	gapTimeout           = 1000 // for a missing event; the buffered events are then released, so that all are redelivered in order
	maxGapRetries        = 3    // number of such redeliveries before a gap is declared
	unreadableRetryDelay = 2000 // until an unreadable event is fetched again
)

func newBridge(k *core, n *node) *bridge {
	b := &bridge{n: n, buffered: map[queue.Seq]receivedEvent{}}
	b.stats.State = BridgeConnecting
	b.follower = replica.Follower{State: &k.state, Bridge: n.q, Families: families{k, n.q.Definition.Name},
		IsExpiry: func(m *queue.Message, from, to *queue.Definition) bool {
			return sameAddress(from.ExpiryAddress, to.Name) && payload.JustExpiredFrom(m) == from.Name
		},
		Touch: func(q *queue.Queue) { k.joinReplicationBatch(q) },
		Ours: func(origin string) bool {
			return slices.ContainsFunc(k.replication.logs, func(l *node) bool { return l.q.Definition.Feed.Origin == origin })
		},
		Told: func() bool {
			return !slices.ContainsFunc(k.replication.logs, func(l *node) bool {
				return l.log.hasScans() || (l.q.Stats().Count > 0 && (l.q.Definition.Ring || !b.hasForcedPromotion(k)))
			})
		}}
	return b
}

// hasForcedPromotion reports whether one of the bridge's replicas was promoted without a handover.
// The other site's bridge may then be waiting for b, so b must not wait for that bridge. The events
// that the other site lacks are safe as long as the log is not a ring queue.
func (b *bridge) hasForcedPromotion(k *core) bool {
	return slices.ContainsFunc(k.state.All(), func(q *queue.Queue) bool {
		d := q.Definition
		return d.Role == queue.Live && !d.Claims && d.Feed.Bridge == b.n.q.Definition.Name
	})
}

func (b *bridge) settings() *queue.Bridge { return &b.n.q.Definition.Bridge }

// With the default Ack setting, a bridge's window is bounded in bytes, so that small events can use
// the bandwidth of a network link with high latency.
const (
	defaultAck        = 50
	maxEventsInFlight = 4096
	eventWindowBytes  = 16 << 20
)

// window returns how many replication events the bridge lets the other site send before it has
// settled them.
func (b *bridge) window() int {
	batches := 4 * max(1, b.settings().Ack)
	if b.settings().Ack != defaultAck || b.recentSize == 0 {
		return batches
	}
	return min(max(batches, eventWindowBytes/b.recentSize), maxEventsInFlight)
}

// noteEventSize records the size of an event, and revokes credit that was given for much shorter
// ones.
func (b *bridge) noteEventSize(k *core, size int) {
	b.recentSize = max(size, b.recentSize-b.recentSize/16)
	if int(b.in.CreditOut()) > 2*b.window() {
		b.s.c.markDirty(k)
		b.in.Allow(uint32(b.window()), false)
	}
}

// An eventLink owns the link on which a bridge receives another site's replication events, and a
// requestLink the link on which it sends requests to that site.
type (
	eventLink   struct{ *bridge }
	requestLink struct{ *bridge }
)

// A brokerInitiatedLink is the owner of a link that the broker attaches itself.
type brokerInitiatedLink interface {
	remoteAttached(*core, *amqp.Attach)
	remoteDetached(*core, *amqp.Error)
}

func (*bridge) remoteAttached(*core, *amqp.Attach) {}

// poll does the bridge's periodic work: it attaches the links, retries events that had to wait, and
// checks for gaps and unanswered requests. After an unreadable event it detaches the links, so that
// the event is fetched again.
func (b *bridge) poll(k *core) {
	if b.s == nil {
		if k.uplink != nil && k.elapsed >= b.retryAt && (b.stats.State != BridgeGap || len(b.nextRequest.Take) > 0) {
			b.attach(k)
		}
		return
	}
	b.s.c.markDirty(k)
	b.applyBuffered(k)
	if b.s == nil {
		return
	}
	b.advanceScans(k)
	if idle := k.elapsed-b.lastProgress > unreadableRetryDelay; b.unreadable {
		if idle {
			b.detach(k) // this releases the event
		}
		return
	} else if idle && b.stats.State == BridgeWaiting && len(b.buffered) == 0 && !b.awaitingOutcome && !b.hasRequest() {
		b.setState(k, BridgeRunning, "") // the unreadable event was removed at the source
	}
	if b.hasRequest() && !b.awaitingOutcome && k.elapsed-b.lastProgress > gapTimeout {
		b.setState(k, BridgeConnecting, "no response from "+b.settings().Source)
	}
	if len(b.buffered) > 0 && b.stats.State == BridgeRunning && !b.awaitingOutcome && k.elapsed-b.lastProgress > gapTimeout {
		b.handleMissingEvent(k)
	}
}

// attach begins a session on the router's connection, with one link for the other site's
// replication events and one for requests. It grants credit and prepares the first request. If the
// session cannot begin, it schedules a retry.
func (b *bridge) attach(k *core) {
	c := k.uplink
	c.markDirty(k)
	es, err := c.e.Begin()
	if err != nil {
		b.retryLater(k, err.Error())
		return
	}
	b.s = &session{c: c, e: es, unboundLinks: map[*queue.Sender]*inLink{}, bridge: b}
	es.Owner = b.s
	b.expected, b.lastProgress, b.gapRetries = b.n.q.Next(), k.elapsed, 0
	k.nameCounter++
	name, source := queuelink.BridgeLinkName(b.n.q.Definition.Name, k.startMillis, k.nameCounter), b.settings().Source
	b.in, b.out = es.NewLink(name, amqp.RoleReceiver), es.NewLink(name, amqp.RoleSender)
	b.in.Owner, b.out.Owner = eventLink{b}, requestLink{b}
	b.in.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some(source), DefaultOutcome: amqp.StateReleased}, Target: &amqp.Target{}})
	b.out.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(source)}})
	b.in.Grant(uint32(b.window()))
	b.nextRequest.Hello = true // if the address is not a replicationSource, this request comes back on the event link
	for _, q := range k.state.All() {
		if d := q.Definition; (d.Role == queue.Live || (d.Role == queue.Copy && d.Claims)) && d.Feed.Bridge == b.n.q.Definition.Name {
			b.nextRequest.addHandover(d.Name, q.Next()) // the source may not know of the promotion yet
		}
		if d := q.Definition; d.Until != 0 && d.Feed.Bridge == b.n.q.Definition.Name {
			b.nextRequest.Sync = true // the source may have lost the earlier request, or never received it
		}
	}
	if b.n.q.Definition.Feed.Origin == "" {
		b.nextRequest.merge(&bridgeRequest{Define: true, Sync: b.settings().Sync})
	}
}

// detach ends the bridge's session, if it has one, and drops the buffered events, which the source
// will redeliver. A request in flight becomes pending again. poll may attach again after
// bridgeRetryDelay.
func (b *bridge) detach(k *core) {
	if b.s == nil {
		return
	}
	s := b.s
	b.s = nil
	b.in = nil
	b.out = nil
	b.awaitingOutcome = false
	b.unreadable = false
	b.nextRequest.merge(&b.sentRequest)
	b.sentRequest = bridgeRequest{}
	clear(b.buffered)
	b.batch, b.batchDeliveries, b.frames, b.applied, b.unsettled, b.applying = replica.Batch{}, nil, nil, nil, 0, 0
	if b.onAccepted != nil { // the request that recovers from a gap was not answered, so repeat it
		b.onAccepted = nil
		b.resumeRequested = true
	}
	b.retryAt = k.elapsed + bridgeRetryDelay
	if !s.c.ended {
		s.c.markDirty(k)
		s.e.End(nil)
	}
}

// retryLater detaches the links until bridgeRetryDelay has passed. Unless the bridge is stopped at
// a gap, its state becomes BridgeConnecting with the reason why.
func (b *bridge) retryLater(k *core, why string) {
	b.detach(k)
	b.retryAt = k.elapsed + bridgeRetryDelay
	if b.stats.State != BridgeGap {
		b.setState(k, BridgeConnecting, why)
	}
}

// setState sets the bridge's state, and logs the reason if it is a new one.
func (b *bridge) setState(k *core, s BridgeState, why string) {
	if why != "" && why != b.stats.Why {
		k.opts.Logf("bridge %s: %s: %s", b.n.q.Definition.Name, s, why)
	}
	b.stats.State = s
	b.stats.Why = why
}

// remoteDetached ends the session and schedules a retry, because the peer has refused or detached a
// link. e may be nil.
func (b *bridge) remoteDetached(k *core, e *amqp.Error) {
	why := "the link to " + b.settings().Source + " was detached"
	if e != nil {
		why += fmt.Sprintf(": %s: %s", e.Condition, e.Description)
	}
	b.retryLater(k, why)
}

// cleanUp resets the bridge when a link has ended with its session or connection. The next poll may
// attach again without a delay.
func (b *bridge) cleanUp(k *core, _ yielder) {
	if b.s != nil {
		b.retryLater(k, "the connection to the router was lost")
		b.retryAt = 0
	}
}

func (b *bridge) hasRequest() bool { return b.nextRequest.hasOperation() }

// sendRequest sends the pending request, if the link has credit and no request is in flight.
func (b *bridge) sendRequest(k *core) {
	if b.s == nil || b.awaitingOutcome || b.out.Credit() == 0 {
		return
	}
	b.nextRequest.dropHandovers(func(name string) bool { // this site has lost the queue again since the handover was requested
		n := k.nodes[name]
		return n != nil && (n.q.Definition.Role == queue.Former || n.handoverDeadline != 0)
	})
	if !b.hasRequest() {
		return
	}
	b.sentRequest, b.nextRequest = b.nextRequest, bridgeRequest{}
	b.sentRequest.Origin, b.sentRequest.Had = b.n.q.Definition.Feed.Origin, b.n.q.Last()-b.settings().Behind
	if b.sentRequest.Hello && b.stats.State == BridgeConnecting {
		for _, q := range b.fedQueues(k) {
			if d := q.Definition; d.Role == queue.Copy && d.Feed.Queue != 0 {
				b.sentRequest.Replicas = append(b.sentRequest.Replicas, d.Name)
			}
		}
	}
	b.s.c.markDirty(k)
	k.lastTag++
	b.awaitingOutcome = true
	b.out.Send(&amqp.OutDelivery{Tag: k.lastTag}, b.sentRequest.encode(), nil, nil)
}

// handleRequestOutcome handles the source's outcome for the request in flight, and ignores a
// non-terminal state. After accepted, the bridge calls onAccepted, applies the buffered events and
// sends the next request; if it is stopped at a gap, it detaches instead. Any other outcome
// detaches it for a retry.
func (b *bridge) handleRequestOutcome(k *core, state amqp.Raw) {
	code, _ := amqp.StateCode(state)
	if !b.awaitingOutcome || code < amqp.CodeAccepted || code > amqp.CodeModified {
		return
	}
	b.awaitingOutcome = false
	if code != amqp.CodeAccepted {
		why := "the other site has refused a request: check that " + b.settings().Source + " is a replicationSource"
		if e, _ := amqp.DecodeRejected(state); e != nil {
			why = "the other site has refused a request: " + e.Description
		}
		b.retryLater(k, why)
		return
	}
	b.sentRequest = bridgeRequest{}
	if b.stats.State == BridgeGap { // the bridge attached only to report promoted queues
		b.detach(k)
		return
	}
	if b.stats.State == BridgeConnecting {
		b.setState(k, BridgeRunning, "")
	}
	if heard := b.onAccepted; heard != nil {
		b.onAccepted = nil
		heard(k)
	}
	b.applyBuffered(k)
	b.sendRequest(k)
}

// syncRequested reports whether a request for the queues' contents is pending or in flight.
func (b *bridge) syncRequested() bool { return b.nextRequest.Sync || b.sentRequest.Sync }
