package outbox

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// Each message group of a sharded queue stays on one shard (QUEUE 3.10), which rendezvous hashing
// chooses. Reachability and credit differ between routers, so they have no part in that. While the
// shard is full, the group's messages wait in its link. While it is offline they wait in the
// Buffer, and the messages for other shards pass them. Both kinds count against the sender's
// credit.

type groupRouting struct {
	shards   []directory.Shard // the shards over which message groups are spread; nil unless there are several
	stalled  []bool            // for each shard: earlier messages of its groups wait or are in doubt, so new ones must wait too
	passed   int               // the number of messages that wait for a stalled shard, and that others may overtake
	used     bool              // the sender has sent a message with a group
	hasSplit bool              // Host.WarnOfSplit has been called
}

// unknownGroup is the group of a message whose properties have not been read.
const unknownGroup = ^uint64(0)

// UseShards sets the queue's shards.
func (s *Buffer) UseShards(shards []directory.Shard) {
	g := &s.groups
	if slices.Equal(shards, g.shards) {
		return
	}
	g.shards, g.stalled, g.passed = shards, make([]bool, len(shards)), 0
	s.review()
	if s.first != nil { // Resend finds out which shards are stalled
		s.hold()
	}
}

// IsSharded reports whether the queue has several shards. s may be nil.
func (s *Buffer) IsSharded() bool { return s != nil && s.groups.shards != nil }

// NeedsSpecificShards reports whether the sender of a sharded queue uses groups, or has messages
// that wait for their shards. s may be nil.
func (s *Buffer) NeedsSpecificShards() bool {
	return s.IsSharded() && (s.groups.used || s.groups.passed > 0)
}

// Passed returns the number of messages that wait for one particular shard of the queue, while
// messages for other shards may overtake them.
func (s *Buffer) Passed() int { return s.groups.passed }

// GroupOf returns the hash of a message's group-id, or 0 if it has none. It reads the message only
// if the queue is sharded.
func (s *Buffer) GroupOf(payload []byte, complete bool) uint64 {
	if s.groups.shards == nil {
		return unknownGroup
	}
	sections, err := amqp.WalkMessage(payload, amqp.DepthProperties, complete)
	switch {
	case err == amqp.ErrNeedMore:
		return unknownGroup
	case err != nil: // the broker will reject the malformed message
		return 0
	}
	return min(queuelink.HashGroup(sections.GroupID(payload)), unknownGroup-1)
}

// HostOfNew returns the broker whose shard gets a new message of a group, or "" if the message must
// wait. t is the message's transaction, or nil. hasLink reports whether the link to a broker is up.
func (s *Buffer) HostOfNew(group uint64, t *txn.Transaction, hasLink func(queuelink.Host) bool) queuelink.Host {
	if group == unknownGroup {
		return ""
	}
	return s.hostOf(group, t, hasLink)
}

// hostOf returns the broker of a group's shard, or "" if the group's messages must wait. If the
// transaction t is bound to another shard's broker, it returns that broker, because t could
// otherwise never commit.
func (s *Buffer) hostOf(group uint64, t *txn.Transaction, hasLink func(queuelink.Host) bool) queuelink.Host {
	g := &s.groups
	g.used = true
	i := directory.ShardOf(g.shards, group)
	switch own, bound := g.shards[i].Host, t.Broker(); {
	case bound != "" && bound != own && hasLink(bound):
		if !g.hasSplit {
			g.hasSplit = true
			s.host.WarnOfSplit(bound)
		}
		return bound
	case !g.stalled[i] && hasLink(own):
		return own
	}
	return ""
}

// awaitsShard reports whether the messages of t must wait, because sending them to a currently
// linked shard could make its commit fail (QUEUE 5.2). That is so while an acknowledgement has yet
// to bind t to a broker, and while t is bound to an online shard that has no link. t may be nil.
func (s *Buffer) awaitsShard(t *txn.Transaction, hasLink func(queuelink.Host) bool) bool {
	if t == nil || !s.IsSharded() || !t.MayCommit() {
		return false
	}
	bound := t.Broker()
	if bound == "" {
		return t.AwaitsBroker()
	}
	return !hasLink(bound) && slices.ContainsFunc(s.groups.shards, func(shard directory.Shard) bool { return shard.Host == bound })
}

// HoldsWorkOf reports whether a new message of a transaction must wait in the buffer instead of
// being sent at once: for its shard, or because it could overtake an earlier one.
func (s *Buffer) HoldsWorkOf(t *txn.Transaction, hasLink func(queuelink.Host) bool) bool {
	return s.awaitsShard(t, hasLink) || (t.Awaits() && s.groups.passed > 0)
}

// ReviewWaiting schedules Resend for the buffers whose messages wait for a shard. Call it when a
// transaction with waiting messages has been bound to a broker or can no longer commit.
func (c *Client) ReviewWaiting() {
	for s := range c.buffers {
		if s.groups.passed > 0 {
			s.wake()
		}
	}
}

// isGrouped reports whether a message has a group, and its queue has shards.
func (k *Message) isGrouped() bool {
	if !k.buffer.IsSharded() {
		return false
	}
	if k.group == unknownGroup && !k.incomplete && !k.dropped {
		k.group = k.buffer.GroupOf(k.whole(), true)
	}
	return k.group != 0 && k.group != unknownGroup
}

// stallShard makes the later messages for the shard of a grouped message wait, until the next
// Resend.
func (k *Message) stallShard() {
	g := &k.buffer.groups
	g.stalled[directory.ShardOf(g.shards, k.group)] = true
}

// shardHost returns the broker that hosts the shard of a grouped message.
func (k *Message) shardHost() queuelink.Host {
	shards := k.buffer.groups.shards
	return shards[directory.ShardOf(shards, k.group)].Host
}
