package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// A shard with a hard limit may refuse an anonymous sender's message only if no other shard has space (QUEUE 3.5). A lack of credit
// does not show that, so each broker reports when it is full, and the client's router tells each broker when all the others are.
// It does so only on a link that has brought a report, which shows that every router on the path knows the property. A router of 1.19
// aborts when the sender on a routed link sends it a flow (IR 9.10).

// passFull updates the property qd.full on the links of an anonymous sender's binding. A relay passes it on in both directions.
func (b *queueBinding) passFull() {
	links := b.links
	for _, x := range links { // before full is read, so that either this call or noteFull passes on a concurrent change
		x.hasSiblings.Store(len(links) > 1 || x.spaceAt != "")
	}
	for _, x := range links {
		switch {
		case !x.up || !b.isSender() || x.private:
		case b.Kind == bindstate.Relay:
			b.r.setFull(b.client, x.full.Load())
			b.r.setFull(&x.out.link, x.othersFull.Load())
		case b.Kind == bindstate.Anonymous:
			x.passOthersFull(links)
		}
	}
}

// passOthersFull tells the shard of an anonymous sender's broker link whether it may refuse messages, because no other online shard
// has space. links are those of the binding.
func (x *brokerLink) passOthersFull(links []*brokerLink) {
	b := x.binding
	q := b.r.catalog.Lookup(b.name)
	if q == nil || b.r.catalog.IsShared(q) { // the binding is about to close
		return
	}
	hosts := b.r.catalog.OnlineHosts(q, b.name, true)
	i := slices.IndexFunc(hosts, func(host queuelink.Host) bool {
		return host != x.host && !slices.ContainsFunc(links, func(y *brokerLink) bool { return y.host == host && y.full.Load() })
	})
	switch {
	case i >= 0:
		x.setSpaceAt(hosts[i])
	case x.spaceAt == "" || slices.Contains(hosts, x.spaceAt) || !b.ownsMessages():
		x.setSpaceAt("")
	case x.grace == nil:
		x.grace = b.r.after(shardGrace, func() {
			if !b.isClosed() { // otherwise the messages block no sender
				x.setSpaceAt("")
				b.passFull()
			}
		})
	}
	b.r.setFull(&x.out.link, x.spaceAt == "" && x.hasReported.Load())
}

// shardGrace is how long the shard that had space still counts after it has gone offline, if presettled messages wait that a refusal
// would drop. It is bounded because the shard may never return: it may be the former leader of a cluster.
const shardGrace = 30 * time.Second

func (x *brokerLink) setSpaceAt(host queuelink.Host) {
	x.spaceAt = host
	if x.grace != nil {
		x.grace.Stop()
		x.grace = nil
	}
}

// askToOverfill has the brokers take a sender's remaining messages although their queue is full (CFG A28c).
func (b *queueBinding) askToOverfill() { b.setOnFlows(queuelink.SetStopping) }

// passLeaving tells the routers on the way if the binding's sender has closed, so that they keep its messages ahead of its next ones.
func (b *queueBinding) passLeaving() {
	if b.flushing || (b.Kind == bindstate.Relay && b.isSender() && b.client.in.senderLeft.Load()) {
		b.setOnFlows(queuelink.SetLeft)
	}
}

// setOnFlows gives a flow property to those broker links of a sender that can be resumed, and so cross no router of 1.19.
func (b *queueBinding) setOnFlows(set func(*amqp.Link)) {
	for _, x := range b.links {
		if !x.up || !x.canResume.Load() {
			continue
		}
		b.r.withConnLocked(x.out.conn, func(s *lockedConn, _ *batch) {
			if !s.dead && !x.out.closed {
				set(x.out.l)
			}
		})
	}
}

// relayProperties passes on the properties of a sender's flow, except qd.stopping from a restricted peer. The link has a directEnd.
func (in *inLink) relayProperties(f *amqp.Flow, b *batch) {
	if !in.direct.relay || in.brokerLink != nil || in.closed {
		return
	}
	in.window.size.Store(queuelink.WindowOf(f) / brokerRenewal)
	if queuelink.HasLeft(f) && !in.senderLeft.Load() {
		in.senderLeft.Store(true)
		in.sess.noteSenderLeft(b.now)
		b.post(event{kind: eventCall, call: func(*core) {
			if in.binding != nil {
				in.binding.passLeaving()
			}
		}})
	}
	if !queuelink.IsStopping(f) {
		return
	}
	b.post(event{kind: eventCall, call: func(*core) {
		peer := in.conn.remote.Load()
		if in.binding != nil && in.conn.o.Role.OfRouters() && !peer.trust.IsConfined() && peer.tenant == "" {
			in.binding.askToOverfill()
		}
	}})
}
