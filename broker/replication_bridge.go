package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/internal/queuelink"
)

// A bridge consumes the events of a replication log at another site and applies them to the local replicas. It attaches its own
// links through the hosting router. Its position in the log is the sequence number of its own (empty) queue. That number is stored
// in the same batch as the effects of each event, so a redelivered event is recognized as a duplicate.
type bridge struct {
	n        *node
	follower replica.Follower

	s    *session   // nil while the bridge has no links
	in   *amqp.Link // receives events
	out  *amqp.Link // sends requests
	next int64      // core.elapsed of the next attempt to attach

	// Events that have arrived and are not settled yet.
	ahead     map[queue.Seq]arrival // events that cannot be applied yet, by local sequence number
	expected  queue.Seq             // local sequence number of the next event to apply
	batch     replica.Batch         // the events so far of a source batch that spans several
	partial   []amqp.Serial         // the delivery ids of the events in batch
	parts     []byte                // the frames so far of a multi-frame event
	moved     int64                 // core.elapsed when an event was last applied, or the links were attached
	missed    int                   // how often the buffered events were released since an event was last applied
	unsettled int
	applying  int           // deliveries whose effects the store has not committed yet
	done      []amqp.Serial // deliveries that are ready to be settled

	want   request     // operations still to be requested
	sent   request     // the request in flight
	asked  bool        // sentRequest has no outcome yet
	heard  func(*core) // called when the source accepts that request
	resume bool        // an operator has asked to continue after a gap

	resyncing  bool // the bridge was resumed or has asked for a resync, and the source has not started to answer
	unreadable bool // the link has delivered an event that this release cannot read

	stats BridgeStats
}

// Timeouts of bridges, in milliseconds.
const (
	bridgeRetry        = 1000 // between two attempts to attach
	gapPatience        = 1000 // for a missing event; the buffered events are then released, so that all are redelivered in order
	gapTries           = 3    // number of such redeliveries before a gap is declared
	unreadablePatience = 2000 // until an unreadable event is fetched again
)

func newBridge(k *core, n *node) *bridge {
	b := &bridge{n: n, ahead: map[queue.Seq]arrival{}}
	b.stats.State = BridgeConnecting
	b.follower = replica.Follower{State: &k.state, Bridge: n.q, Touch: func(q *queue.Queue) { k.follows(q) },
		Ours: func(origin string) bool {
			return slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Definition.Feed.Origin == origin })
		},
		Told: func() bool {
			return !slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Stats().Count > 0 && (l.q.Definition.Ring || !b.forced(k)) })
		}}
	return b
}

// hasForcedPromotion reports whether one of the bridge's replicas was promoted without a handover. The other site's bridge may then
// be waiting for this one, so this one must not wait for it. The events that it lacks are safe in a log that drops nothing.
func (b *bridge) forced(k *core) bool {
	return slices.ContainsFunc(k.state.All(), func(q *queue.Queue) bool {
		d := q.Definition
		return d.Role == queue.Live && !d.Claims && d.Feed.Bridge == b.n.q.Definition.Name
	})
}

func (b *bridge) settings() *queue.Bridge { return &b.n.q.Definition.Bridge }

// window is the maximum number of unsettled events.
func (b *bridge) window() int { return 4 * max(1, b.settings().Ack) }

// An eventLink owns a bridge's receiving link, and a requestLink its sending link.
type (
	feed   struct{ *bridge }
	asking struct{ *bridge }
)

// A brokerInitiatedLink is the owner of a link that the broker attaches itself.
type ownLink interface {
	refused(*core, *amqp.Error)
}

// poll does the bridge's periodic work: it attaches the links, retries events that had to wait, and checks for gaps.
func (b *bridge) tend(k *core) {
	if b.s == nil {
		if k.uplink != nil && k.elapsed >= b.next && (b.stats.State != BridgeGap || len(b.want.Take) > 0) {
			b.attach(k)
		}
		return
	}
	b.s.c.touch(k)
	b.advance(k)
	if b.s == nil {
		return
	}
	if idle := k.elapsed-b.moved > unreadablePatience; b.unreadable {
		if idle {
			b.detach(k) // this releases the event
		}
		return
	} else if idle && b.stats.State == BridgeWaiting && len(b.ahead) == 0 && !b.asked && !b.wants() {
		b.report(k, BridgeRunning, "") // the unreadable event was removed at the source
	}
	if b.wants() && !b.asked && k.elapsed-b.moved > gapPatience {
		b.report(k, BridgeConnecting, "no response from "+b.settings().Source)
	}
	if len(b.ahead) > 0 && b.stats.State == BridgeRunning && !b.asked && k.elapsed-b.moved > gapPatience {
		b.missing(k)
	}
}

// attach begins a session with the bridge's two links, and prepares the first request.
func (b *bridge) attach(k *core) {
	c := k.uplink
	c.touch(k)
	es, err := c.e.Begin()
	if err != nil {
		b.retry(k, err.Error())
		return
	}
	b.s = &session{c: c, e: es, free: map[*queue.Sender]*inLink{}, bridge: b}
	es.Owner = b.s
	b.expected, b.moved, b.missed = b.n.q.Next(), k.elapsed, 0
	k.names++
	name, source := queuelink.BridgeLinkName(b.n.q.Definition.Name, k.born, k.names), b.settings().Source
	b.in, b.out = es.NewLink(name, amqp.RoleReceiver), es.NewLink(name, amqp.RoleSender)
	b.in.Owner, b.out.Owner = feed{b}, asking{b}
	b.in.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some(source), DefaultOutcome: amqp.StateReleased}, Target: &amqp.Target{}})
	b.out.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(source)}})
	b.in.Grant(uint32(b.window()))
	b.want.Hello = true // if the address is not a replicationSource, this request comes back on the event link
	for _, q := range k.state.All() {
		if d := q.Definition; (d.Role == queue.Live || (d.Role == queue.Copy && d.Claims)) && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.take(d.Name, q.Next()) // the source may not know of the promotion yet
		}
		if d := q.Definition; d.Until != 0 && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.Sync = true // the source may have lost the earlier request, or never received it
		}
	}
	if b.n.q.Definition.Feed.Origin == "" {
		b.want.add(&request{Define: true, Sync: b.settings().Sync})
	}
}

// detach ends the bridge's session. The source will redeliver the unsettled events.
func (b *bridge) detach(k *core) {
	if b.s == nil {
		return
	}
	s := b.s
	b.s, b.in, b.out, b.asked, b.unreadable = nil, nil, nil, false, false
	b.want.add(&b.sent)
	b.sent = request{}
	clear(b.ahead)
	b.batch, b.partial, b.parts, b.done, b.unsettled, b.applying = replica.Batch{}, nil, nil, nil, 0, 0
	if b.heard != nil { // the request that recovers from a gap was not answered, so repeat it
		b.heard, b.resume = nil, true
	}
	b.next = k.elapsed + bridgeRetry
	if !s.c.ended {
		s.c.touch(k)
		s.e.End(nil)
	}
}

// retryLater detaches the links until bridgeRetryDelay has passed.
func (b *bridge) retry(k *core, why string) {
	b.detach(k)
	b.next = k.elapsed + bridgeRetry
	if b.stats.State != BridgeGap {
		b.report(k, BridgeConnecting, why)
	}
}

// setState sets the bridge's state, and logs the reason if it is a new one.
func (b *bridge) report(k *core, s BridgeState, why string) {
	if why != "" && why != b.stats.Why {
		k.opts.Logf("bridge %s: %s: %s", b.n.q.Definition.Name, s, why)
	}
	b.stats.State, b.stats.Why = s, why
}

// remoteDetached handles a link that the peer has refused or detached.
func (b *bridge) refused(k *core, e *amqp.Error) {
	why := "the link to " + b.settings().Source + " was detached"
	if e != nil {
		why += fmt.Sprintf(": %s: %s", e.Condition, e.Description)
	}
	b.retry(k, why)
}

// cleanUp handles a link that has ended with its session or connection.
func (b *bridge) lose(k *core) {
	if b.s != nil {
		b.retry(k, "the connection to the router was lost")
		b.next = 0
	}
}

func (b *bridge) wants() bool { return b.want.hasOperation() }

// sendRequest sends the pending request, if the link has credit and no request is in flight.
func (b *bridge) ask(k *core) {
	if b.s == nil || b.asked || b.out.Credit() == 0 || !b.wants() {
		return
	}
	b.sent, b.want = b.want, request{}
	b.sent.Origin, b.sent.Had = b.n.q.Definition.Feed.Origin, b.n.q.Last()-b.settings().Behind
	if b.sent.Hello && b.stats.State == BridgeConnecting {
		for _, q := range b.fed(k) {
			if d := q.Definition; d.Role == queue.Copy && d.Feed.Queue != 0 {
				b.sent.Replicas = append(b.sent.Replicas, d.Name)
			}
		}
	}
	b.s.c.touch(k)
	k.tags++
	b.asked = true
	b.out.Send(&amqp.OutDelivery{Tag: k.tags}, b.sent.message(), nil, nil)
}

// handleRequestOutcome handles the source's outcome for the request in flight.
func (b *bridge) answered(k *core, state amqp.Raw) {
	code, _ := amqp.StateCode(state)
	if !b.asked || code < amqp.CodeAccepted || code > amqp.CodeModified {
		return
	}
	b.asked = false
	if code != amqp.CodeAccepted {
		why := "the other site has refused a request: check that " + b.settings().Source + " is a replicationSource"
		if e, _ := amqp.DecodeRejected(state); e != nil {
			why = "the other site has refused a request: " + e.Description
		}
		b.retry(k, why)
		return
	}
	b.sent = request{}
	if b.stats.State == BridgeGap { // the bridge attached only to report promoted queues
		b.detach(k)
		return
	}
	if b.stats.State == BridgeConnecting {
		b.report(k, BridgeRunning, "")
	}
	if heard := b.heard; heard != nil {
		b.heard = nil
		heard(k)
	}
	b.advance(k)
	b.ask(k)
}

// syncRequested reports whether a request for the queues' contents is pending or in flight.
func (b *bridge) syncs() bool { return b.want.Sync || b.sent.Sync }
