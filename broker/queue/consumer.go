package queue

// A Consumer takes or browses the messages of a queue. It gets the available messages by priority level, then in arrival order.
//
// A consumer with Match tests each message once, and again if another consumer has released it since.
type Consumer struct {
	Browse bool                // the consumer sees each message once, and leaves it in the queue
	Match  func(*Message) bool // nil matches all messages; the message is only valid during the call

	// Relay marks a consumer that stays attached while the clients behind it come and go. It keeps a message group, or the role of
	// the active consumer, only while it has unsettled messages.
	Relay bool

	// Reach, unless nil, is the highest sequence number of a durable message that the consumer may get. See [Consumer.Beyond].
	Reach *Seq

	queue       *Queue
	position    int                 // index in queue.consumers
	cursors     *[priorities]cursor // by priority; nil for a consumer that never skips a message
	returnsRead uint64              // how far the consumer has read queue.returnLog
	notHere     map[Seq]struct{}    // messages that it has returned as undeliverable-here
	pruned      int                 // size of notHere after dequeued messages were last pruned from it
	groups      map[*group]struct{} // the message groups that it owns
	roleRank    rank                // of its claim, while it is the active consumer

	awaits, proposed bool // see Awaits
	beyond           Seq  // see Beyond
}

// A cursor is a consumer's position among the messages of one priority. The consumer has seen all messages before next, except
// those in revisit.
type cursor struct {
	next    Seq
	revisit seqHeap
}

// Attach adds a consumer to the queue.
func (q *Queue) Attach(c *Consumer) {
	c.queue, c.position = q, len(q.consumers)
	q.consumers = append(q.consumers, c)
	if c.Browse || c.Match != nil {
		c.resetCursors()
	}
}

// Detach removes a consumer. The caller must still release or remove the messages that it has acquired.
func (q *Queue) Detach(c *Consumer) {
	if c.queue != q {
		return
	}
	last := len(q.consumers) - 1
	q.consumers[c.position], q.consumers[last].position = q.consumers[last], c.position
	q.consumers[last] = nil
	q.consumers = q.consumers[:last]
	if c.cursors != nil && !c.Browse {
		q.returnLog.readers--
	}
	if q.active == c {
		q.active = nil
	}
	q.disownGroups(c)
	c.queue, c.cursors, c.notHere = nil, nil, nil
}

// resetCursors gives c cursors that point at the start of the queue.
func (c *Consumer) resetCursors() {
	if c.queue.returnLog == nil {
		c.queue.returnLog = &returnLog{}
	}
	if c.cursors == nil && !c.Browse {
		c.queue.returnLog.readers++
	}
	c.cursors = &[priorities]cursor{}
	c.returnsRead = c.queue.returnLog.end()
}

// exclude keeps c from getting message s again.
func (c *Consumer) exclude(s Seq) {
	if c.queue == nil {
		return
	}
	if c.notHere == nil {
		c.notHere = map[Seq]struct{}{}
		if c.cursors == nil {
			c.resetCursors()
		}
	}
	if len(c.notHere) > 2*c.pruned+64 {
		for old := range c.notHere {
			if b, _ := c.queue.index.find(old); b == nil {
				delete(c.notHere, old)
			}
		}
		c.pruned = len(c.notHere)
	}
	c.notHere[s] = struct{}{}
}

// Next acquires the next message for c; a browser only sees it. It returns false if no message is available to c, and in four
// cases in which the caller must act and try again: the payload is not in memory (see Missing), the message must be offered first
// (see Awaits) or is beyond Reach (see Beyond), or the work budget is used up (see [State.Tired]).
func (c *Consumer) Next() (Seq, Message, bool) {
	q := c.queue
	c.awaits, c.beyond = false, 0
	if q == nil || q.gone || (q.Definition.SingleActiveConsumer && !c.activate()) {
		return 0, Message{}, false
	}
	c.catchUp()
	for !q.state.Tired() {
		s, priority, ok := c.candidate()
		if !ok || q.isHeld(s, priority) {
			return 0, Message{}, false
		}
		b, i := q.index.find(s)
		g := c.findGroup(b, i, s)
		takes := g == nil || g.admits(c)
		if !takes {
			q.passOver(c, g, s)
		} else if b.payload(i) == nil && b.entries[i].size > 0 {
			return 0, Message{}, false
		}
		takes = takes && c.matches(b, i, s)
		if st := b.entries[i].state; takes && q.Offers() && st&offered == 0 && !c.Browse {
			c.awaits, c.proposed = true, st&offering != 0
			return 0, Message{}, false
		}
		if takes && c.Reach != nil && s > *c.Reach && b.entries[i].state&durable != 0 {
			c.beyond = s
			return 0, Message{}, false
		}
		if c.cursors != nil {
			c.cursors[priority].markSeen(s)
		}
		switch {
		case !takes:
			q.state.skipped++
			q.maybeEvict(b, i)
		case c.Browse:
			m := q.messageAt(b, i, s)
			q.maybeEvict(b, i)
			return s, m, true
		default:
			if g != nil {
				q.assignGroup(c, g, s)
			}
			return s, q.acquire(b, i, s), true
		}
	}
	return 0, Message{}, false
}

// matches reports whether c wants message s, which is entry i of b: Match accepts it, and c has not returned it as
// undeliverable-here.
func (c *Consumer) matches(b *block, i int, s Seq) bool {
	if _, excluded := c.notHere[s]; excluded {
		return false
	}
	if c.Match == nil {
		return true
	}
	m := &c.queue.state.matchArg
	*m = c.queue.messageAt(b, i, s)
	ok := c.Match(m)
	*m = Message{}
	return ok
}

// candidate returns the first available message, in delivery order, that c has not seen.
func (c *Consumer) candidate() (s Seq, priority int, ok bool) {
	root := c.queue.index.root
	if root == nil {
		return 0, 0, false
	}
	low, high := c.queue.Definition.priorityRange()
	for p := priorities - 1; p >= 0; p-- {
		if ok && min(max(p, low), high) != min(max(priority, low), high) {
			break
		}
		if root.has[p] == 0 {
			continue
		}
		if first, there := c.firstUnseen(p); there && (!ok || first < s) {
			s, priority, ok = first, p, true
		}
	}
	return s, priority, ok
}

// firstUnseen returns the first available message of one priority that c has not seen.
func (c *Consumer) firstUnseen(priority int) (Seq, bool) {
	index := &c.queue.index
	if c.cursors == nil {
		return index.next(priority, 0)
	}
	k := &c.cursors[priority]
	for len(k.revisit) > 0 {
		if b, i := index.find(k.revisit[0]); b != nil && b.entries[i].available() {
			return k.revisit[0], true
		}
		k.revisit.pop()
	}
	return index.next(priority, k.next)
}

// markSeen moves the cursor past s, which firstUnseen has returned.
func (k *cursor) markSeen(s Seq) {
	if len(k.revisit) == 0 {
		k.next = s + 1
		return
	}
	for len(k.revisit) > 0 && k.revisit[0] == s {
		k.revisit.pop()
	}
}

// priorityRange returns the range of distinct priorities. Priorities below low are treated as low, and those above high as high
// (AMQP 1.0 part 3 §3.2.1).
func (d *Definition) priorityRange() (low, high int) {
	n := min(max(1, d.Priorities), priorities)
	return 5 - (n+1)/2, 4 + n/2
}

// level returns the level that a priority belongs to.
func (d *Definition) level(priority int) int {
	low, high := d.priorityRange()
	return min(max(priority, low), high)
}

// Missing appends to b the messages whose payloads are only in the store, out of c's next most messages of the same priority. Once
// the caller has passed the payloads to [Queue.Load], Next can continue. Missing may be called in advance, to prefetch.
func (c *Consumer) Missing(b []Seq, most int) []Seq {
	if c.queue == nil || c.queue.gone || c.Standby() {
		return b
	}
	c.catchUp()
	s, priority, ok := c.candidate()
	for ; ok && most > 0; most-- {
		if blk, i := c.queue.index.find(s); blk.payload(i) == nil && blk.entries[i].size > 0 {
			b = append(b, s)
		}
		s, ok = c.queue.index.next(priority, s+1)
	}
	return b
}

// A returnLog lists the messages that became available again, for the consumers whose cursors have passed them.
type returnLog struct {
	readers int    // consumers that read the log
	from    uint64 // position of seqs[0] in the log
	seqs    []Seq
}

func (r *returnLog) end() uint64 { return r.from + uint64(len(r.seqs)) }

// add records that a message is available again. The log is trimmed to about twice the queue's depth; a consumer that falls further
// behind restarts from the head of the queue.
func (r *returnLog) add(q *Queue, s Seq) {
	if r == nil || r.readers == 0 {
		return
	}
	if len(r.seqs) == cap(r.seqs) && len(r.seqs) >= 64 {
		known := r.end()
		for _, c := range q.consumers {
			if c.cursors != nil && !c.Browse {
				known = min(known, c.returnsRead)
			}
		}
		if most := max(1024, 2*int(q.count)); r.end()-known > uint64(most) {
			known = r.end() - uint64(most)/2
		}
		if known > r.from {
			n := copy(r.seqs, r.seqs[known-r.from:])
			r.from, r.seqs = known, r.seqs[:n]
		}
	}
	r.seqs = append(r.seqs, s)
}

// catchUp reads the return log, and queues the returned messages that c has passed for another visit.
func (c *Consumer) catchUp() {
	r := c.queue.returnLog
	if c.cursors == nil || c.Browse || c.returnsRead == r.end() {
		return
	}
	if c.returnsRead < r.from {
		c.resetCursors()
		return
	}
	for _, s := range r.seqs[c.returnsRead-r.from:] {
		b, i := c.queue.index.find(s)
		if b == nil {
			continue
		}
		if k := &c.cursors[b.entries[i].priority()]; s < k.next {
			if len(k.revisit) > 2*int(c.queue.count)+64 {
				c.resetCursors()
				return
			}
			k.revisit.push(s)
		}
	}
	c.returnsRead = r.end()
}

// seqHeap is a min-heap.
type seqHeap []Seq

func (h *seqHeap) push(s Seq) {
	a := append(*h, s)
	i := len(a) - 1
	for ; i > 0 && a[(i-1)/2] > s; i = (i - 1) / 2 {
		a[i] = a[(i-1)/2]
	}
	a[i] = s
	*h = a
}

func (h *seqHeap) pop() {
	a := *h
	s := a[len(a)-1]
	a = a[:len(a)-1]
	for i := 0; len(a) > 0; {
		child := 2*i + 1
		if child+1 < len(a) && a[child+1] < a[child] {
			child++
		}
		if child >= len(a) || a[child] >= s {
			a[i] = s
			break
		}
		a[i] = a[child]
		i = child
	}
	*h = a
}
