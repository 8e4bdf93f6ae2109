package replica

import (
	"fmt"
	"slices"

	"qdrouter/broker/queue"
)

// A Follower makes queues of State what those of the log are that a bridge follows.
type Follower struct {
	State  *queue.State
	Bridge *queue.Queue // that stands for the bridge

	// Ours reports whether that is the origin of a log which tells other sites of the queues here, and Told whether they know all
	// that these logs have, or are sure to and cannot be waited for.
	Ours func(origin string) bool
	Told func() bool

	// Touch is called for each queue that operations are about.
	Touch func(*queue.Queue)

	// Needs says that queues have to be told what they have at the source, and nobody is about to.
	Needs bool
	// Lacks says that messages have come for a queue that is not here, or that a copy has become whole whose queue may have been
	// given up meanwhile: the source has to say what that is.
	Lacks bool
	// Synced reports that the source has started to send the contents of a queue.
	Synced bool
	asked  bool // it was said, and no queue was defined since

	Unknown uint64 // messages that were to go and were not there, or whose queue was not
}

func (f *Follower) name() string { return f.Bridge.Definition.Name }

// counting is the name of the queue that counts what the bridge has brought for another one.
func (f *Follower) counting(name string) string { return "\x00" + f.name() + "/" + name }

// Fits returns why a batch cannot be applied as things are, nil when it can. It may be asked again.
func (f *Follower) Fits(b *Batch) error {
	for i := range b.records {
		r := &b.records[i]
		q := f.State.Queue(r.queue)
		if q == nil {
			continue
		}
		if r.kind == kindDefine {
			if err := f.mayFollow(q, r); err != nil {
				return fmt.Errorf("queue %q: %w", r.queue, err)
			}
		}
		if r.kind == kindEnqueue && q.Definition.Role == queue.Live && q.Definition.Feed.Bridge == "" &&
			slices.ContainsFunc(b.messages[r.first:r.end], func(m queue.Message) bool { return q.Full(m.Size) }) {
			return fmt.Errorf("queue %q is full here", r.queue)
		}
		if r.kind == kindEnqueue && q.Definition.Role == queue.Copy && vacates(q, b.seqs[r.first:r.end]) {
			return fmt.Errorf("queue %q: a message comes back whose place is not free yet", r.queue)
		}
	}
	return nil
}

// vacates reports whether a message is about to go from one of these places. A sync takes from a former queue what the other site
// has not got yet, and that comes back when it has.
func vacates(q *queue.Queue, seqs []queue.Seq) bool {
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

// mayFollow returns why a queue that is here cannot become what the one of its name at the source is.
func (f *Follower) mayFollow(q *queue.Queue, r *record) error {
	d, theirs := q.Definition, r.definition
	if theirs.Events == queue.NoEvents {
		return nil
	}
	if theirs.Events == queue.Enqueues {
		switch {
		case d.Role != queue.Live:
			return fmt.Errorf("it is no queue for clients here, as one that only gets messages has to be")
		case d.Events != queue.NoEvents:
			return fmt.Errorf("its messages would go in circles: it has generateQueueEvents here too")
		}
		return nil
	}
	switch {
	case theirs.Role == queue.Former:
		return nil
	case d.Role == queue.Live && f.descends(q, theirs) && !q.Succeeds(r.seq):
		return fmt.Errorf("the copy at the other site was promoted, and this one has not heard of that yet")
	case d.Feed.Bridge == f.name() && d.Role != queue.Former:
		return nil
	}
	switch d.Role {
	case queue.Live:
		if q.Stats().Count > 0 || d.Events != queue.NoEvents {
			return fmt.Errorf("both sites have it for clients: delete it here, or promote one of both")
		}
	case queue.Former:
		if hadAll := theirs.Claims && f.descends(q, theirs); !hadAll && !f.Told() {
			return fmt.Errorf("the other site has not got all of its messages yet: if the bridge there says so too, delete the queue here")
		}
		if q.Stats().Count > 0 && !f.descends(q, theirs) {
			return fmt.Errorf("it has messages that the queue which has taken its place never had: move or purge them")
		}
	default:
		return fmt.Errorf("it follows another bridge, %s", d.Feed.Bridge)
	}
	return nil
}

// descends reports whether a queue elsewhere was a copy of q: then the same places have the same messages.
func (f *Follower) descends(q *queue.Queue, theirs *queue.Definition) bool {
	return theirs.Feed.Queue == q.ID && f.Ours(theirs.Feed.Origin)
}

// Apply appends the operations that a batch asks for. It fits.
func (f *Follower) Apply(ops []queue.Op, b *Batch, origin string) []queue.Op {
	if f.Bridge.Definition.Durable { // it will know after a restart that it had them, so they do not come again
		for i := range b.messages {
			b.messages[i].Durable = true
		}
	}
	var to target
	for i := range b.records {
		r := &b.records[i]
		if r.kind == kindDefine && r.definition.Events == queue.NoEvents {
			if to = f.target(r.queue, origin); to.q != nil {
				ops = f.markStale(ops, to.q, queue.NoEvents)
			}
			to = target{}
			continue
		}
		if r.kind == kindDefine {
			ops = f.define(ops, r, origin)
			to, f.asked, f.Synced = target{}, false, f.Synced || r.flags&follows != 0
		}
		if to.q == nil || to.q.Definition.Name != r.queue {
			to = f.target(r.queue, origin)
		}
		if to.q == nil {
			f.Unknown += uint64(max(1, r.end-r.first))
			if r.kind == kindEnqueue && !f.asked {
				f.Lacks, f.asked = true, true
			}
			continue
		}
		f.Touch(to.q)
		ops = f.apply(ops, to, r, b)
	}
	return ops
}

// A target is a queue that a record is about.
type target struct {
	q     *queue.Queue
	count *queue.Queue // that of a queue which only gets messages; nil of others
}

func (f *Follower) target(name, origin string) target {
	q := f.State.Queue(name)
	if q == nil {
		return target{}
	}
	if feed := q.Definition.Feed; feed.Bridge == f.name() && feed.Origin == origin && feed.Queue != 0 {
		return target{q: q}
	}
	if count := f.State.Queue(f.counting(name)); count != nil && count.Definition.Feed.Origin == origin && q.Definition.Role == queue.Live {
		f.Touch(count)
		return target{q, count}
	}
	return target{}
}

func (f *Follower) apply(ops []queue.Op, to target, r *record, b *Batch) []queue.Op {
	q := to.q
	if to.count != nil {
		return f.add(ops, to, r, b)
	}
	switch r.kind {
	case kindDefine:
		if q.Definition.Role == queue.Copy && r.seq > q.Next() { // when it is promoted, that is from there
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
		if s, ok := q.From(r.seq); ok && s == r.seq {
			ops = append(ops, queue.Op{Kind: queue.Redeliver, Queue: q.ID, Seq: s, DeliveryCount: r.deliveryCount, Annotations: r.annotations})
		}
	case kindDelete:
		if q.Definition.Role == queue.Copy {
			ops = f.markStale(purge(ops, q, 0, q.Next()), q, q.Definition.Events)
		}
	case kindContents:
		if q.Definition.Role != queue.Copy {
			break // it has a life of its own by now
		}
		from := r.seq
		for i := r.first; i < r.end; i++ {
			ops = purge(ops, q, from, b.seqs[i])
			ops = q.Place(ops, b.seqs[i], &b.messages[i])
			from = b.seqs[i] + 1
		}
		ops = purge(ops, q, from, r.to)
		switch d := q.Definition; {
		case d.Missing == 0:
		case r.seq > d.Missing && f.Bridge.Definition.Bridge.OnGap != queue.GapPassed: // a part before this one was lost
		case r.flags&isLast != 0:
			ops = miss(ops, q, 0, 0)
			f.Lacks = f.Lacks || d.Claims
		case r.to > d.Missing:
			ops = miss(ops, q, r.to, d.Until)
		}
	}
	return ops
}

// markStale records that the source no longer reports on a replica's queue: the replica follows no queue id. The next
// definition of that name recreates it.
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

// add puts messages into a queue that only gets them, each once.
func (f *Follower) add(ops []queue.Op, to target, r *record, b *Batch) []queue.Op {
	had := to.count.Definition
	if r.kind == kindContents && r.seq > had.Missing {
		return ops // the rest of a sync whose beginning has not come
	}
	for i := r.first; i < r.end; i++ {
		seq := b.seqs[i]
		if r.kind == kindContents && !lacks(had, seq) || r.kind != kindContents && seq < max(to.count.Next(), had.Missing) {
			continue
		}
		if r.kind != kindContents {
			ops = f.came(ops, to.count, seq)
		}
		b.messages[i].Duplicate = 0 // it is told by its place
		if to.q.Definition.Ring {
			ops, _ = to.q.Propose(ops, &b.messages[i])
		} else {
			ops = to.q.Place(ops, to.q.Next(), &b.messages[i])
		}
	}
	switch {
	case r.kind == kindDefine && r.flags&isEmpty != 0 && r.seq > to.count.Next():
		ops = to.count.Advance(ops, r.seq-1)
	case r.kind != kindContents || had.Until == 0:
	case r.flags&isLast != 0 || r.to >= had.Until:
		ops = miss(to.count.Advance(ops, max(had.Until, to.count.Next())-1), to.count, 0, 0)
	case r.to > had.Missing:
		ops = miss(ops, to.count, r.to, had.Until)
	}
	return ops
}

// came counts a message that an event has brought, as events will bring all behind it.
func (f *Follower) came(ops []queue.Op, count *queue.Queue, seq queue.Seq) []queue.Op {
	had, next, b := count.Definition, count.Next(), &f.Bridge.Definition.Bridge
	switch {
	case seq < had.Until:
		ops = miss(ops, count, had.Missing, seq)
	case seq > next && b.OnGap != queue.GapPassed && (next > 1 || b.Sync):
		ops = missAlso(ops, count, seq) // they were in a gap
	}
	return count.Advance(ops, seq)
}

// miss appends the operation that says what is still to come.
func miss(ops []queue.Op, q *queue.Queue, from, until queue.Seq) []queue.Op {
	d := *q.Definition
	if d.Missing, d.Until = from, until; until == 0 {
		d.Came = nil
	}
	ops, _ = q.Set(ops, &d)
	return ops
}

// missAlso adds to what is still to come all from the last message that was counted up to a place.
func missAlso(ops []queue.Op, count *queue.Queue, until queue.Seq) []queue.Op {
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

// lacks reports whether the message at a place is among those that are still to come.
func lacks(d *queue.Definition, s queue.Seq) bool {
	return d.Missing <= s && s < d.Until &&
		(d.Came == nil || !slices.ContainsFunc(*d.Came, func(c [2]queue.Seq) bool { return c[0] <= s && s < c[1] }))
}

// purge appends the operations that remove the messages from one place up to another.
func purge(ops []queue.Op, q *queue.Queue, from, to queue.Seq) []queue.Op {
	for s, ok := q.From(from); ok && s < to; s, ok = q.From(s + 1) {
		ops = q.Remove(ops, s, queue.Purged)
	}
	return ops
}

// define makes a queue what can follow the one at the source.
func (f *Follower) define(ops []queue.Op, r *record, origin string) []queue.Op {
	theirs, feed := r.definition, queue.Feed{Bridge: f.name(), Origin: origin, Queue: r.id}
	q := f.State.Queue(r.queue)
	if theirs.Events == queue.Enqueues {
		if q == nil {
			d := f.ours(theirs)
			d.Events, d.Role, d.Feed = queue.NoEvents, queue.Live, queue.Feed{}
			if f.Bridge.Definition.Bridge.Connector == "" {
				d.Waypoint = false // in the same network its address leads to the one at the source
			}
			ops, q, _ = f.State.Declare(ops, d)
			f.Touch(q)
		}
		return f.count(ops, r, feed)
	}
	if q == nil {
		if theirs.Role == queue.Former {
			return ops
		}
		d := f.ours(theirs)
		d.Role, d.Feed = queue.Copy, feed
		d.Missing, d.Until = f.missing(r, 1)
		ops, q, _ = f.State.Declare(ops, d)
		f.Touch(q)
		return ops
	}
	d := *q.Definition
	switch {
	case d.Role == queue.Live && d.Feed.Bridge == f.name() && (d.Feed != feed || r.flags&isNew != 0):
		d.Feed.Queue = 0 // it is promoted, and was no copy of that one: the same places have other messages
		f.Touch(q)
		ops, _ = q.Set(ops, &d)
		return ops
	case theirs.Role == queue.Former:
		if d.Role == queue.Copy && d.Feed == feed && d.Claims && d.Until == 0 { // else it has gone to a third site, or more is to come
			f.Touch(q)
			return q.SetRole(ops, queue.Live)
		}
		return ops
	case d.Role == queue.Live && d.Feed.Bridge == f.name():
		return ops // it is promoted
	case d.Role == queue.Copy && d.Feed == feed && r.flags&isNew == 0:
		if d = like(d, theirs); r.flags&follows != 0 && d.Missing == 0 {
			d.Missing, d.Until = 1, r.seq
		}
		if d != *q.Definition {
			f.Touch(q)
			ops, _ = q.Set(ops, &d)
		}
		return ops
	}
	_, some := q.From(0)
	stale := d.Role == queue.Copy || some && (!f.descends(q, theirs) || r.flags&isEmpty != 0)
	d = like(d, theirs)
	d.Role, d.Feed, d.Claims = queue.Copy, feed, false
	d.Missing, d.Until = f.missing(r, 1)
	f.Touch(q)
	ops, _ = q.Set(ops, &d)
	if stale { // to purge it would not do: a place is taken until that is stored, and the next event may want it
		ops, q, _ = f.State.Declare(f.State.Delete(ops, q), &d)
		f.Touch(q)
	}
	return ops
}

// ours is what a queue is to be here that the source has.
func (f *Follower) ours(theirs *queue.Definition) *queue.Definition {
	d := *theirs
	d.Durable = f.Bridge.Definition.Durable
	d.Lifetime = queue.Manual
	d.Missing, d.Until, d.Claims = 0, 0, false
	return &d
}

// like is d with the attributes of the queue at the source, but for those that are a matter of each site.
func like(d queue.Definition, theirs *queue.Definition) queue.Definition {
	n := *theirs
	n.Durable, n.Lifetime, n.Waypoint = d.Durable, d.Lifetime, d.Waypoint
	n.Role, n.Feed, n.Claims, n.Missing, n.Until = d.Role, d.Feed, d.Claims, d.Missing, d.Until
	return n
}

// missing is what is to come of a queue that the bridge has not followed before; all from a place on, if anything.
func (f *Follower) missing(r *record, from queue.Seq) (queue.Seq, queue.Seq) {
	if r.flags&isEmpty != 0 || !f.Bridge.Definition.Bridge.Sync && r.flags&follows == 0 || from >= r.seq {
		return 0, 0
	}
	f.Needs = f.Needs || r.flags&follows == 0
	return from, r.seq
}

// count makes the queue that counts what comes for another one, from the start when that is not the one it was.
func (f *Follower) count(ops []queue.Op, r *record, feed queue.Feed) []queue.Op {
	name := f.counting(r.queue)
	was := f.State.Queue(name)
	if was != nil && was.Definition.Feed == feed && r.flags&isNew == 0 {
		if _, until := f.missing(r, was.Next()); r.flags&follows != 0 && until > 0 {
			f.Touch(was)
			ops = missAlso(ops, was, until)
		}
		return ops
	}
	if was != nil {
		f.Touch(was)
		ops = f.State.Delete(ops, was)
	}
	d := &queue.Definition{Name: name, Durable: f.Bridge.Definition.Durable, Role: queue.Counting, Feed: feed}
	d.Missing, d.Until = f.missing(r, 1)
	ops, now, _ := f.State.Declare(ops, d)
	f.Touch(now)
	return ops
}
