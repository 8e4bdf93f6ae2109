package queue

// A Consumer takes messages of a queue, or looks at them. It gets those that wait by priority, then as they came.
//
// One with Match tests each message once, and again when it came back after another consumer had it.
type Consumer struct {
	Browse bool                // it leaves the messages where they are, and sees each once
	Match  func(*Message) bool // nil takes all; the message is valid during the call

	queue   *Queue
	at      int                 // in queue.consumers
	cursors *[priorities]cursor // nil while there is nothing to remember
	caught  uint64              // the returned messages that it knows of
	notHere map[Seq]struct{}
	pruned  int // how many there were in notHere after those that are gone were taken out

	awaits, proposed bool // see Awaits
}

// A cursor is how far a consumer is with the messages of a priority: of those before at, it has still to see the ones
// in again.
type cursor struct {
	at    Seq
	again seqHeap
}

// Attach lets c have messages.
func (q *Queue) Attach(c *Consumer) {
	c.queue, c.at = q, len(q.consumers)
	q.consumers = append(q.consumers, c)
	if c.Browse || c.Match != nil {
		c.remember()
	}
}

// Detach ends that. What c has acquired is still to be released or removed.
func (q *Queue) Detach(c *Consumer) {
	if c.queue != q {
		return
	}
	last := len(q.consumers) - 1
	q.consumers[c.at], q.consumers[last].at = q.consumers[last], c.at
	q.consumers[last] = nil
	q.consumers = q.consumers[:last]
	if c.cursors != nil && !c.Browse {
		q.returned.readers--
	}
	c.queue, c.cursors, c.notHere = nil, nil, nil
}

// remember gives c cursors, at the start.
func (c *Consumer) remember() {
	if c.cursors == nil && !c.Browse {
		c.queue.returned.readers++
	}
	c.cursors = &[priorities]cursor{}
	c.caught = c.queue.returned.end()
}

// exclude keeps a message from c.
func (c *Consumer) exclude(s Seq) {
	if c.queue == nil {
		return
	}
	if c.notHere == nil {
		c.notHere = map[Seq]struct{}{}
		if c.cursors == nil {
			c.remember()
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

// Next acquires the next message that c may have; one that browses only sees it. There is none also when it is not
// in memory: then Missing is to be asked. Nor is there while c awaits an offer.
// When the state is tired it may have to be asked again.
func (c *Consumer) Next() (Seq, Message, bool) {
	q := c.queue
	c.awaits = false
	if q == nil || q.gone {
		return 0, Message{}, false
	}
	c.catchUp()
	for !q.state.Tired() {
		s, priority, ok := c.candidate()
		if !ok || q.holds(s, priority) {
			return 0, Message{}, false
		}
		b, i := q.index.find(s)
		if b.payload(i) == nil && b.entries[i].size > 0 {
			return 0, Message{}, false
		}
		takes := c.takes(b, i, s)
		if st := b.entries[i].state; takes && q.Offers() && st&offered == 0 && !c.Browse {
			c.awaits, c.proposed = true, st&offering != 0
			return 0, Message{}, false
		}
		if c.cursors != nil {
			c.cursors[priority].pass(s)
		}
		switch {
		case !takes:
			q.state.passed++
			q.ease(b, i)
		case c.Browse:
			m := q.message(b, i, s)
			q.ease(b, i)
			return s, m, true
		default:
			return s, q.acquire(b, i, s), true
		}
	}
	return 0, Message{}, false
}

func (c *Consumer) takes(b *block, i int, s Seq) bool {
	if _, excluded := c.notHere[s]; excluded {
		return false
	}
	if c.Match == nil {
		return true
	}
	m := &c.queue.state.tested
	*m = c.queue.message(b, i, s)
	ok := c.Match(m)
	*m = Message{}
	return ok
}

// candidate is the first message that waits and that c has not seen.
func (c *Consumer) candidate() (s Seq, priority int, ok bool) {
	root := c.queue.index.root
	if root == nil {
		return 0, 0, false
	}
	low, high := c.queue.Definition.levels()
	for p := priorities - 1; p >= 0; p-- {
		if ok && min(max(p, low), high) != min(max(priority, low), high) {
			break
		}
		if root.has[p] == 0 {
			continue
		}
		if first, there := c.first(p); there && (!ok || first < s) {
			s, priority, ok = first, p, true
		}
	}
	return s, priority, ok
}

// first is the first message of a priority that waits and that c has not seen.
func (c *Consumer) first(priority int) (Seq, bool) {
	index := &c.queue.index
	if c.cursors == nil {
		return index.next(priority, 0)
	}
	k := &c.cursors[priority]
	for len(k.again) > 0 {
		if b, i := index.find(k.again[0]); b != nil && b.entries[i].waits() {
			return k.again[0], true
		}
		k.again.pop()
	}
	return index.next(priority, k.at)
}

// pass notes that the first message has been seen.
func (k *cursor) pass(s Seq) {
	if len(k.again) == 0 {
		k.at = s + 1
		return
	}
	for len(k.again) > 0 && k.again[0] == s {
		k.again.pop()
	}
}

// levels are the priorities up to which, and from which on, all are the same level (AMQP 1.0 part 3 §3.2.1).
func (d *Definition) levels() (low, high int) {
	n := min(max(1, d.Priorities), priorities)
	return 5 - (n+1)/2, 4 + n/2
}

// level returns the level that a priority belongs to.
func (d *Definition) level(priority int) int {
	low, high := d.levels()
	return min(max(priority, low), high)
}

// Missing appends the messages that c is to have next and whose payloads only the store has, looking at most at so
// many. When they were read and given to Load, Next goes on. It can be asked ahead of need.
func (c *Consumer) Missing(b []Seq, most int) []Seq {
	if c.queue == nil || c.queue.gone {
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

// returns is which messages came back, for the consumers that have passed them.
type returns struct {
	readers int // consumers that have to know
	from    uint64
	seqs    []Seq
}

func (r *returns) end() uint64 { return r.from + uint64(len(r.seqs)) }

// add notes that a message came back. Who does not look for long starts again: then there are more messages to tell of
// than there are in the queue.
func (r *returns) add(q *Queue, s Seq) {
	if r.readers == 0 {
		return
	}
	if len(r.seqs) == cap(r.seqs) && len(r.seqs) >= 64 {
		known := r.end()
		for _, c := range q.consumers {
			if c.cursors != nil && !c.Browse {
				known = min(known, c.caught)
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

// catchUp learns which of the messages that c has passed came back.
func (c *Consumer) catchUp() {
	r := &c.queue.returned
	if c.cursors == nil || c.Browse || c.caught == r.end() {
		return
	}
	if c.caught < r.from {
		c.remember()
		return
	}
	for _, s := range r.seqs[c.caught-r.from:] {
		b, i := c.queue.index.find(s)
		if b == nil {
			continue
		}
		if k := &c.cursors[b.entries[i].priority]; s < k.at {
			if len(k.again) > 2*int(c.queue.count)+64 {
				c.remember()
				return
			}
			k.again.push(s)
		}
	}
	c.caught = r.end()
}

// seqHeap has the lowest first.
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
