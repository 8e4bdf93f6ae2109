package router

import (
	"slices"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A shard with a hard limit may refuse an anonymous sender's message only if no other shard has space (QUEUE 3.5). A lack of credit
// does not show that, so each broker reports when it is full, and the client's router tells each broker when all the others are.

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
		if !l.direct.relay && !x.hasSiblings.Load() { // after the store: see passFull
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
		x.hasSiblings.Store(len(b.links) > 1)
	}
	for _, x := range b.links {
		switch {
		case !x.up || !b.isSender():
		case b.relay != "":
			b.r.setFull(b.client, x.full.Load())
			b.r.setFull(&x.out.link, x.othersFull.Load())
		case b.anonymous != nil:
			b.r.setFull(&x.out.link, !b.hasSpaceBesides(x.host))
		}
	}
}

// hasSpaceBesides reports whether another host may have space. A host without a broker link counts as having space, even in an outage:
// its restart must not cause the refusal of messages that already wait, which would drop the presettled ones.
func (b *queueBinding) hasSpaceBesides(host queuelink.Host) bool {
	q := b.r.queues.lookup(b.name)
	if q == nil || q.shared() { // the binding is about to close
		return true
	}
	return slices.ContainsFunc(q.records, func(other queuelink.Record) bool {
		takesSenders := other.Kind == queuelink.Live || other.Kind == queuelink.Template
		return takesSenders && other.Host != host &&
			!slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.host == other.Host && x.full.Load() })
	})
}

func (r *core) setFull(l *link, full bool) {
	r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
		if !s.dead && !l.closed {
			queuelink.SetFull(l.l, full)
		}
	})
}
