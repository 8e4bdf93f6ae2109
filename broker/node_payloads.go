package broker

import (
	"fmt"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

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
	returned := false
	n.readPayloads(k, seqs, func(k *core, seq queue.Seq, payload []byte) {
		returned = returned || seq == seqs[0]
		n.restorePayload(k, seq, payload)
	}, func() {
		n.loading = false
		n.checkRead(k, seqs[0], returned)
	})
	return true
}

// checkRead notices that the store lacks a message that was just requested. Its consumers would otherwise ask for it forever. One miss
// may be a race with other work, so it takes two.
func (n *node) checkRead(k *core, seq queue.Seq, returned bool) {
	missedBefore := n.missed == seq
	if n.missed = 0; returned || n.q.Gone() || n.q.Leaving(seq) {
		return
	}
	if n.missed = seq; !missedBefore {
		return
	}
	err := fmt.Errorf("%w: the store lacks message %d of queue %q", store.ErrDamaged, seq, n.q.Definition.Name)
	if replica, ok := k.store.(interface{ ReportDamage(error) }); ok {
		replica.ReportDamage(err)
		k.failStore(err)
		return
	}
	k.opts.Logf("%v; the message is lost", err)
	n.removeMessage(k, seq, true, queue.Purged)
}

// restorePayload gives a message the payload that the store has read. A nil payload removes the message.
func (n *node) restorePayload(k *core, seq queue.Seq, payload []byte) {
	if payload == nil {
		n.removeMessage(k, seq, true, queue.Purged) // the store found it damaged and has quarantined it
		return
	}
	n.q.Load(seq, payload)
}
