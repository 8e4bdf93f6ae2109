package replica

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/broker/queue"
)

// A Follower applies the changes that one bridge, the receiving end of replication, fetches from
// another site. It turns them into operations on the local queues in State.
type Follower struct {
	State  *queue.State
	Bridge *queue.Queue // the queue that holds the bridge's settings and position

	// Ours reports whether origin is the id of a replication log at this site. Told reports whether
	// the other sites have received all events of this site's logs, or are certain to receive them
	// and must not be waited for.
	Ours func(origin string) bool
	Told func() bool

	// Families identifies the queues that move between sites together. It may be nil if there are
	// no such queues.
	Families Families

	// IsExpiry reports whether two things hold: the annotations of m say that it has just expired from
	// a queue named from.Name, and the expiry address of from is the queue to. Both definitions are
	// those of this site.
	IsExpiry func(m *queue.Message, from, to *queue.Definition) bool

	// Touch is called for each queue that the operations affect.
	Touch func(*queue.Queue)

	// Needs reports that a queue needs a sync (a copy of its contents from the source), and the
	// source has not announced one.
	Needs bool
	// Lacks reports that the bridge must ask the source site for its queue definitions. Either
	// messages have arrived for an unknown queue, or a replica has received its queue's full
	// contents and the queue may have been handed over meanwhile.
	Lacks bool
	// Synced reports that the source has started to send the contents of a queue.
	Synced              bool
	askedForDefinitions bool // Lacks was set for an unknown queue, and no definition has arrived since

	// received has, for each promoted queue, ranges [from, until) of the source's messages that the
	// queue is known to have had; see expiry.go.
	received map[queue.ID][][2]queue.Seq

	// Reintroduced lists promoted queues whose handover the bridge must request again, because the
	// source ignored the request while their replication was off.
	Reintroduced []*queue.Queue

	Unknown uint64 // dequeues of messages that were not in the replica, and records for unknown queues
}

// Families tells a [Follower] about the queues that move between sites together: a topic with its
// subscriptions, and a template's queues with the anchor, the queue that represents the template.
type Families interface {
	// HasParent reports whether a queue moves between sites with a parent: a topic or a template's
	// anchor queue. Inherits reports whether the parent is live at this site because it was
	// promoted from a replica that this bridge fed.
	HasParent(*queue.Definition) bool
	Inherits(*queue.Definition) bool
	IsAnchor(*queue.Definition) bool
	// Yields reports whether ours, this site's anchor (the queue that represents a replicated
	// template), should become a replica when another site has created the same anchor. theirs is
	// the next sequence number of the other site's anchor, and origin is the id of that site's
	// replication log.
	Yields(ours *queue.Queue, theirs queue.Seq, origin string) bool
}

// isRival reports whether q represents a replicated template and is live at both sites, because
// both have the template in their configuration.
func (f *Follower) isRival(q *queue.Queue) bool {
	d := q.Definition
	return f.Families != nil && f.Families.IsAnchor(d) && d.Role == queue.Live && d.Feed.Bridge != f.bridgeName()
}

// isLatecomer reports whether r defines a queue that this site did not have when the queue's topic
// or template was promoted (made live) here. q is the queue of the same name that this site has
// created since, or nil.
func (f *Follower) isLatecomer(q *queue.Queue, r *record) bool {
	if f.Families == nil || !f.Families.Inherits(r.definition) {
		return false
	}
	return q == nil || (q.Definition.Role == queue.Live && q.Definition.Feed.Bridge == "" && (q.Succeeds(r.seq) || r.definition.Subscription.Topic != ""))
}

func (f *Follower) bridgeName() string { return f.Bridge.Definition.Name }

// counterName returns the name of the internal queue that records the last message received for the
// named queue, to detect duplicates when only enqueues are replicated.
func (f *Follower) counterName(name string) string { return "\x00" + f.bridgeName() + "/" + name }

// FeedsEnqueues reports whether the bridge has been told to replicate only the enqueues of a queue.
func (f *Follower) FeedsEnqueues(name string) bool { return f.State.Queue(f.counterName(name)) != nil }

// Fits returns why a batch of replicated changes cannot be applied now, or nil. For example, a
// local queue is full, or is live at both sites. The caller may try again later.
func (f *Follower) Fits(b *Batch) error {
	for i := range b.records {
		r := &b.records[i]
		q := f.State.Queue(r.queue)
		if q == nil {
			continue
		}
		if r.kind == kindDefine {
			if err := f.checkCanFollow(q, r); err != nil {
				return fmt.Errorf("queue %q: %w", r.queue, err)
			}
		}
		if r.kind == kindEnqueue && q.Definition.Role == queue.Live && q.Definition.Feed.Bridge == "" &&
			slices.ContainsFunc(b.messages[r.first:r.end], func(m queue.Message) bool { return q.Full(m.Size) }) {
			return fmt.Errorf("queue %q is full at this site, where generateQueueEvents 1 keeps its messages until they are consumed", r.queue)
		}
		if r.kind == kindEnqueue && q.Definition.Role == queue.Copy && anyDequeuing(q, b.seqs[r.first:r.end]) {
			return fmt.Errorf("queue %q: a message has arrived whose sequence number is not free yet", r.queue)
		}
	}
	return nil
}

// anyDequeuing reports whether one of seqs belongs to a message whose Dequeue is not applied yet,
// so that its sequence number cannot be reused. This happens after a handover: a sync removes the
// messages that the other site has not received yet, and that site later replicates them back.
func anyDequeuing(q *queue.Queue, seqs []queue.Seq) bool {
	for _, s := range seqs {
		if s >= q.Next() {
			continue
		}
		if at, ok := q.From(s); ok && at == s && q.Leaving(s) {
			return true
		}
	}
	return false
}

// checkCanFollow returns why the local queue q cannot be fed from the source's queue of the same
// name, or nil.
func (f *Follower) checkCanFollow(q *queue.Queue, r *record) error {
	d, theirs := q.Definition, r.definition
	if theirs.Events == queue.NoEvents || f.isEnqueueOnlyPredecessor(q, r) {
		return nil
	}
	if theirs.Events == queue.Enqueues {
		switch {
		case d.Role != queue.Live:
			return fmt.Errorf("it is not a live queue at this site, which generateQueueEvents 1 at the source requires")
		case d.Events != queue.NoEvents:
			return fmt.Errorf("its messages would be replicated in a loop: it has generateQueueEvents at this site too")
		}
		return nil
	}
	switch {
	case theirs.Role == queue.Former:
		return nil
	case d.Role == queue.Live && f.wasReplicaOf(q, theirs) && !q.Succeeds(r.seq):
		if d.Events != queue.AllEvents {
			return fmt.Errorf("it is live at both sites, because its replication was turned off here: move its messages, and delete it here")
		}
		return fmt.Errorf("the replica at the other site was promoted, and this site has not received the handover request yet")
	case d.Feed.Bridge == f.bridgeName() && d.Role != queue.Former, f.isRival(q), f.isLatecomer(q, r):
		return nil
	}
	switch d.Role {
	case queue.Live:
		if q.Stats().Count > 0 || d.Events != queue.NoEvents {
			return fmt.Errorf("it is live at both sites: delete it here, or promote one of the two")
		}
	case queue.Former:
		if hadAll := theirs.Claims && f.wasReplicaOf(q, theirs); !hadAll && !f.Told() {
			return fmt.Errorf("the other site has not received all of its messages yet: if the bridge there reports the same, delete the queue here")
		}
		if q.HasProposals() { // The pending changes would not be replicated if q were already a replica when they commit.
			return fmt.Errorf("its last changes are not stored yet")
		}
		// If the other site created its own queue of this name after a promotion, it has merged q's
		// messages into that queue; see adoptLatecomer.
		merged := f.Families != nil && f.Families.HasParent(theirs) && uint32(r.seq/queue.EpochLength) > q.Epoch()
		if q.Stats().Count > 0 && !f.wasReplicaOf(q, theirs) && !merged {
			return fmt.Errorf("it has messages that the queue which replaced it never had: move or purge them")
		}
	default:
		return fmt.Errorf("it follows another bridge, %s", d.Feed.Bridge)
	}
	return nil
}

// wasReplicaOf reports whether the remote queue theirs was a replica of q. If so, sequence numbers
// identify the same messages in both.
func (f *Follower) wasReplicaOf(q *queue.Queue, theirs *queue.Definition) bool {
	return theirs.Feed.Queue == q.ID && f.Ours(theirs.Feed.Origin)
}

// Apply appends the operations for a batch that [Follower.Fits] has accepted. origin is the id of
// the replication log that the batch comes from. Apply may modify the batch's messages, and updates
// Needs, Lacks, Synced, Reintroduced and Unknown.
func (f *Follower) Apply(ops []queue.Op, b *Batch, origin string) []queue.Op {
	if f.Bridge.Definition.Durable { // the bridge's position survives a restart, so the source will not send these messages again
		for i := range b.messages {
			b.messages[i].Durable = true
		}
	}
	var to target
	for i := range b.records {
		r := &b.records[i]
		if r.kind == kindDefine && r.definition.Events == queue.NoEvents {
			if to = f.findTarget(r.queue, origin); to.q != nil {
				ops = f.markStale(ops, to.q, queue.NoEvents)
			}
			to = target{}
			continue
		}
		if r.kind == kindDefine {
			ops = f.applyDefine(ops, r, origin)
			to, f.askedForDefinitions, f.Synced = target{}, false, f.Synced || r.flags&flagContentsFollow != 0
		}
		if to.q == nil || to.q.Definition.Name != r.queue {
			to = f.findTarget(r.queue, origin)
		}
		if to.q == nil {
			f.Unknown += uint64(max(1, r.end-r.first))
			if r.kind == kindEnqueue && !f.askedForDefinitions {
				f.Lacks, f.askedForDefinitions = true, true
			}
			continue
		}
		if r.kind == kindEnqueue && to.counter == nil {
			if f.isObsoleteExpiry(&b.messages[r.end-1], to, b.expiryAfter(i), origin) {
				r.end--
			}
			f.rememberLate(to, b.seqs[r.first:r.end])
		}
		f.Touch(to.q)
		ops = f.applyRecord(ops, to, r, b)
	}
	return ops
}

// A target is the local queue that a record applies to.
type target struct {
	q       *queue.Queue
	counter *queue.Queue // tracks the last message received, if only enqueues are replicated to q; otherwise nil
}

// findTarget returns the local queue to which replicated changes of the named queue apply. origin
// is the id of the other site's replication log. The result's q is nil unless f replicates that
// queue from that log.
func (f *Follower) findTarget(name, origin string) target {
	q := f.State.Queue(name)
	if q == nil {
		return target{}
	}
	if feed := q.Definition.Feed; feed.Bridge == f.bridgeName() && feed.Origin == origin && feed.Queue != 0 {
		return target{q: q}
	}
	if count := f.State.Queue(f.counterName(name)); count != nil && count.Definition.Feed.Origin == origin && q.Definition.Role == queue.Live {
		f.Touch(count)
		return target{q, count}
	}
	return target{}
}

// applyRecord appends the operations that apply one record of b to its target. For a definition,
// applyDefine must have run first.
func (f *Follower) applyRecord(ops []queue.Op, to target, r *record, b *Batch) []queue.Op {
	q := to.q
	if to.counter != nil {
		return f.applyEnqueueOnly(ops, to, r, b)
	}
	switch r.kind {
	case kindDefine:
		if q.Definition.Role == queue.Copy && r.seq > q.Next() { // a promotion continues from the source's sequence number
			ops = q.Advance(ops, r.seq-1)
		}
	case kindEnqueue:
		for i := r.first; i < r.end; i++ {
			ops = q.Place(ops, b.seqs[i], &b.messages[i])
		}
	case kindDequeue:
		found := uint64(0)
		for s, ok := q.From(r.seq); ok && s <= r.to; s, ok = q.From(s + 1) {
			found++
			ops = q.Remove(ops, s, r.reason)
		}
		f.Unknown += uint64(r.to-r.seq) + 1 - found
	case kindChange:
		if m, ok := q.Get(r.seq); ok {
			op := queue.Op{Kind: queue.Redeliver, Queue: q.ID, Seq: r.seq, Annotations: r.annotations}
			op.DeliveryCount, op.Suspect = queue.SplitCounts(r.counts)
			if q.Definition.Role != queue.Copy { // q was promoted, and may have had failed deliveries of its own
				op.DeliveryCount = max(op.DeliveryCount, m.DeliveryCount)
			}
			ops = append(ops, op)
		}
	case kindDelete:
		if q.Definition.Role == queue.Copy {
			ops = f.markStale(purgeRange(ops, q, 0, q.Next()), q, q.Definition.Events)
		}
	case kindContents:
		if q.Definition.Role != queue.Copy {
			return completePromoted(ops, q, r, b)
		}
		from := r.seq
		for i := r.first; i < r.end; i++ {
			ops = purgeRange(ops, q, from, b.seqs[i])
			ops = q.Place(ops, b.seqs[i], &b.messages[i])
			from = b.seqs[i] + 1
		}
		ops = purgeRange(ops, q, from, r.to)
		switch d := q.Definition; {
		case d.Missing == 0:
		case r.seq > d.Missing && f.Bridge.Definition.Bridge.OnGap != queue.GapPassed: // an earlier part of the sync was lost
		case r.flags&flagLast != 0:
			ops = setMissing(ops, q, 0, 0)
			f.Lacks = f.Lacks || d.Claims
		case r.to > d.Missing:
			ops = setMissing(ops, q, r.to, d.Until)
		}
	}
	return ops
}

// markStale detaches a replica from a source queue that was deleted or is no longer replicated, and
// sets its Events to events. The next definition of that name recreates the replica. It does
// nothing if q is not a replica.
func (f *Follower) markStale(ops []queue.Op, q *queue.Queue, events queue.Events) []queue.Op {
	d := *q.Definition
	if d.Role != queue.Copy {
		return ops
	}
	d.Events, d.Feed.Queue, d.Claims, d.Missing, d.Until = events, 0, false, 0, 0
	f.Touch(q)
	ops, _ = q.Set(ops, &d)
	return ops
}

// applyEnqueueOnly applies a replicated change to a live queue that receives only the source's
// enqueues. It drops duplicates by their sequence numbers at the source, which to.counter tracks.
func (f *Follower) applyEnqueueOnly(ops []queue.Op, to target, r *record, b *Batch) []queue.Op {
	had := to.counter.Definition
	if r.kind == kindContents && r.seq > had.Missing {
		return ops // the rest of a sync whose start was not received
	}
	for i := r.first; i < r.end; i++ {
		seq := b.seqs[i]
		if (r.kind == kindContents && !isMissing(had, seq)) || (r.kind != kindContents && seq < max(to.counter.Next(), had.Missing)) {
			continue
		}
		if r.kind != kindContents {
			ops = f.countArrival(ops, to.counter, seq)
		}
		b.messages[i].Duplicate = 0 // duplicates are detected by sequence number instead
		if to.q.Definition.Ring {
			ops, _ = to.q.Propose(ops, &b.messages[i])
		} else {
			ops = to.q.Place(ops, to.q.Next(), &b.messages[i])
		}
	}
	switch {
	case r.kind == kindDefine && r.flags&flagEmpty != 0 && r.seq > to.counter.Next():
		ops = to.counter.Advance(ops, r.seq-1)
	case r.kind != kindContents || had.Until == 0:
	case r.flags&flagLast != 0 || r.to >= had.Until:
		ops = setMissing(to.counter.Advance(ops, max(had.Until, to.counter.Next())-1), to.counter, 0, 0)
	case r.to > had.Missing:
		ops = setMissing(ops, to.counter, r.to, had.Until)
	}
	return ops
}

// countArrival records in count, the internal queue that tracks replicated enqueues, that message
// seq has arrived. It adjusts the range of messages that must still be copied from the source. The
// range ends at seq, because events bring all later messages. It grows to cover the messages lost
// in a gap, unless the bridge skips gaps.
func (f *Follower) countArrival(ops []queue.Op, count *queue.Queue, seq queue.Seq) []queue.Op {
	had, next, b := count.Definition, count.Next(), &f.Bridge.Definition.Bridge
	switch {
	case seq < had.Until:
		ops = setMissing(ops, count, had.Missing, seq)
	case seq > next && b.OnGap != queue.GapPassed && (next > 1 || b.Sync):
		ops = extendMissing(ops, count, seq) // the messages in between were lost in a gap
	}
	return count.Advance(ops, seq)
}

// setMissing appends the operation that records [from, until) as the messages that must still be
// copied from the source site.
func setMissing(ops []queue.Op, q *queue.Queue, from, until queue.Seq) []queue.Op {
	d := *q.Definition
	d.Missing, d.Until = from, until
	if until == 0 {
		d.Came = nil
	}
	ops, _ = q.Set(ops, &d)
	return ops
}

// extendMissing adds the messages between the last one received and until to the range that must
// still be copied from the source site. count is the internal queue that tracks that range.
func extendMissing(ops []queue.Op, count *queue.Queue, until queue.Seq) []queue.Op {
	d, next := *count.Definition, count.Next()
	switch {
	case until <= max(next, d.Until):
		return ops
	case d.Until == 0:
		d.Missing = next
	case d.Until < next:
		came := [][2]queue.Seq{{d.Until, next}}
		if d.Came != nil {
			came = append(came, *d.Came...)
		}
		d.Came = &came
	}
	d.Until = until
	ops, _ = count.Set(ops, &d)
	return ops
}

// isMissing reports whether message s is among those that must still be copied from the source
// site.
func isMissing(d *queue.Definition, s queue.Seq) bool {
	return d.Missing <= s && s < d.Until && (d.Came == nil || !inRanges(*d.Came, s))
}

// inRanges reports whether one of the ranges [from, until) contains s.
func inRanges(ranges [][2]queue.Seq, s queue.Seq) bool {
	return slices.ContainsFunc(ranges, func(r [2]queue.Seq) bool { return r[0] <= s && s < r[1] })
}

// purgeRange appends the operations that remove the messages in [from, to).
func purgeRange(ops []queue.Op, q *queue.Queue, from, to queue.Seq) []queue.Op {
	for s, ok := q.From(from); ok && s < to; s, ok = q.From(s + 1) {
		ops = q.Remove(ops, s, queue.Purged)
	}
	return ops
}

// applyDefine creates or updates the local queue so that it can follow the source's queue, or
// completes its promotion.
func (f *Follower) applyDefine(ops []queue.Op, r *record, origin string) []queue.Op {
	theirs, feed := r.definition, queue.Feed{Bridge: f.bridgeName(), Origin: origin, Queue: r.id}
	q := f.State.Queue(r.queue)
	if f.isEnqueueOnlyPredecessor(q, r) {
		return ops
	}
	if theirs.Events == queue.Enqueues {
		if q == nil {
			d := f.localDefinition(theirs)
			d.Events, d.Role, d.Feed, d.CatchUp = queue.NoEvents, queue.Live, queue.Feed{}, nil
			if f.Bridge.Definition.Bridge.Connector == "" {
				d.Waypoint = false // within one router network, the address leads to the source's queue
			}
			ops, q, _ = f.State.Declare(ops, d)
			f.Touch(q)
		}
		return f.ensureCounter(ops, r, feed)
	}
	if f.isLatecomer(q, r) && (q != nil || !r.isNew()) {
		return f.adoptLatecomer(ops, q, r, feed)
	}
	if q == nil {
		if theirs.Role == queue.Former {
			return ops
		}
		d := f.localDefinition(theirs)
		d.Role, d.Feed = queue.Copy, feed
		// A new queue needs no sync, because events bring all its messages. In a promoted family, a
		// sync would also bring the expired messages that Apply skips.
		if r.flags&flagNew == 0 || !f.isLatecomer(nil, r) {
			d.Missing, d.Until = f.missingRange(r, 1)
		}
		ops, q, _ = f.State.Declare(ops, d)
		f.Touch(q)
		return ops
	}
	d := *q.Definition
	switch {
	case d.Role == queue.Live && d.Feed.Bridge == f.bridgeName() && (d.Feed != feed || r.flags&flagNew != 0):
		// q was promoted and never was a replica of this source queue, so their sequence numbers
		// are unrelated.
		d.Feed.Queue = 0
		f.Touch(q)
		ops, _ = q.Set(ops, &d)
		return ops
	case theirs.Role == queue.Former:
		if d.Role == queue.Copy && d.Feed == feed && d.Claims && d.Until == 0 { // otherwise the queue was handed over to a third site, or the sync is incomplete
			f.Touch(q)
			return q.SetRole(ops, queue.Live)
		}
		return ops
	case d.Role == queue.Live && d.Feed.Bridge == f.bridgeName():
		if r.isNew() {
			f.Reintroduced = append(f.Reintroduced, q)
		}
		if !r.isNew() || d.Missing == 0 || d.Missing >= r.seq {
			return ops // q was promoted and keeps its own definition
		}
		d.Until, d.Came = r.seq, cmp.Or(d.Came, &[][2]queue.Seq{}) // the source has taken messages while its replication was off
		f.Touch(q)
		ops, _ = q.Set(ops, &d)
		return ops
	case f.isRival(q) && !f.Families.Yields(q, r.seq, origin):
		return ops
	case d.Role == queue.Copy && d.Feed == feed && r.flags&flagNew == 0:
		d = withSourceSettings(d, theirs)
		if r.flags&flagContentsFollow != 0 { // a further gap may have opened during a sync
			d.Missing, d.Until = max(1, d.Missing), r.seq
		}
		if d != *q.Definition {
			f.Touch(q)
			ops, _ = q.Set(ops, &d)
		}
		return ops
	}
	_, some := q.From(0)
	stale := d.Role == queue.Copy || (some && (!f.wasReplicaOf(q, theirs) || r.flags&flagEmpty != 0))
	d = withSourceSettings(d, theirs)
	d.Role, d.Feed, d.Claims, d.Came = queue.Copy, feed, false, nil
	f.Forget(q)
	d.Missing, d.Until = f.missingRange(r, 1)
	f.Touch(q)
	ops, _ = q.Set(ops, &d)
	// Recreate the queue. A purge would keep the sequence numbers in use until the purge is stored,
	// and the next event may need them.
	if stale {
		ops, q, _ = f.State.Declare(f.State.Delete(ops, q), &d)
		f.Touch(q)
	}
	return ops
}

// isNew reports whether r defines a queue that was just created, or whose replication was just
// turned on (see [Recorder.Introduce]).
func (r *record) isNew() bool {
	return r.flags&flagNew != 0 || (r.flags&flagContentsFollow != 0 && r.definition.Until == r.seq && r.definition.Came == nil)
}

// localDefinition returns the definition for a new local queue that follows the source's queue.
func (f *Follower) localDefinition(theirs *queue.Definition) *queue.Definition {
	d := *theirs
	d.Durable = f.Bridge.Definition.Durable
	d.Lifetime = queue.Manual
	d.Missing, d.Until, d.Came, d.Claims = 0, 0, nil, false
	return &d
}

// withSourceSettings returns d with the settings of the source's queue, except for those that each
// site sets itself.
func withSourceSettings(d queue.Definition, theirs *queue.Definition) queue.Definition {
	n := *theirs
	n.Durable, n.Lifetime, n.Waypoint = d.Durable, d.Lifetime, d.Waypoint
	n.Role, n.Feed, n.Claims, n.Missing, n.Until, n.Came = d.Role, d.Feed, d.Claims, d.Missing, d.Until, d.Came
	return n
}

// missingRange returns the range of sequence numbers, starting at from, that must be copied from
// the source for the queue that r defines; 0, 0 if there is none. It sets Needs if the source has
// not announced that it sends them.
func (f *Follower) missingRange(r *record, from queue.Seq) (queue.Seq, queue.Seq) {
	if r.flags&flagEmpty != 0 || (!f.Bridge.Definition.Bridge.Sync && r.flags&flagContentsFollow == 0) || from >= r.seq {
		return 0, 0
	}
	f.Needs = f.Needs || r.flags&flagContentsFollow == 0
	return from, r.seq
}

// ensureCounter creates the internal queue that records the sequence number of the last message
// received for a queue that replicates only enqueues. It recreates it if the source's queue is a
// different one now.
func (f *Follower) ensureCounter(ops []queue.Op, r *record, feed queue.Feed) []queue.Op {
	name := f.counterName(r.queue)
	was := f.State.Queue(name)
	if was != nil && was.Definition.Feed == feed && r.flags&flagNew == 0 {
		if _, until := f.missingRange(r, was.Next()); r.flags&flagContentsFollow != 0 && until > 0 {
			f.Touch(was)
			ops = extendMissing(ops, was, until)
		}
		return ops
	}
	if was != nil {
		f.Touch(was)
		ops = f.State.Delete(ops, was)
	}
	d := &queue.Definition{Name: name, Durable: f.Bridge.Definition.Durable, Role: queue.Counting, Feed: feed}
	d.Missing, d.Until = f.missingRange(r, 1)
	ops, now, _ := f.State.Declare(ops, d)
	f.Touch(now)
	return ops
}
