package queue

// applySetFlow sets whether flow control has stopped the senders, and how often it has. A change
// that this queue proposed itself is already in effect, so it is only counted as applied.
func (q *Queue) applySetFlow(stopped bool, count uint64) {
	if q.pendingFlowOps > 0 {
		q.pendingFlowOps--
		return
	}
	q.flow = flowState{stopped, count}
}

// withdrawFlow undoes a proposed change of the flow state. stopped is the value that was proposed.
func (q *Queue) withdrawFlow(stopped bool) {
	q.pendingFlowOps--
	q.flow.stopped = !stopped
	if stopped {
		q.flow.count--
	}
}

// applySet applies a new definition and resizes the duplicate window. A definition that this queue
// proposed is in effect already, and is not set again.
func (q *Queue) applySet(d *Definition) {
	q.duplicates = q.duplicates.resized(d.DuplicateWindow)
	if q.pendingSetOps > 0 {
		q.pendingSetOps--
		return
	}
	q.define(d)
}

// applyRedeliver sets the counts and annotations of a message, if it exists, and clears the record
// that it is about to be delivered. The annotations may include a [Delay].
func (q *Queue) applyRedeliver(op *Op) {
	b, i := q.index.find(op.Seq)
	if b == nil {
		return
	}
	e := &b.entries[i]
	e.deliveryCount = op.DeliveryCount
	e.state &^= offering | offered
	if e.state&acquired == 0 { // an acquired message may have gone to a resuming consumer since, which has set its suspect count
		e.setSuspect(max(e.suspect(), op.Suspect))
	}
	q.annotate(b, i, op.Seq, q.movedAnnotations(op))
}

// applyEnqueue applies an Enqueue: it inserts the message unless this queue proposed it, records
// its duplicate id and makes it available. It may evict the payload from memory.
func (q *Queue) applyEnqueue(s Seq, m *Message) {
	b, i := q.index.find(s)
	if b == nil {
		b, i = q.insert(s, m, enqueuing)
		q.nextSeq = max(q.nextSeq, s+1)
		q.scanFrom(s)
	}
	b.entries[i].state &^= enqueuing
	if m.Duplicate != 0 {
		delete(q.proposedIDs, m.Duplicate)
		q.duplicates.add(m.Duplicate)
	}
	q.stats.Enqueued++
	q.stats.EnqueuedSize += uint64(m.Size)
	q.makeAvailable(b, i, s)
	if s < q.lastApplied {
		q.returnLog.add(q, visit{seq: s}) // consumers may already have passed its position
	}
	q.lastApplied = max(q.lastApplied, s)
	if q.count > maxCachedDepth && q.state.Memory > 0 && m.Durable && q.Definition.Durable {
		q.evict(b, i)
	}
	q.maybeEvict(b, i)
}

// withdrawEnqueue undoes a proposed Enqueue by deleting the message.
func (q *Queue) withdrawEnqueue(s Seq, m *Message) {
	if b, i := q.index.find(s); b != nil {
		delete(q.proposedIDs, m.Duplicate)
		q.count--
		q.inserted--
		q.size -= int64(m.Size)
		if x := q.values(); x != nil {
			x.forgetValue(s, true)
		}
		q.deleteEntry(b, i, s)
	}
}

// applyDequeue applies a Dequeue, which deletes the message.
func (q *Queue) applyDequeue(s Seq, r Reason) {
	b, i := q.index.find(s)
	if b == nil {
		return
	}
	e := &b.entries[i]
	q.uncountSettling(e)
	if e.state&dequeuing == 0 {
		q.makeUnavailable(b, i, s, dequeuing)
		q.count--
		q.size -= int64(e.size)
	} else {
		q.leaving--
	}
	if e.state&acquired != 0 {
		q.stats.Acquired--
	}
	if r == Replaced {
		q.ensureExtras().replaced++
	} else {
		q.stats.Dequeued[r]++
	}
	q.stats.DequeuedSize += uint64(e.size)
	q.deleteEntry(b, i, s)
}

// withdrawDequeue undoes a proposed Dequeue, which makes the message available again.
func (q *Queue) withdrawDequeue(s Seq) {
	if b, i := q.index.find(s); b != nil {
		e := &b.entries[i]
		q.uncountSettling(e)
		e.state &^= dequeuing
		q.count++
		q.leaving--
		q.size += int64(e.size)
		q.makeAvailable(b, i, s)
		q.returnLog.add(q, visit{seq: s})
	}
}
