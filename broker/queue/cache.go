package queue

// Load caches the payload that a store has read for message s. It does nothing if the message is no
// longer in the queue.
func (q *Queue) Load(s Seq, payload []byte) {
	if b, i := q.index.find(s); b != nil {
		q.setPayload(b, i, payload)
	}
}

// maxCachedDepth is the queue depth beyond which the payloads of new durable messages are kept only
// on disk. Short payloads take much more memory than their length, and can be read back many at a
// time.
const maxCachedDepth = 1 << 16

// setPayload puts a payload in memory, or with nil evicts it, and updates the cache accounting.
func (q *Queue) setPayload(b *block, i int, payload []byte) {
	if e := &b.entries[i]; e.state&durable != 0 && q.Definition.Durable {
		n := int64(e.size)
		if b.payload(i) != nil {
			q.cached -= n
			q.state.cached -= n
		}
		if payload != nil {
			q.cached += n
			q.state.cached += n
		}
	}
	q.index.setPayload(b, i, payload)
}

// maybeEvict evicts a stored payload if this queue caches more bytes than all queues together leave
// free. One queue alone thus gets half of the cache, and there is always space for another queue.
func (q *Queue) maybeEvict(b *block, i int) {
	most := q.state.Memory
	if most > 0 && q.cached > most-q.state.cached && b.entries[i].state&durable != 0 && q.Definition.Durable {
		q.evict(b, i)
	}
}

// evict drops a stored payload from memory. It reads the message's group first, so that consumers
// can skip it without the store.
func (q *Queue) evict(b *block, i int) {
	q.readGroup(b, i)
	q.setPayload(b, i, nil)
}

// Ease evicts the payload of a message that was read from the store and is no longer needed, if the
// cache is over its limit.
func (q *Queue) Ease(s Seq) {
	if b, i := q.index.find(s); b != nil {
		q.maybeEvict(b, i)
	}
}
