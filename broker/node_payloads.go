package broker

import "qdrouter/broker/queue"

// readPayloads reads payloads from the store in a new goroutine. With the lock held, it calls f for each result (nil if damaged),
// calls then, and schedules n. After a read error it fails the store and calls neither.
func (n *node) readPayloads(k *core, seqs []queue.Seq, f func(*core, queue.Seq, []byte), then func()) {
	b, id, st := k.Broker, n.q.ID, k.store
	b.running.Go(func() {
		type read struct {
			seq     queue.Seq
			payload []byte
		}
		var all []read
		err := st.Read(id, seqs, func(s queue.Seq, payload []byte) { all = append(all, read{s, payload}) })
		k := b.lock()
		defer k.unlock()
		if err != nil {
			k.failStore(err)
			return
		}
		for _, r := range all {
			f(k, r.seq, r.payload)
		}
		then()
		n.schedule(k)
	})
}

// readAheadBytes bounds the payloads that are read from the store at once. A single message may exceed it.
const readAheadBytes = 4 << 20

// limitReadAhead returns the longest prefix of seqs that fits in readAheadBytes, and at least one message.
func (n *node) limitReadAhead(seqs []queue.Seq) []queue.Seq {
	size := 0
	for i, seq := range seqs {
		m, _ := n.q.Get(seq)
		if size += int(m.Size); i > 0 && size > readAheadBytes {
			return seqs[:i]
		}
	}
	return seqs
}

// prefetch starts to read the payloads that the consumer needs next. It reports whether a read is in flight.
func (n *node) prefetch(k *core, l *outLink) (coming bool) {
	if k.store == nil {
		return false
	}
	if n.loading {
		return true
	}
	seqs := n.limitReadAhead(l.consumer.Missing(nil, 256))
	if len(seqs) == 0 {
		return false
	}
	n.loading = true
	n.readPayloads(k, seqs, n.restorePayload, func() { n.loading = false })
	return true
}

// restorePayload gives a message the payload that the store has read. A nil payload removes the message.
func (n *node) restorePayload(k *core, seq queue.Seq, payload []byte) {
	if payload == nil {
		n.removeMessage(k, seq, true, queue.Purged) // the store found it damaged and has quarantined it
		return
	}
	n.q.Load(seq, payload)
}
