package replica

import "qdrouter/broker/queue"

// A queue that was promoted without a handover still takes the messages that its source sends afterwards (QUEUE 2.12).

// isEnqueueOnlyPredecessor reports whether r defines the queue from which q was promoted, and which has changed to replicating only
// enqueues without knowing that. q takes them as it takes any late message. q may be nil.
func (f *Follower) isEnqueueOnlyPredecessor(q *queue.Queue, r *record) bool {
	if q == nil || r.definition.Events != queue.Enqueues || r.flags&flagNew != 0 {
		return false
	}
	d, feed := q.Definition, queue.Feed{Bridge: f.bridgeName(), Origin: f.Bridge.Definition.Feed.Origin, Queue: r.id}
	return d.Role == queue.Live && d.Events == queue.AllEvents && d.Feed == feed && q.Succeeds(r.seq)
}

// completePromoted applies contents to a queue that no longer follows the source. It only takes the messages that it has never had.
// One that has been handed back since passes them on as events.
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

// adoptLatecomer lets the live queue q take the messages of the queue that the former site had just created or introduced under the same name. Any
// older queue that this site lacks, or has created again, was deleted here after the promotion, and is ignored.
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
