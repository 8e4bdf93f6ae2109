package replica

import "qdrouter/broker/queue"

// After a forced promotion, the source may go on moving expired messages to their expiry queue. A
// Follower skips such a move if the promoted queue has had the original and has passed it on
// (QUEUE 2.12). What a queue has had is kept only in memory, because a restart can lose transient or
// damaged messages. Forgetting it can only repeat an expired message.

// Remember records which messages the replica q holds, before it is promoted without a handover.
func (f *Follower) Remember(q *queue.Queue) {
	if q.Definition.ExpiryAddress != "" {
		f.setReceived(q, q.Ranges(0, q.Next(), queue.MaxRanges))
	}
}

// setReceived stores the ranges of the messages that q has had. A zero Follower has no map for them yet.
func (f *Follower) setReceived(q *queue.Queue, ranges [][2]queue.Seq) {
	if f.received == nil {
		f.received = map[queue.ID][][2]queue.Seq{}
	}
	f.received[q.ID] = ranges
}

// Forget stops the skipping of expiries for all the messages that q has had so far. It must be
// called when q drops an expired or damaged message, or publishes an expired one to a topic, because
// the source may then have the only copy.
func (f *Follower) Forget(q *queue.Queue) { delete(f.received, q.ID) }

// rememberLate records that the source has sent these messages to the target, if that is promoted.
func (f *Follower) rememberLate(to target, seqs []queue.Seq) {
	if !to.isPromoted() || to.q.Definition.ExpiryAddress == "" {
		return
	}
	ranges := f.received[to.q.ID]
	for _, s := range seqs {
		ranges, _ = queue.AppendToRanges(ranges, s, queue.MaxRanges)
	}
	f.setReceived(to.q, ranges)
}

// isPromoted reports whether the target is a former replica that was promoted, even if it has been
// handed back since.
func (t target) isPromoted() bool {
	return t.q != nil && t.counter == nil && t.q.Definition.Role != queue.Copy
}

// isObsoleteExpiry reports whether the source's message m for the target must be skipped, because
// this site has already dealt with its original. expiry is the dequeue that may be that original's,
// or nil. The original's queue must be promoted, remember the original and no longer contain it.
// The target must be that queue's expiry queue, and be promoted or have a promoted parent. It must
// not be a ring or a last-value queue: there m may replace a message, whose dequeue is not skipped.
func (f *Follower) isObsoleteExpiry(m *queue.Message, to target, expiry *record, origin string) bool {
	if expiry == nil || to.q.Definition.Ring || to.q.Definition.LastValueKey != "" {
		return false
	}
	from := f.findTarget(expiry.queue, origin)
	if !from.isPromoted() || !inRanges(f.received[from.q.ID], expiry.seq) || !from.q.Leaving(expiry.seq) {
		return false
	}
	return f.IsExpiry(m, from.q.Definition, to.q.Definition) && (to.isPromoted() || (f.Families != nil && f.Families.Inherits(to.q.Definition)))
}

// expiryAfter returns the dequeue of an expired message that follows the enqueue record i before
// any further enqueue, or nil. A source records the move to an expiry queue just before that
// dequeue, so only the last message of record i can be the moved one.
func (b *Batch) expiryAfter(i int) *record {
	for i++; i < len(b.records) && b.records[i].kind != kindEnqueue; i++ {
		if r := &b.records[i]; r.kind == kindDequeue && r.reason == queue.Expired {
			return r
		}
	}
	return nil
}
