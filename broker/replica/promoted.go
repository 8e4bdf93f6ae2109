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

// isPromoted reports whether the target is a former replica that was promoted, even if it has been
// handed back since.
func (t target) isPromoted() bool {
	return t.q != nil && t.counter == nil && t.q.Definition.Role != queue.Copy
}

// noteLate records that the source has sent these messages to the target, if that is promoted.
func (f *Follower) noteLate(to target, seqs []queue.Seq) {
	if !to.isPromoted() {
		return
	}
	run := f.late[to.q.ID]
	for _, s := range seqs {
		if s != run[1] {
			run[0] = s
		}
		run[1] = s + 1
	}
	if f.late == nil {
		f.late = map[queue.ID][2]queue.Seq{}
	}
	f.late[to.q.ID] = run
}

// ForgetLate forgets which messages the source has sent to q since its promotion.
func (f *Follower) ForgetLate(q *queue.Queue) { delete(f.late, q.ID) }

// remembers reports whether the promoted queue q is known to have held the source's message s at
// its promotion, or to have been sent it since. A queue forgets its messages when it drops one that
// has expired. An incomplete queue cannot forget Came, which its sync needs, so that list does not count.
func (f *Follower) remembers(q *queue.Queue, s queue.Seq) bool {
	late := f.late[q.ID]
	return (q.Definition.Until == 0 && hasCome(q.Definition, s)) || (late[0] <= s && s < late[1])
}

// isObsoleteExpiry reports whether the source's message m for the target must be skipped, because
// this site has already dealt with its original. expiry is the dequeue that may be that original's,
// or nil. The original's queue must be promoted, remember the original and no longer contain it.
// The target must be its expiry queue, and be promoted or have a parent that is.
func (f *Follower) isObsoleteExpiry(m *queue.Message, to target, expiry *record, origin string) bool {
	if expiry == nil {
		return false
	}
	from := f.findTarget(expiry.queue, origin)
	if !from.isPromoted() || !f.remembers(from.q, expiry.seq) || !from.q.Leaving(expiry.seq) || !f.IsExpiry(m, from.q.Definition, to.q.Definition) {
		return false
	}
	return to.isPromoted() || (f.Families != nil && f.Families.Inherits(to.q.Definition))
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
