package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// A shard with a hard limit may refuse an anonymous sender's message only if no other shard has
// space (QUEUE 3.5). A lack of credit does not prove that a shard is full. So each broker reports
// when it is full, and the client's router tells each broker when all the others are.
//
// The router sends this notice only on a link on which it has received a report, which proves that
// every router on the path knows the property. A 1.19 router aborts when the sender on a routed
// link sends it a flow (IR 9.10).

// passFull updates the property qd.full, which reports a queue shard at its size limit, on the
// links of an anonymous sender's binding. A relay passes it on in both directions.
func (qb *queueBinding) passFull() {
	links := qb.links
	for _, bl := range links { // before full is read, so that either this call or noteFull passes on a concurrent change
		bl.hasSiblings.Store(len(links) > 1 || bl.spaceAt != "")
	}
	for _, bl := range links {
		switch {
		case !bl.up || !qb.isSender() || bl.private:
		case qb.Kind == bindstate.Relay:
			qb.core.setFull(qb.client, bl.full.Load())
			qb.core.setFull(&bl.out.link, bl.othersFull.Load())
		case qb.Kind == bindstate.Anonymous:
			bl.passOthersFull(links)
		}
	}
}

// passOthersFull tells the shard of an anonymous sender's broker link whether it may refuse
// messages, because no other online shard has space. links are those of the binding.
func (bl *brokerLink) passOthersFull(links []*brokerLink) {
	qb := bl.binding
	q := qb.core.catalog.Lookup(qb.name)
	if q == nil || qb.core.catalog.IsShared(q) { // the binding is about to close
		return
	}
	hosts := qb.core.catalog.OnlineHosts(q, qb.name, true)
	i := slices.IndexFunc(hosts, func(host queuelink.Host) bool {
		return host != bl.queueHost && !slices.ContainsFunc(links, func(y *brokerLink) bool { return y.queueHost == host && y.full.Load() })
	})
	switch {
	case i >= 0:
		bl.setSpaceAt(hosts[i])
	case bl.spaceAt == "" || slices.Contains(hosts, bl.spaceAt) || !qb.ownsMessages():
		bl.setSpaceAt("")
	case bl.grace == nil:
		bl.grace = qb.core.after(shardGrace, func() {
			if !qb.isClosed() { // otherwise the messages block no sender
				bl.setSpaceAt("")
				qb.passFull()
			}
		})
	}
	qb.core.setFull(&bl.out.link, bl.spaceAt == "" && bl.hasReported.Load())
}

// shardGrace is how long a queue's full shards must still not refuse an anonymous sender's messages
// after the last shard with space has gone offline. It applies if presettled messages wait, which a
// refusal would drop. It is bounded because the offline shard may never return: it may be the
// former leader of a cluster.
const shardGrace = 30 * time.Second

func (bl *brokerLink) setSpaceAt(host queuelink.Host) {
	bl.spaceAt = host
	if bl.grace != nil {
		bl.grace.Stop()
		bl.grace = nil
	}
}

// askToOverfill asks the brokers to accept a sender's remaining messages even if their queue is
// full, because the sender's router is stopping (CFG A28c).
func (qb *queueBinding) askToOverfill() { qb.setOnFlows(queuelink.SetStopping) }

// passLeaving notifies the routers on the path to the broker if the client's sender has closed, so
// that the client's later messages do not overtake this sender's remaining messages.
func (qb *queueBinding) passLeaving() {
	if qb.flushing || (qb.Kind == bindstate.Relay && qb.isSender() && qb.client.in.senderLeft.Load()) {
		qb.setOnFlows(queuelink.SetLeft)
	}
}

// setOnFlows calls set, which adds a flow property, on each of a sender's broker links that can be
// resumed. Only these links are known to cross no 1.19 router.
func (qb *queueBinding) setOnFlows(set func(*amqp.Link)) {
	for _, bl := range qb.links {
		if !bl.up || !bl.canResume.Load() {
			continue
		}
		qb.core.withConnLocked(bl.out.conn, func(lc *lockedConn, _ *batch) {
			if !lc.dead && !bl.out.closed {
				set(bl.out.amqp)
			}
		})
	}
}

// relayProperties passes the properties of a sender's flow through a relay, except qd.stopping from
// a restricted peer. in.queueEnd must not be nil.
func (in *inLink) relayProperties(f *amqp.Flow, b *batch) {
	if !in.queueEnd.relay || in.leadsToBroker() || in.closed {
		return
	}
	in.window.size.Store(queuelink.WindowOf(f) / brokerRenewal)
	if queuelink.HasLeft(f) && !in.senderLeft.Load() {
		in.senderLeft.Store(true)
		in.sess.noteSenderLeft(b.now)
		b.post(event{kind: eventCall, call: func(*core) {
			if in.hasBinding() {
				in.binding.passLeaving()
			}
		}})
	}
	if !queuelink.IsStopping(f) {
		return
	}
	b.post(event{kind: eventCall, call: func(*core) {
		peer := in.conn.remote.Load()
		if in.hasBinding() && in.conn.opts.Role.OfRouters() && !peer.trust.IsConfined() && peer.tenant == "" {
			in.binding.askToOverfill()
		}
	}})
}
