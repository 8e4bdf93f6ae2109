package broker

import (
	"fmt"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/problem"
)

// readPayloads reads payloads from the store in a new goroutine. With the lock held, it calls f for
// each result (nil if damaged), calls then, and schedules n. After a read error it fails the store
// and does not call then.
//
// A message that the store lacks counts as damaged, because it would be requested forever. One miss
// may be a race with other work, so such a message is read a second time.
func (n *node) readPayloads(k *core, seqs []queue.Seq, f func(*core, queue.Seq, []byte), then func()) {
	n.readOnce(k, seqs, f, func(k *core, missing []queue.Seq) {
		if len(missing) == 0 {
			then()
			return
		}
		n.readOnce(k, missing, f, func(k *core, missing []queue.Seq) {
			for _, seq := range missing {
				if !n.giveUpOn(k, seq) {
					return
				}
				f(k, seq, nil)
			}
			then()
		})
	})
}

// readOnce makes one read attempt for readPayloads. It calls f for each result. It finally calls
// then with the messages that still need a payload but were not found in the store.
func (n *node) readOnce(k *core, seqs []queue.Seq, f func(*core, queue.Seq, []byte), then func(*core, []queue.Seq)) {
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
		var missing []queue.Seq
		for _, seq := range seqs { // the results are in the same order
			if len(all) > 0 && all[0].seq == seq {
				f(k, seq, all[0].payload)
				all = all[1:]
			} else if n.awaitsPayload(seq) {
				missing = append(missing, seq)
			}
		}
		then(k, missing)
		n.schedule(k)
	})
}

// awaitsPayload reports whether the message seq is still in the queue and its payload is not in
// memory.
func (n *node) awaitsPayload(seq queue.Seq) bool {
	m, ok := n.q.Get(seq)
	return ok && m.Payload == nil && !n.q.Gone() && !n.q.Leaving(seq)
}

// mayLackMessages reports whether another cluster member may have messages of a queue that this
// one's damaged store lacks.
func (k *core) mayLackMessages(q *queue.Queue) bool {
	replica, ok := k.store.(interface{ MayLackMessages() bool })
	return ok && q.Definition.Durable && replica.MayLackMessages()
}

// isKnownEmpty reports whether the queue can be deleted without the loss of a message.
func (n *node) isKnownEmpty(k *core) bool { return n.isEmpty() && !k.mayLackMessages(n.q) }

// giveUpOn logs that a message that the store lacks is lost. If another cluster member can serve
// it, it fails the store instead and returns false.
func (n *node) giveUpOn(k *core, seq queue.Seq) bool {
	err := fmt.Errorf("%w: the store lacks message %d of queue %q", store.ErrDamaged, seq, n.q.Definition.Name)
	if replica, ok := k.store.(interface{ StepDownDamaged(error) bool }); ok && replica.StepDownDamaged(err) {
		k.failStore(store.ErrDamaged) // all clients see this error, so it names no queue
		return false
	}
	k.logIncident(n, problem.MessagesLost, problem.Warning, "%v; the message is lost", err)
	return true
}

// readAheadBytes bounds the payloads that are read from the store at once. A single message may
// exceed it.
const readAheadBytes = 4 << 20

// limitReadAhead returns the longest prefix of seqs that fits in readAheadBytes, and at least one
// message.
func (n *node) limitReadAhead(seqs []queue.Seq) []queue.Seq {
	size := 0
	for i, seq := range seqs {
		m, _ := n.q.Get(seq)
		size += int(m.Size)
		if i > 0 && size > readAheadBytes {
			return seqs[:i]
		}
	}
	return seqs
}

// prefetch starts to read the payloads that a consumer needs next, unless *loading shows that a
// read is in flight. It sets *loading until the read is complete. missing lists the messages to
// read, as [queue.Consumer.Missing] does. The result reports whether a read is in flight.
func (n *node) prefetch(k *core, missing func([]queue.Seq, int) []queue.Seq, loading *bool) (coming bool) {
	if k.store == nil {
		return false
	}
	if *loading {
		return true
	}
	seqs := n.limitReadAhead(missing(nil, 256))
	if len(seqs) == 0 {
		return false
	}
	*loading = true
	n.readPayloads(k, seqs, n.restorePayload, func() { *loading = false })
	return true
}

// restorePayload gives a message the payload that the store has read. A nil payload removes the
// message.
func (n *node) restorePayload(k *core, seq queue.Seq, payload []byte) {
	if payload == nil {
		if !n.q.Leaving(seq) {
			n.drops().damaged++
			n.forgetReceived(k)
		}
		n.removeMessage(k, seq, true, queue.Purged) // the store found it damaged and has quarantined it
		return
	}
	n.q.Load(seq, payload)
}
