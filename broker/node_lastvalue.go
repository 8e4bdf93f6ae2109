package broker

import (
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// scanValues continues to index the messages of a last-value queue by the value of their key. That
// is needed for messages that were in the queue when it was recovered or promoted, or when its key
// was set. It reports whether the scan is complete; dispatch must wait until then.
func (n *node) scanValues(k *core) bool {
	if !n.q.HasUnscanned() {
		return true
	}
	if n.storeFailed(k) || k.closed {
		return false
	}
	scanned, missing := n.q.Scan(k.chunkMessages(), func(seq queue.Seq) { n.removeMessage(k, seq, true, queue.Replaced) })
	k.work += scanned
	switch {
	case !n.q.HasUnscanned():
		return true
	case missing:
		if !n.loading {
			n.loading = true
			k.scanReads.waiting = append(k.scanReads.waiting, n)
			k.scanReads.start(k)
		}
	default:
		n.deferService(k)
	}
	return false
}

// scanReads limits the concurrent store reads of scanValues over all queues. No quota counts their
// memory, and each subscription reads its own copy of a payload.
type scanReads struct {
	waiting  []*node
	inFlight int
}

const maxScanReads = 4

// start starts reads for the waiting queues, oldest first.
func (r *scanReads) start(k *core) {
	for len(r.waiting) > 0 && r.inFlight < maxScanReads && !k.closed {
		n := r.waiting[0]
		r.waiting[0], r.waiting = nil, r.waiting[1:]
		var seqs []queue.Seq
		if !n.q.Gone() && n.q.HasUnscanned() {
			seqs = n.limitReadAhead(n.q.MissingForScan(nil, 256))
		}
		if len(seqs) == 0 {
			n.loading = false
			n.schedule(k)
			continue
		}
		r.inFlight++
		n.readPayloads(k, seqs, n.restorePayload, func() {
			n.loading = false
			r.inFlight--
			r.start(k)
		})
	}
}

// mayReplaceStored reports whether any new message, even a transient one, may dequeue a stored one.
func (n *node) mayReplaceStored() bool { return n.q.KeepsLastValues() && n.q.Stored() > 0 }

// replacesLarger reports whether a message takes no more memory and disk space than one that it
// replaces in a last-value queue.
func (n *node) replacesLarger(m *queue.Message) bool {
	old, ok := n.q.Replaces(m)
	return ok && n.q.Footprint(m) <= n.q.Footprint(&old) && n.q.StoredFootprint(m) <= n.q.StoredFootprint(&old)
}

// errNoSpaceForValue returns why a subscription that keeps last values has no space for a message,
// or nil. A queue finds that out when the message is proposed, but a topic must know it before it
// proposes any copy. s may be nil.
func (s *subscription) errNoSpaceForValue(m *queue.Message) *amqp.Error {
	if s == nil {
		return nil
	}
	if v := s.n.q.FitsValue(m); v != queue.OK {
		return errFull(s.n, v)
	}
	return nil
}

// A valueGrowth records the bytes that a transaction's messages add for each key value of its
// last-value queues, so that messages which replace each other count only once against quotas.
type valueGrowth map[queueValue]int64

type queueValue struct {
	n     *node
	value queue.Value
}

// growth returns the footprint of m in n, less that of the largest message that it replaces.
func (g valueGrowth) growth(n *node, m *queue.Message, footprint func(*queue.Message) int64) int64 {
	size := footprint(m)
	if n.q.KeepsLastValues() {
		size -= g[queueValue{n, n.q.ValueOfNew(m)}]
		if old, ok := n.q.Replaces(m); ok {
			size -= footprint(&old)
		}
	}
	return max(0, size)
}

// add records the growth of a message that the commit has admitted.
func (g valueGrowth) add(n *node, m *queue.Message, growth int64) {
	if v := n.q.ValueOfNew(m); v != (queue.Value{}) {
		g[queueValue{n, v}] += growth
	}
}
