package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/queuelink"
)

// QueueInfo is the definition and statistics of a queue, for management.
type QueueInfo struct {
	Definition queue.Definition
	queue.Stats
	Producers int
	Replica   ReplicaState
	// Undeliverable is how many messages were lost because their dead-letter or expiry queue was full or did not exist.
	Undeliverable uint64
	StoppedSince  int64 // Unix milliseconds at which flow control stopped the senders; 0 = not stopped
}

// Info is the statistics of a broker, for management.
type Info struct {
	Store                             store.Stats
	Queues, Connections, Transactions int
}

// Browsed is a message with its sequence number in the queue.
type Browsed struct {
	Seq queue.Seq
	queue.Message
}

// Info returns the broker's current statistics.
func (b *Broker) Info() Info {
	k := b.lock()
	i := Info{Queues: len(k.nodes), Connections: len(k.conns), Transactions: k.open}
	for _, hidden := range []string{journalName, appliedName} {
		if k.nodes[hidden] != nil {
			i.Queues--
		}
	}
	s := k.store
	k.unlock()
	if s != nil {
		i.Store = s.Stats()
	}
	return i
}

// Queues returns all queues except internal ones, sorted by name.
func (b *Broker) Queues() []QueueInfo {
	k := b.lock()
	nodes := slices.AppendSeq(make([]*node, 0, len(k.nodes)), maps.Values(k.nodes))
	k.unlock()
	list := make([]QueueInfo, 0, len(nodes))
	k = b.lock()
	for _, n := range nodes {
		if r := n.q.Definition.Role; r != queue.Bridging && r != queue.Counting && !n.q.Gone() {
			list = append(list, n.info(k))
		}
		k.work++
		k.pause()
	}
	k.unlock()
	slices.SortFunc(list, func(a, b QueueInfo) int { return strings.Compare(a.Definition.Name, b.Definition.Name) })
	return list
}

// Queue returns the queue with the given name; ok is false if there is none.
func (b *Broker) Queue(name string) (i QueueInfo, ok bool) {
	k := b.lock()
	defer k.unlock()
	return k.nodes[name].listed(k)
}

// QueueAt is Queue for an address as clients write it: "/orders" and "orders" name the same queue.
func (b *Broker) QueueAt(address string) (i QueueInfo, ok bool) {
	k := b.lock()
	defer k.unlock()
	return k.named(address).listed(k)
}

// publicInfo returns the queue's statistics. ok is false if n is nil or an internal queue.
func (n *node) listed(k *core) (i QueueInfo, ok bool) {
	if n == nil || n.role == queue.Bridging || n.role == queue.Counting {
		return i, false
	}
	return n.info(k), true
}

func (n *node) info(k *core) QueueInfo {
	i := QueueInfo{Definition: *n.q.Definition, Stats: n.q.Stats(), Producers: n.producers, Undeliverable: n.undeliverable}
	i.Replica = k.replicaState(n.q)
	i.Producers -= int(n.waypoints.producers)
	i.Consumers -= int(n.waypoints.consumers)
	if i.FlowStopped {
		i.StoppedSince = n.since
	}
	return i
}

// Gone returns a channel that is closed when the queue is deleted or the broker closes. If there is no such queue, the channel is
// already closed.
func (b *Broker) Gone(name string) <-chan struct{} {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	if n == nil {
		n = &node{gone: make(chan struct{})}
		close(n.gone)
	} else if n.gone == nil {
		n.gone = make(chan struct{})
	}
	return n.gone
}

// SetTemplates replaces the templates by which queues are created on first use. A prefix matches whole words, and the longest match
// wins.
func (b *Broker) SetTemplates(t []Template) {
	k := b.lock()
	defer k.unlock()
	k.templates, k.quotas.stale = queuelink.Templates[*Template]{}, true
	for _, template := range slices.Backward(t) { // of equal prefixes, the first one wins
		k.templates.Set(template.Prefix, &template)
	}
}

// execute calls f with the lock held, and waits until the operations that it has proposed are applied.
func (b *Broker) do(f func(*core) error) error {
	if err := b.Where(); err != nil {
		return err
	}
	k := b.lock()
	if k.closed {
		defer k.unlock()
		return errors.New("the broker is closed")
	}
	err := f(k)
	done := make(chan error, 1)
	last := k.fast
	if !k.slow.empty() {
		last = k.slow
	}
	last.then = append(last.then, func(err error) { done <- err })
	k.unlock()
	select {
	case failed := <-done:
		if failed != nil {
			return fmt.Errorf("the store of the broker failed: %w", failed)
		}
		return err
	case <-time.After(diskLimit):
		return fmt.Errorf("the disk of the broker has not answered for %v; the request will take effect when it does", diskLimit)
	}
}

// diskTimeout is how long a management request waits for the store.
const diskLimit = 5 * time.Second

// executeOnQueue is execute for one queue, which must exist and be usable.
func (b *Broker) about(name string, f func(*core, *node) error) error {
	return b.do(func(k *core) error {
		n := k.nodes[name]
		if n == nil {
			return fmt.Errorf("there is no queue %q", name)
		}
		if n.dead(k) {
			return k.errFailed()
		}
		return f(k, n)
	})
}

// Declare creates queues. If one of the names is in use, it creates none.
func (b *Broker) Declare(definitions ...queue.Definition) error {
	return b.do(func(k *core) error {
		names := make(map[string]bool, len(definitions))
		for _, d := range definitions {
			if k.nodes[d.Name] != nil {
				return fmt.Errorf("the queue %q already exists", d.Name)
			}
			if names[d.Name] {
				return fmt.Errorf("the queue %q is listed twice", d.Name)
			}
			if k.failed != nil && d.Durable {
				return k.errFailed()
			}
			names[d.Name] = true
		}
		for _, d := range definitions {
			if _, err := k.declare(&d); err != nil {
				return err
			}
		}
		return nil
	})
}

// Update changes the definition of a queue. The queue keeps its messages, and its durability cannot change.
func (b *Broker) Update(d queue.Definition) error {
	return b.inPortions(d.Name, func(k *core, n *node) (done bool, err error) {
		was := n.q.Definition // an update keeps the replication state
		d.Feed, d.Missing, d.Until, d.Claims = was.Feed, was.Missing, was.Until, was.Claims
		d.Bridge.Behind, d.Bridge.Run = was.Bridge.Behind, was.Bridge.Run
		if d.Role == queue.Live {
			d.Role = was.Role
		}
		if d.Role != was.Role {
			return false, fmt.Errorf("cannot update %q: the name belongs to a different kind of entity", d.Name)
		}
		n.stopMetering(k)
		if d == *n.q.Definition {
			return true, nil
		}
		k.operate(n, d.Durable, func(ops []queue.Op) []queue.Op {
			if ops, done = n.q.Trim(ops, &d, operated); done {
				ops, err = n.q.Set(ops, &d)
			}
			return ops
		})
		if n.bridge != nil && (d.Bridge.Source != was.Bridge.Source || d.Bridge.Connector != was.Bridge.Connector) {
			n.bridge.retry(k, "")
		}
		if n.log != nil {
			n.expelUnauthorized(k)
		}
		n.announceEvents(k, was.Events)
		return done, err
	})
}

// chunkMessages is how many messages a bulk operation handles before it releases the lock. A management request waits for each
// chunk to be stored before it starts the next.
const operated = 4 * portion

// executeInChunks is executeOnQueue for a long operation: it calls f until f is done or fails.
func (b *Broker) inPortions(name string, f func(*core, *node) (done bool, err error)) error {
	for {
		done := false
		err := b.about(name, func(k *core, n *node) (err error) {
			done, err = f(k, n)
			return err
		})
		if done || err != nil {
			return err
		}
	}
}

// Delete deletes a queue and its messages. With ifEmpty the queue must have no messages, and with ifUnused no links.
func (b *Broker) Delete(name string, ifEmpty, ifUnused bool) error {
	return b.about(name, func(k *core, n *node) error {
		if s := n.q.Stats(); ifEmpty && s.Count > 0 {
			return fmt.Errorf("the queue %q has %d messages", name, s.Count)
		}
		if links := n.producers + len(n.receivers); ifUnused && links > 0 {
			return fmt.Errorf("the queue %q has %d links", name, links)
		}
		n.delete(k)
		return nil
	})
}

// Purge removes up to most messages that no consumer has acquired, oldest first, and returns their number. With most = 0 it removes
// all that were in the queue at the start.
func (b *Broker) Purge(name string, most int) (count int, err error) {
	last := queue.Seq(0)
	err = b.inPortions(name, func(k *core, n *node) (done bool, err error) {
		if n.role == queue.Copy {
			return false, errCopy(name)
		}
		if last == 0 {
			last = n.q.Last()
		}
		left := operated
		for seq, m := range n.q.Waiting(0) {
			if seq > last {
				return true, nil
			}
			n.remove(k, seq, m.Durable, queue.Purged)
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

func errCopy(name string) error {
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
		err = b.about(from, func(k *core, n *node) error {
			target := k.named(to)
			switch {
			case target == nil:
				return fmt.Errorf("there is no queue %q", to)
			case target == n:
				return fmt.Errorf("cannot move messages from %q to the same queue", to)
			case n.role == queue.Copy:
				return errCopy(from)
			case target.role != queue.Live:
				return fmt.Errorf("%q is not a live queue: it accepts no messages at this site", to)
			case target.dead(k):
				return k.errFailed()
			}
			if last == 0 {
				last = n.q.Last()
			}
			left := operated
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
					if size += int(m.Size); len(missing) == 256 || size >= readAhead {
						break
					}
					continue
				}
				if len(missing) > 0 {
					break // load the earlier payloads first, to keep the order
				}
				if !n.move(k, target, seq, &m) {
					return fmt.Errorf("the queue %q is full", to)
				}
				if count++; count == most {
					return nil
				}
			}
			return nil
		})
		if err == nil && len(missing) > 0 && (most == 0 || count < most) {
			more, err = true, b.readBack(from, missing)
		}
	}
	return count, err
}

// loadPayloads reads the payloads of messages from the store into memory, and removes the messages that are damaged.
func (b *Broker) readBack(name string, seqs []queue.Seq) error {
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
			n.remove(k, seq, true, queue.Purged)
			return
		}
		n.q.Load(seq, payload)
	})
}

// moveMessage proposes to move a message to the end of another queue. It reports false if that queue refuses it.
func (n *node) move(k *core, target *node, seq queue.Seq, m *queue.Message) bool {
	b := k.moving(n, target, m.Durable)
	moved := b.message()
	*moved = *m
	moved.Arrived, moved.Duplicate = k.now, 0
	moved.Durable = m.Durable || k.keepsAll(target)
	ops, v := target.q.Propose(b.ops, moved)
	b.ops = ops
	if v != queue.OK {
		return false
	}
	b.ops = n.q.Remove(b.ops, seq, queue.Moved)
	n.touch(k)
	target.touch(k)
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
		k.pause()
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

// ResumeFlow resumes a queue's stopped senders although the queue is not below its resume threshold yet. The next message above the
// stop threshold stops them again.
func (b *Broker) ResumeFlow(name string) error {
	return b.about(name, func(k *core, n *node) error {
		if !n.q.Stopped() {
			return nil
		}
		b := k.batchOf(n, n.q.Definition.Durable)
		b.ops = n.q.Resume(b.ops)
		n.touch(k)
		return nil
	})
}
