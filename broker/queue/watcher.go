package queue

// A Watcher sees each message that becomes available in a queue, so that the caller can wake only
// the idle consumers that may want it, instead of asking all of them. Those consumers must be
// [Consumer.Exhausted]. A queue has at most one Watcher.
type Watcher struct{ c Consumer }

// Watch returns a watcher for the messages that become available from now on. The caller must close
// it.
func (q *Queue) Watch() *Watcher {
	w := &Watcher{Consumer{queue: q, watches: true}}
	w.c.resetCursors()
	for p := range w.c.cursors {
		w.c.cursors[p].next = q.lastApplied + 1
	}
	q.returnLog.watcher = &w.c
	return w
}

// Close ends the watch.
func (w *Watcher) Close() {
	r := w.c.queue.returnLog
	r.watcher = nil
	r.readers--
}

// Next returns the next newly available message or, if its group has an owner, that consumer
// instead. It skips a message whose group currently admits no consumer, and returns it once the
// group reopens. The message has its payload if needsPayload is set. ok is false if there is no
// message, if the work budget is used up (see [State.Tired]), or if a payload is missing (see
// Missing).
func (w *Watcher) Next(needsPayload bool) (m Message, owner *Consumer, ok bool) {
	c, q := &w.c, w.c.queue
	if c.exhausted = q.gone; q.gone {
		return Message{}, nil, false
	}
	c.catchUp()
	for !q.state.Tired() {
		s, priority, result := c.candidate(c.cursors)
		if c.exhausted = result == notFound; result != found {
			break
		}
		b, i := q.index.find(s)
		id := q.readGroup(b, i)
		g := q.groups.find(id)
		if known := id != 0 || b.entries[i].state&noGroup != 0; g == nil && (needsPayload || !known) && b.lacksPayload(i) {
			break
		}
		c.cursors[priority].markSeen(s, g)
		if m = q.messageAt(b, i, s); needsPayload && q.extras != nil && q.extras.sign != nil && m.Payload != nil {
			q.sign(b, i, s) // the signature lets sleeping consumers skip the message without its payload
		}
		q.maybeEvict(b, i)
		switch {
		case g == nil:
			return m, nil, true
		case g.owner != nil && g.admits(g.owner):
			return Message{}, g.owner, true
		}
		q.state.skipped++
	}
	return Message{}, nil, false
}

// Exhausted reports whether the watcher's last search found no new message; see
// [Consumer.Exhausted].
func (w *Watcher) Exhausted() bool { return w.c.exhausted }

// Missing lists the next messages whose payloads must be read from the store before the watcher can
// continue; see [Consumer.Missing].
func (w *Watcher) Missing(b []Seq, most int) []Seq { return w.c.Missing(b, most) }
