package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// Browsed is a message with its sequence number in the queue.
type Browsed struct {
	Seq queue.Seq
	queue.Message
}

// Purge removes up to most messages that no consumer has acquired, oldest first, and returns their number. With most = 0 it removes
// all that were in the queue at the start.
func (b *Broker) Purge(name string, most int) (count int, err error) {
	last := queue.Seq(0)
	err = b.executeInChunks(name, func(k *core, n *node) (done bool, err error) {
		if n.role == queue.Copy {
			return false, errIsReplica(name)
		}
		if last == 0 {
			last = n.q.Last()
		}
		left := chunkMessages
		for seq, m := range n.q.Waiting(0) {
			if seq > last {
				return true, nil
			}
			n.removeMessage(k, seq, m.Durable, queue.Purged)
			if count++; count == most {
				return true, nil
			}
			if left--; left == 0 {
				return false, nil
			}
		}
		return true, nil
	})
	return count, err
}

func errIsReplica(name string) error {
	return fmt.Errorf("the queue %q is a replica: until it is promoted, its messages can only be removed at the source site", name)
}

// Move moves up to most messages that no consumer has acquired to the end of another queue, oldest first, and returns their number.
// With most = 0 it moves all that were in the queue at the start. It stops with an error when the target is full.
func (b *Broker) Move(from, to string, most int) (count int, err error) {
	last := queue.Seq(0)
	for more := true; more && err == nil; {
		var missing []queue.Seq
		size := 0 // bytes of the missing payloads
		more = false
		err = b.executeOnQueue(from, func(k *core, n *node) error {
			target := k.lookup(to)
			switch {
			case target == nil:
				return fmt.Errorf("there is no queue %q", to)
			case target == n:
				return fmt.Errorf("cannot move messages from %q to the same queue", to)
			case n.role == queue.Copy:
				return errIsReplica(from)
			case target.role != queue.Live:
				return fmt.Errorf("%q is not a live queue: it accepts no messages at this site", to)
			case target.storeFailed(k):
				return k.errStoreFailed()
			}
			if last == 0 {
				last = n.q.Last()
			}
			left := chunkMessages
			for seq, m := range n.q.Waiting(0) {
				if seq > last {
					break
				}
				if more = left == 0; more {
					break
				}
				left--
				if m.Payload == nil && m.Size > 0 {
					missing = append(missing, seq)
					if size += int(m.Size); len(missing) == 256 || size >= readAheadBytes {
						break
					}
					continue
				}
				if len(missing) > 0 {
					break // load the earlier payloads first, to keep the order
				}
				if !n.moveMessage(k, target, seq, &m) {
					return fmt.Errorf("the queue %q is full", to)
				}
				if count++; count == most {
					return nil
				}
			}
			return nil
		})
		if err == nil && len(missing) > 0 && (most == 0 || count < most) {
			more, err = true, b.loadPayloads(from, missing)
		}
	}
	return count, err
}

// loadPayloads reads the payloads of messages from the store into memory, and removes the messages that are damaged.
func (b *Broker) loadPayloads(name string, seqs []queue.Seq) error {
	k := b.lock()
	n, s := k.nodes[name], k.store
	k.unlock()
	if n == nil {
		return fmt.Errorf("there is no queue %q", name)
	}
	return s.Read(n.q.ID, seqs, func(seq queue.Seq, payload []byte) {
		k := b.lock()
		defer k.unlock()
		if payload == nil {
			n.removeMessage(k, seq, true, queue.Purged)
			return
		}
		n.q.Load(seq, payload)
	})
}

// moveMessage proposes to move a message to the end of another queue. It reports false if that queue refuses it.
func (n *node) moveMessage(k *core, target *node, seq queue.Seq, m *queue.Message) bool {
	b := k.batchForMove(n, target, m.Durable)
	moved := b.newMessage()
	*moved = *m
	moved.Arrived, moved.Duplicate = k.now, 0
	moved.Durable = m.Durable || k.forcesDurable(target)
	ops, v := target.q.Propose(b.ops, moved)
	b.ops = ops
	if v != queue.OK {
		return false
	}
	b.ops = n.q.Remove(b.ops, seq, queue.Moved)
	n.schedule(k)
	target.schedule(k)
	return true
}

// Browse returns up to most messages that no consumer has acquired, starting at the sequence number from. Payloads that are not in
// memory are read from the store.
func (b *Broker) Browse(name string, from queue.Seq, most int) (list []Browsed, err error) {
	k := b.lock()
	n, s := k.nodes[name], k.store
	if n == nil {
		k.unlock()
		return nil, fmt.Errorf("there is no queue %q", name)
	}
	var missing []queue.Seq
	for seq, m := range n.q.Waiting(from) {
		if len(list) == most {
			break
		}
		if m.Payload == nil && m.Size > 0 {
			missing = append(missing, seq)
		}
		list = append(list, Browsed{seq, m})
		k.work++
		k.maybeYield()
	}
	k.unlock()
	if len(missing) == 0 {
		return list, nil
	}
	i := 0
	err = s.Read(n.q.ID, missing, func(seq queue.Seq, payload []byte) {
		for list[i].Seq != seq {
			i++
		}
		list[i].Payload = payload
	})
	return list, err
}
