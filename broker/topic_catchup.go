package broker

import (
	"slices"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// A new subscription "catches up": it reads the retained values of its topics in the order of their
// publication, as fast as its consumers take them (QUEUE 7.15). Until it has reached the end of a
// topic's values, that topic's publishes give it no value. It reads those too, so it misses no
// current value, and gets none after a newer one.
//
// Its position is queue.Definition.CatchUp, which changes in the batch that enqueues the copies. A
// wildcard subscription reads its topics in the order of their names.

// catchUpState is the part of a subscription's catching up that is not stored.
type catchUpState struct {
	// liveFrom has, for the values of a topic, the first sequence number that was published after the
	// subscription began. The copies of earlier ones are marked as retained.
	liveFrom     map[*node]queue.Seq
	awaitsValues bool // the subscription is among the readers of a topic's retention
	isCopying    bool // the store has yet to commit the latest copies
}

// firstPosition returns where a new subscription s to the topic starts to catch up, or nil if it can
// have no retained values.
func (t *topic) firstPosition(k *core, s *queue.Subscription) *queue.CatchUp {
	switch {
	case t.retained.values == nil && k.topics.retaining.IsEmpty(): // before s is read, because every idle forwarder asks at each tick
		return nil
	case s.Retained:
		return nil
	case s.Wildcard && !k.topics.retaining.IsEmpty():
		return &queue.CatchUp{Topic: t.name[:min(int(s.Within), len(t.name))]}
	case t.retained.values != nil:
		return &queue.CatchUp{Topic: t.name}
	}
	return nil
}

// mayGetRetained reports whether s is a subscription that gets the messages of a topic with retained
// values. s may be nil.
func (s *subscription) mayGetRetained(k *core) bool {
	return s != nil && s.topic.firstPosition(k, &s.n.q.Definition.Subscription) != nil
}

// restartCatchUp gives a subscription the retained values again, if there may be any, behind the
// messages that it has. s may be nil.
func (s *subscription) restartCatchUp(k *core) {
	if s.mayGetRetained(k) {
		s.liveFrom = nil
		s.moveTo(k, k.batchFor(s.n, true), s.topic.firstPosition(k, &s.n.q.Definition.Subscription))
	}
}

// readsLater reports whether the subscription will get the topic's next value by catching up, and
// then notes that this value is a live one.
func (s *subscription) readsLater(t *topic) bool {
	if at := s.n.q.Definition.CatchUp; at == nil || t.name < at.Topic {
		return false
	}
	if values := t.retained.values; s.liveFrom[values] == 0 {
		if s.liveFrom == nil {
			s.liveFrom = map[*node]queue.Seq{}
		}
		s.liveFrom[values] = values.q.Next()
	}
	return true
}

// moveTo proposes a new position in b. nil ends the catching up.
func (s *subscription) moveTo(k *core, b *batch, at *queue.CatchUp) {
	d := *s.n.q.Definition
	d.CatchUp = at
	b.ops, _ = s.n.q.Set(b.ops, &d) // the caller has checked that the subscription exists
	s.n.schedule(k)
	if at == nil {
		s.liveFrom = nil
	}
}

// expectsValues reports whether s is a subscription that is about to get further retained values. s
// may be nil.
func (s *subscription) expectsValues(k *core) bool {
	return s != nil && s.mayCatchUp(k) && s.needsValues(k) && s.hasSpaceForValues(k)
}

func (s *subscription) mayCatchUp(k *core) bool {
	n := s.n
	return n.q.Definition.CatchUp != nil && n.role == queue.Live && n.q.Definition.Role == queue.Live &&
		!n.q.Gone() && !n.storeFailed(k) && !k.closed && n.handoverDeadline == 0
}

// needsValues reports whether the subscription's consumers are about to run out of messages. A
// declared subscription may have browsers and consumers with selectors, which need all values.
func (s *subscription) needsValues(k *core) bool {
	q := s.n.q
	if q.Definition.Subscription.Declared && q.Definition.Forward.To == "" {
		return true
	}
	return q.Available() == 0 || (q.Available() <= int64(k.chunkMessages()) && q.Stats().Size < readAheadBytes)
}

// hasSpaceForValues reports whether the subscription may take one more retained value. Catching up
// leaves half of each limit and quota free, so that it pauses no publisher.
func (s *subscription) hasSpaceForValues(k *core) bool {
	n := s.n
	return n.q.IsEmpty() || (n.q.HasSpareSpace() && n.hasSpareMemory(k, 0) && n.hasSpareDisk(k, 0) && !(k.diskFull && n.q.Definition.Durable))
}

// catchUp copies the next chunk of retained values to the subscription, if it needs them.
func (s *subscription) catchUp(k *core) {
	n := s.n
	if !s.mayCatchUp(k) || s.awaitsValues || s.isCopying || !s.needsValues(k) {
		return
	}
	if k.work >= k.maxDispatchWork() {
		n.deferService(k)
		return
	}
	c := valueChunk{s: s, at: *n.q.Definition.CatchUp, workLimit: k.work + k.chunkMessages()}
	isComplete := c.readTopics(k)
	if !isComplete && c.at == *n.q.Definition.CatchUp {
		return
	}
	b := c.batch(k)
	if isComplete {
		s.moveTo(k, b, nil)
	} else {
		s.moveTo(k, b, &c.at)
	}
	if b == k.storeBatch && c.size > 0 { // one chunk at a time, because the commits of other clients wait behind it
		s.isCopying = true
		b.callbacks = append(b.callbacks, func(error) { s.isCopying = false })
	}
}

// A valueChunk is one step of a subscription's catching up, under one hold of the lock.
type valueChunk struct {
	s         *subscription
	at        queue.CatchUp
	workLimit int
	size      int // the bytes of the values that it has read
}

func (c *valueChunk) batch(k *core) *batch { return k.batchFor(c.s.n, true) }

// isFull reports whether the chunk has done its share of work. Every chunk changes the position.
func (c *valueChunk) isFull(k *core) bool {
	return (k.work >= c.workLimit || c.size >= readAheadBytes) && c.at != *c.s.n.q.Definition.CatchUp
}

// readTopics reads the values of the subscription's topics from c.at, and reports whether it has
// reached the end of the last one.
func (c *valueChunk) readTopics(k *core) (isComplete bool) {
	s := c.s
	if s.audience.wildcard == nil {
		return c.readValues(k, s.topic)
	}
	for t := range k.topics.retaining.From(c.at.Topic, s.audience.wildcard.within) {
		if t.name != c.at.Topic {
			c.at = queue.CatchUp{Topic: t.name}
		}
		k.work++
		if c.isFull(k) {
			return false
		}
		if t.node != nil && t.reaches(k, s) && !c.readValues(k, t.topic) {
			return false
		}
	}
	return true
}

// reaches reports whether s is a subscription to the topic, or to a wildcard that matches it.
func (t *topic) reaches(k *core, s *subscription) bool {
	return slices.Contains(t.audiences(k, t.node), s.audience)
}

// readValues copies the values of one topic from c.at, and reports whether it has reached their end.
func (c *valueChunk) readValues(k *core, t *topic) (isComplete bool) {
	s, values := c.s, t.retained.values
	if values == nil || t.node == nil || values.storeFailed(k) || (values.role != queue.Live && !values.isArriving(k)) {
		return true
	}
	for seq, ok := values.q.From(c.at.Next); t.retained.isReadable(); seq, ok = values.q.From(seq + 1) {
		if !ok {
			return true
		}
		if c.isFull(k) || !s.hasSpaceForValues(k) {
			return false
		}
		m, _ := values.q.Get(seq)
		if m.Payload == nil && !values.q.Leaving(seq) && values.prefetch(k, values.missingFrom(k, seq), &values.loading) {
			break
		}
		k.work++
		if !values.q.Leaving(seq) {
			c.copy(k, t, seq, m)
		}
		c.at.Next = seq + 1
	}
	s.awaitsValues, t.retained.readers = true, append(t.retained.readers, s)
	values.schedule(k) // after a restart, that starts the scan of their keys
	return false
}

// missingFrom returns a function that lists the next messages from seq whose payloads only the store
// has, for node.prefetch.
func (n *node) missingFrom(k *core, seq queue.Seq) func([]queue.Seq, int) []queue.Seq {
	return func(missing []queue.Seq, _ int) []queue.Seq {
		for at, ok, left := seq, true, k.chunkMessages(); ok && left > 0; left-- {
			if n.awaitsPayload(at) {
				missing = append(missing, at)
			}
			at, ok = n.q.From(at + 1)
		}
		return missing
	}
}

// copy gives the subscription the retained value m of a topic, if it matches and has not expired.
func (c *valueChunk) copy(k *core, t *topic, seq queue.Seq, m queue.Message) {
	s, values := c.s, t.retained.values
	c.size += int(m.Size)
	k.work += int(m.Size >> 14)
	if values.q.IsProposed(seq) { // no consumer may get the copy before the value is committed
		k.batchForAll([]*node{values, s.n}, m.Durable)
	} else {
		values.q.Ease(seq)
	}
	if from := s.liveFrom[values]; from == 0 || seq < from {
		m.Payload = payload.AsRetained(m.Payload)
		m.Size, m.Suspect = uint32(len(m.Payload)), 0
	}
	if !s.selectsValue(k, &m) {
		return
	}
	m.Arrived = k.now // the value has not waited for a consumer, so the subscription's TTL starts now
	m = (&publication{topic: t.node, m: m, isRetained: true}).copyFor(k, s.n)
	if m.Expires != 0 && m.Expires <= k.now {
		if s.forwardsValues() { // the target may have an earlier value of the key
			s.placeDeletion(k, c.batch(k), &m)
		}
		return
	}
	m.Durable = m.Durable || k.forcesDurable(s.n)
	b := c.batch(k)
	copied := b.newMessage()
	*copied = m
	b.ops = s.n.q.PlaceCopy(b.ops, copied, values.q, seq)
}

// selectsValue reports whether the subscription's selector matches a retained value.
func (s *subscription) selectsValue(k *core, m *queue.Message) bool {
	if s.selector == nil {
		return true
	}
	matches := s.selector.MatchQueued(m.Payload, m.DeliveryCount, m.Expires)
	steps, budget := s.selector.Cost()
	k.work += steps / stepsPerMessage
	if steps > budget {
		recordMisses(k, []miss{{s.n, errSelectorSteps(budget, m)}})
		return false
	}
	return matches
}
