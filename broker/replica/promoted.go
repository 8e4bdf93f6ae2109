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

// completePromoted applies a part of the source queue's contents to a former replica that was
// promoted and no longer follows the source. The queue takes only the messages that it has never
// had. If the queue has since been handed back, it passes them on as replication events.
func completePromoted(ops []queue.Op, q *queue.Queue, r *record, b *Batch) []queue.Op {
	d := q.Definition
	if d.Came == nil || r.seq > d.Missing || r.to < d.Missing {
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
