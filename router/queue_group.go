package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A sender's router keeps each message group of a sharded queue on one shard (QUEUE 3.10). While that shard is full, the group's messages
// wait in its broker link. While it is offline they wait in the sendBuffer, and the messages for other shards pass them. Both kinds count
// against the sender's credit.

// groupRouting is the part of a sendBuffer for a sharded queue.
type groupRouting struct {
	shards    []directory.Shard // nil unless the queue has several
	stalled   []bool            // for each shard: earlier messages of its groups wait or are in doubt, so new ones must wait too
	passed    int               // the messages that wait for a stalled shard
	hasGroups bool              // the sender has sent a message with a group
	hasSplit  bool              // see warnOfSplit
}

// unknownGroup is the group of a message whose properties have not been read.
const unknownGroup = ^uint64(0)

// readGroup returns the hash of a message's group-id, or 0 if it has none. The broker rejects a malformed message.
func readGroup(payload []byte, complete bool) uint64 {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, complete)
	switch {
	case err == amqp.ErrNeedMore:
		return unknownGroup
	case err != nil:
		return 0
	}
	return min(queuelink.HashGroup(s.GroupID(payload)), unknownGroup-1)
}

// useShards tells a sender's buffer the shards of q, which serves its name.
func (b *queueBinding) useShards(q *directory.Name) {
	s := b.kept
	if s == nil {
		return
	}
	shards := b.r.queues.names.Shards(q)
	if slices.Equal(shards, s.shards) { // only the core changes them
		return
	}
	b.client.conn.lock()
	defer b.client.conn.unlock()
	s.shards, s.stalled, s.passed = shards, make([]bool, len(shards)), 0
	if s.first != nil { // resend finds out which shards are stalled
		s.hold()
	}
}

// linkOfGroup returns the one of links that leads to the shard of a group, or nil if the group's messages must wait. A transaction that
// is bound to another shard takes the message there, because it could otherwise never commit. t may be nil.
func (s *sendBuffer) linkOfGroup(links []*brokerLink, group uint64, t *transaction) *brokerLink {
	if group == unknownGroup {
		return nil
	}
	s.hasGroups = true
	i := directory.ShardOf(s.shards, group)
	var own *brokerLink
	for _, x := range links {
		switch {
		case x.host == s.shards[i].Host:
			if !s.stalled[i] {
				own = x
			}
		case t != nil && x.host == t.Broker():
			s.warnOfSplit(x)
			return x
		}
	}
	return own
}

// resendPassed has the messages that wait for their shards looked at again, because a transaction with waiting work has got its broker
// or rolls back.
func (c *lockedConn) resendPassed() {
	for s := range c.sendBuffers {
		if s.passed > 0 {
			s.requestResend()
		}
	}
}

// warnOfSplit reports, once for a sender, that a transaction has taken a message away from its group's shard.
func (s *sendBuffer) warnOfSplit(x *brokerLink) {
	if !s.hasSplit {
		s.hasSplit = true
		s.binding.r.logf("ROUTER_CORE", Warning, "[C%d][L%d] A transaction at %v has sent a message there whose group belongs to another shard of %q, "+
			"so the group may be out of order: use a transaction for each group", s.in.conn.o.ID, s.in.id, x.host, x.queue)
	}
}

// linkFor returns the broker link for a message that has just arrived, or nil if it must wait in the buffer of d.
func (d *directEnd) linkFor(m *message, t *transaction) *brokerLink {
	s := d.kept
	if s == nil {
		return d.chooseLink(t)
	}
	if m.group = unknownGroup; s.shards != nil {
		m.group = readGroup(m.payload, !m.incomplete)
	}
	switch {
	case d.isHolding():
		return nil
	case s.shards != nil && m.group != 0:
		if t != nil && t.Awaits() && s.passed > 0 { // it must not overtake one of its transaction
			return nil
		}
		return s.linkOfGroup(d.links, m.group, t)
	}
	return d.chooseLink(t)
}

// isGrouped reports whether a message has a group, and its queue has shards.
func (k *keptMessage) isGrouped() bool {
	if k.buffer.shards == nil {
		return false
	}
	if k.group == unknownGroup && !k.incomplete && !k.dropped {
		k.group = readGroup(k.whole(), true)
	}
	return k.group != 0 && k.group != unknownGroup
}

// stallShard makes the later messages for the shard of a grouped message wait, until the next resendPass.
func (k *keptMessage) stallShard() {
	s := k.buffer
	s.stalled[directory.ShardOf(s.shards, k.group)] = true
}

// isSharded reports whether d belongs to a client's sender to a queue with several shards.
func (d *directEnd) isSharded() bool { return d.kept != nil && d.kept.shards != nil }

// limitByGroups returns the part of the shards' credit that a sender gets. Its waiting messages have used none of that credit, and would
// otherwise accumulate without a limit. A producer pause at one shard stops a sender with groups, whose next message may need that shard.
func (d *directEnd) limitByGroups(credit uint32) uint32 {
	if !d.isSharded() || !d.kept.hasGroups {
		return credit
	}
	left := int64(credit) - int64(d.kept.passed)
	for _, x := range d.links {
		offer := x.offer.Load()
		if offer&offerDrain != 0 {
			return 0
		}
		left -= int64(max(int32(x.routed-uint32(offer)), 0))
	}
	return uint32(max(left, 0))
}
