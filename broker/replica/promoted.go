package replica

import "qdrouter/broker/queue"

// A queue that was promoted without a handover still takes the messages that its source sends
// afterwards (QUEUE 2.12).

// isEnqueueOnlyPredecessor reports whether r defines the source queue of q, where q has been
// promoted and the source, unaware of the promotion, has switched to replicating only enqueues. q
// accepts those enqueues like any other message that arrives after a promotion. q may be nil.
func (f *Follower) isEnqueueOnlyPredecessor(q *queue.Queue, r *record) bool {
	if q == nil || r.definition.Events != queue.Enqueues || r.flags&flagNew != 0 {
		return false
	}
	d, feed := q.Definition, queue.Feed{Bridge: f.bridgeName(), Origin: f.Bridge.Definition.Feed.Origin, Queue: r.id}
	return d.Role == queue.Live && d.Events == queue.AllEvents && d.Feed == feed && q.Succeeds(r.seq)
}

// isPromoted reports whether the target is a replica that was promoted, even if it has been handed
// back since, or a replica that will be promoted because its parent has been.
func (f *Follower) isPromoted(t target) bool {
	if t.q == nil || t.counter != nil {
		return false
	}
	return t.q.Definition.Role != queue.Copy || (f.Families != nil && f.Families.Inherits(t.q.Definition))
}

// noteLate records that the source has sent these messages to q after its promotion.
func (f *Follower) noteLate(q *queue.Queue, seqs []queue.Seq) {
	run := f.late[q.ID]
	for _, s := range seqs {
		if s != run[1] {
			run[0] = s
		}
		run[1] = s + 1
	}
	if f.late == nil {
		f.late = map[queue.ID][2]queue.Seq{}
	}
	f.late[q.ID] = run
}

// hasReceived reports whether the promoted queue q is known to have held the source's message s at
// its promotion, or to have been sent it since.
func (f *Follower) hasReceived(q *queue.Queue, s queue.Seq) bool {
	late := f.late[q.ID]
	return hasCome(q.Definition, s) || (late[0] <= s && s < late[1])
}

// endsWithObsoleteExpiry reports whether the last message of the enqueue record r for the queue to
// must be skipped. That is so if it has expired from a queue whose promoted replica has had it, no
// longer contains it, and has that same queue as its expiry address.
func (f *Follower) endsWithObsoleteExpiry(to *queue.Queue, r *record, b *Batch, origin string) bool {
	if r.expiry == nil {
		return false
	}
	from, original := f.findTarget(r.expiry.queue, origin), r.expiry.seq
	if from.q == nil || from.counter != nil || from.q.Definition.Role == queue.Copy {
		return false
	}
	return f.hasReceived(from.q, original) && from.q.Leaving(original) && f.IsExpiry(&b.messages[r.end-1], from.q.Definition, to.Definition)
}

// completePromoted applies a part of the source queue's contents to a former replica that was
// promoted and no longer follows the source. The queue takes only the messages that it has never
// had. If the queue has since been handed back, it passes them on as replication events.
func completePromoted(ops []queue.Op, q *queue.Queue, r *record, b *Batch) []queue.Op {
	d := q.Definition
	if d.Came == nil || d.Until == 0 || r.seq > d.Missing || r.to < d.Missing {
		return ops
	}
	for i := r.first; i < r.end; i++ {
		if isMissing(d, b.seqs[i]) {
			ops = q.Place(ops, b.seqs[i], &b.messages[i])
		}
	}
	if r.to >= d.Until {
		return setMissing(ops, q, d.Until, 0)
	}
	return setMissing(ops, q, r.to, d.Until)
}

// adoptLatecomer handles a queue that the formerly live site defines in r after its topic or
// template was promoted here: it makes q, the live queue of the same name, accept that queue's
// messages. It does so only if that site had just created the queue or turned its replication on.
// An older queue is ignored: if this site lacks it or has created it again, it was deleted here
// after the promotion.
func (f *Follower) adoptLatecomer(ops []queue.Op, q *queue.Queue, r *record, feed queue.Feed) []queue.Op {
	if !r.isNew() || !q.Succeeds(r.seq) || q.Definition.Subscription != r.definition.Subscription {
		return ops
	}
	d := *q.Definition
	if d.Feed, d.Missing = feed, r.seq; r.flags&flagContentsFollow != 0 {
		if from, until := f.missingRange(r, 1); until != 0 {
			d.Missing, d.Until, d.Came = from, until, &[][2]queue.Seq{}
		}
	}
	f.Touch(q)
	ops, _ = q.Set(ops, &d)
	return ops
}
