package queue

import "math"

// A Consumer takes or browses the messages of a queue. It gets the available messages by priority
// level, then in arrival order.
//
// A consumer with Match tests each message once, and again if another consumer has released it
// since.
type Consumer struct {
	Browse bool                // the consumer sees each message once, and leaves it in the queue
	Match  func(*Message) bool // nil matches all messages; the message is only valid during the call

	// Masks, unless nil, let the consumer skip a message without reading its payload. The queue
	// keeps a 64-bit summary (signature) of the payload, and Match can accept the message only if
	// that has all the bits of one mask. Masks need [Queue.SetSigner].
	Masks []uint64

	Owner any // any value that the caller wants to associate with the consumer

	// Relay marks a consumer that stays attached while the clients behind it come and go. It keeps
	// a message group, or the role of the active consumer, only while it has unsettled messages.
	Relay bool

	// Reach, unless nil, is the highest sequence number of a durable message that the consumer may
	// get. See [Consumer.Beyond].
	Reach *Seq

	queue       *Queue
	position    int                 // index in queue.consumers
	cursors     *cursors            // its position in each priority; nil for a consumer that never skips a message
	returnsRead uint64              // how far the consumer has read queue.returnLog
	notHere     map[Seq]struct{}    // messages that it has returned as undeliverable-here
	excluded    Seq                 // one message of notHere; while it is in the queue, the map need not be searched
	pruned      int                 // size of notHere after dequeued messages were last pruned from it
	groups      map[*group]struct{} // the message groups that it owns
	roleRank    rank                // decides whether a consumer that resumes a lost link takes the active role from it

	watches   bool // it takes no messages, and only observes new ones for a Watcher
	exhausted bool // the last Next found no message; see Exhausted
	proposed  bool // the operation that records the delivery of awaited is already proposed; see Awaits
	awaited   Seq  // the message whose delivery must be stored before the consumer gets it; 0 = none
	beyond    Seq  // the message that the last Next did not acquire because it is above Reach; 0 = none
}

// Consumers returns the attached consumers. The caller must not change or keep the result.
func (q *Queue) Consumers() []*Consumer { return q.consumers }

// Attach adds a consumer to the queue.
func (q *Queue) Attach(c *Consumer) {
	c.queue, c.position = q, len(q.consumers)
	q.consumers = append(q.consumers, c)
	if c.Browse || c.Match != nil {
		c.resetCursors()
	}
}

// Detach removes a consumer. The caller must still release or remove the messages that it has
// acquired.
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
	c.notHere[s], c.excluded = struct{}{}, s
}

// HasExclusions reports whether c has returned a message as undeliverable-here that is still in the
// queue.
func (c *Consumer) HasExclusions() bool {
	if c.notHere == nil {
		return false
	}
	if b, _ := c.queue.index.find(c.excluded); b != nil {
		return true
	}
	for s := range c.notHere {
		if b, _ := c.queue.index.find(s); b != nil {
			c.excluded = s
			return true
		}
		delete(c.notHere, s)
	}
	c.notHere, c.pruned = nil, 0
	return false
}

// Exhausted reports whether the last Next has found no message for c, as opposed to one that it
// could not acquire yet.
func (c *Consumer) Exhausted() bool { return c.exhausted }

// Next acquires the next message for c; a browser only sees it. It returns false if no message is
// available to c, and in four cases in which the caller must act and try again: the payload is not
// in memory (see Missing), the message must first be stored as about to be delivered (see Awaits)
// or has a higher sequence number than Reach allows (see Beyond), or consumers have skipped too
// many messages in one go (see [State.Tired]).
func (c *Consumer) Next() (Seq, Message, bool) {
	q := c.queue
	c.exhausted, c.awaited, c.beyond = false, 0, 0
	if q == nil || q.gone || (q.Definition.SingleActiveConsumer && !c.activate()) {
		return 0, Message{}, false
	}
	c.catchUp()
	for !q.state.Tired() {
		s, priority, result := c.candidate(c.cursors)
		if c.exhausted = result == notFound; result != found || q.isHeld(s, priority) {
			return 0, Message{}, false
		}
		b, i := q.index.find(s)
		id := q.readGroup(b, i)
		refusing := c.refusingGroup(id)
		takes := refusing == nil && !c.isRuledOut(b, i)
		if takes && b.lacksPayload(i) {
			return 0, Message{}, false
		}
		takes = takes && c.matches(b, i, s)
		if st := b.entries[i].state; takes && q.Offers() && st&offered == 0 && !c.Browse {
			c.awaited, c.proposed = s, st&offering != 0
			return 0, Message{}, false
		}
		if takes && c.Reach != nil && s > *c.Reach && b.entries[i].state&durable != 0 {
			c.beyond = s
			return 0, Message{}, false
		}
		if c.cursors == nil && !takes {
			c.resetCursors()
		}
		if c.cursors != nil {
			c.cursors[priority].markSeen(s, refusing)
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
			if id != 0 {
				q.assignGroup(c, s, id)
			}
			return s, q.acquire(b, i, s), true
		}
	}
	return 0, Message{}, false
}

// refusingGroup returns the message group of that id if c may not get its messages now, and
// otherwise nil. That is so while the group belongs to another consumer, or waits for a delayed
// message or for a previous owner's unsettled ones. Groups do not apply to browsers.
func (c *Consumer) refusingGroup(id uint64) *group {
	if g := c.queue.groups.find(id); !c.Browse && !g.admits(c) {
		return g
	}
	return nil
}

// matches reports whether c wants message s, which is entry i of b: Match accepts it, and c has not
// returned it as undeliverable-here.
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
	if !ok && c.Masks != nil {
		c.queue.sign(b, i, s)
	}
	return ok
}

// priorityRange returns the range of distinct priorities. Priorities below low are treated as low,
// and those above high as high (AMQP 1.0 part 3 §3.2.1).
func (d *Definition) priorityRange() (low, high int) {
	n := min(max(1, d.Priorities), priorities)
	return 5 - (n+1)/2, 4 + n/2
}

// level maps a message's priority to one of the queue's priority levels, by clamping it to the
// range that the queue distinguishes. Deletions that are sent first have a level above that range.
func (q *Queue) level(priority int) int {
	if priority == deletionPriority && q.sendsDeletionsFirst() {
		return priority
	}
	low, high := q.Definition.priorityRange()
	return min(max(priority, low), high)
}

// Overtaken reports whether the oldest available message waits behind a message of a higher
// priority level.
func (q *Queue) Overtaken() bool {
	var oldest Seq
	level, highest := -1, -1
	for priority := range priorities {
		if s, found := q.index.next(priority, 0); found {
			highest = q.level(priority)
			if level < 0 || s < oldest {
				oldest, level = s, highest
			}
		}
	}
	return level < highest
}

// Missing appends to b the messages whose payloads are only in the store, out of the next most
// messages of the same priority that c may want. Once the caller has passed the payloads to
// [Queue.Load], Next can continue. Missing may be called in advance, to prefetch.
func (c *Consumer) Missing(b []Seq, most int) []Seq {
	q := c.queue
	if q == nil || q.gone || c.Standby() {
		return b
	}
	c.catchUp()
	mayWant := func(b *block, i int, _ Seq) bool {
		return !c.isRuledOut(b, i) && c.refusingGroup(b.knownGroup(i)) == nil
	}
	s, priority, result := c.candidate(c.cursors)
	for ; result == found && most > 0; most-- {
		if blk, i := q.index.find(s); blk.lacksPayload(i) {
			b = append(b, s)
		}
		s, result = q.search(priority, s+1, math.MaxUint64, mayWant)
	}
	return b
}
