package router

import (
	"cmp"
	"slices"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A shard with a hard limit may refuse an anonymous sender's message only if no other shard has space (QUEUE 3.5). A lack of credit
// does not show that, so each broker reports when it is full, and the client's router tells each broker when all the others are.
// It does so only on a link that has brought a report, which shows that every router on the path knows the property. A router of 1.19
// aborts when the sender on a routed link sends it a flow (IR 9.10).

// noteFull records the property qd.full of a flow on a link with a directEnd, and has the core pass on a change if another link needs it.
func (l *link) noteFull(f *amqp.Flow, b *batch) {
	var x *brokerLink
	var flag *atomic.Bool
	switch d := l.direct; {
	case l.out != nil && l.brokerLink != nil:
		x = l.brokerLink
		flag = &x.full
	case l.in != nil && d.relay && len(d.links) > 0:
		x = d.links[0]
		flag = &x.othersFull
	default:
		return
	}
	if full := queuelink.IsFull(f); full != flag.Load() {
		flag.Store(full)
		first := !x.hasReported.Swap(true)
		if !first && !l.direct.relay && !x.hasSiblings.Load() { // after the store: see passFull
			return
		}
		binding := x.binding
		b.post(event{kind: eventCall, call: func(*core) { binding.passFull() }})
	}
}

// passFull updates the property qd.full on the links of an anonymous sender's binding. A relay passes it on in both directions.
func (b *queueBinding) passFull() {
	if b.closed { // its links are retired one by one, which says nothing about the space at their shards
		return
	}
	for _, x := range b.links { // before full is read, so that either this call or noteFull passes on a concurrent change
		x.hasSiblings.Store(len(b.links) > 1 || x.spaceAt != "")
	}
	for _, x := range b.links {
		switch {
		case !x.up || !b.isSender():
		case b.relay != "":
			b.r.setFull(b.client, x.full.Load())
			b.r.setFull(&x.out.link, x.othersFull.Load())
		case b.anonymous != nil:
			b.r.setFull(&x.out.link, b.othersAreFull(x) && x.hasReported.Load())
		}
	}
}

// othersAreFull reports whether the shard of x may refuse messages, because no other online shard has space. The loss of the shard
// that had space takes effect only after the presettled messages that wait on x at that time, which a refusal would drop.
func (b *queueBinding) othersAreFull(x *brokerLink) bool {
	q := b.r.queues.lookup(b.name)
	if q == nil || q.shared() { // the binding is about to close
		return false
	}
	hosts := b.r.queues.onlineHosts(q, true)
	for _, host := range hosts {
		if host != x.host && !slices.ContainsFunc(b.links, func(y *brokerLink) bool { return y.host == host && y.full.Load() }) {
			x.spaceAt, x.backlogEnd = host, 0
			return false
		}
	}
	if x.spaceAt != "" && !slices.Contains(hosts, x.spaceAt) {
		sent, end := x.out.presettledBacklog()
		x.backlogEnd = cmp.Or(x.backlogEnd, end)
		if sent < x.backlogEnd {
			return false
		}
	}
	x.spaceAt = ""
	return true
}

// presettledBacklog returns the number of deliveries that the link has sent, and what that number will be after the last presettled
// one that is queued. end is 0 if there is none.
func (out *outLink) presettledBacklog() (sent, end uint64) {
	s := out.conn.lock()
	defer s.unlock()
	sent = out.counts.Deliveries
	next := sent
	for it := range out.queue.all() {
		next++
		if it.settled {
			end = next
		}
	}
	return sent, end
}

func (r *core) setFull(l *link, full bool) {
	r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
		if !s.dead && !l.closed {
			queuelink.SetFull(l.l, full)
		}
	})
}
