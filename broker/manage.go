package broker

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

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

// execute calls f with the lock held, waits until the operations that it has proposed are applied, and returns f's error or the
// store's. It fails without calling f if the broker is closed or runs elsewhere. After diskTimeout it returns an error, but the
// operations may still take effect.
func (b *Broker) execute(f func(*core) error) error {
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
	last := k.memoryBatch
	if !k.storeBatch.empty() {
		last = k.storeBatch
	}
	last.callbacks = append(last.callbacks, func(err error) { done <- err })
	k.unlock()
	select {
	case failed := <-done:
		if failed != nil {
			return fmt.Errorf("the store of the broker failed: %w", failed)
		}
		return err
	case <-time.After(diskTimeout):
		return fmt.Errorf("the disk of the broker has not answered for %v; the request will take effect when it does", diskTimeout)
	}
}

// diskTimeout is how long a management request waits for the store.
const diskTimeout = 5 * time.Second

// executeOnQueue is execute for one queue, which must exist and be usable.
func (b *Broker) executeOnQueue(name string, f func(*core, *node) error) error {
	return b.execute(func(k *core) error {
		n := k.nodes[name]
		if n == nil {
			return fmt.Errorf("there is no queue %q", name)
		}
		if n.storeFailed(k) {
			return k.errStoreFailed()
		}
		return f(k, n)
	})
}

// Declare creates queues. If one of the names is in use, it creates none. After another error, the earlier queues may exist.
func (b *Broker) Declare(definitions ...queue.Definition) error {
	return b.execute(func(k *core) error {
		names := make(map[string]bool, len(definitions))
		for _, d := range definitions {
			if k.nodes[d.Name] != nil {
				return fmt.Errorf("the queue %q already exists", d.Name)
			}
			if names[d.Name] {
				return fmt.Errorf("the queue %q is listed twice", d.Name)
			}
			if k.storeErr != nil && d.Durable {
				return k.errStoreFailed()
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

// Update changes the definition of a queue, or of a topic and its subscriptions. The queue keeps its messages, except that a ring
// queue drops the oldest to fit lower limits. Its durability cannot change.
func (b *Broker) Update(d queue.Definition) error {
	return b.executeInChunks(d.Name, func(k *core, n *node) (done bool, err error) {
		was := n.q.Definition
		switch {
		case n.subscription != nil:
			return false, fmt.Errorf("cannot update %q: a subscription has the settings of its topic", d.Name)
		case d.Topic.Enabled != was.Topic.Enabled || (d.Role != queue.Live && d.Role != was.Role):
			return false, fmt.Errorf("cannot update %q: the name belongs to a different kind of entity", d.Name)
		}
		if e := k.requireFormatOf(&d); e != nil {
			return false, e
		}
		n.stopMetering(k)
		if done, err = n.update(k, d); !done || err != nil || n.topic == nil {
			return done, err
		}
		return n.updateSubscriptions(k, &d)
	})
}

// update proposes a new definition, and adjusts the queue's bridge, log consumers and replication to it. A ring queue is first
// trimmed to the new limits, one chunk for each call, so update must be called until it is done.
func (n *node) update(k *core, d queue.Definition) (done bool, err error) {
	was := n.q.Definition // an update keeps the replication state
	d.Feed, d.Missing, d.Until, d.Claims = was.Feed, was.Missing, was.Until, was.Claims
	d.Bridge.Behind, d.Bridge.Run = was.Bridge.Behind, was.Bridge.Run
	d.Role = was.Role
	if d == *n.q.Definition {
		return true, nil
	}
	k.proposeOps(n, d.Durable, func(ops []queue.Op) []queue.Op {
		if ops, done = n.q.Trim(ops, &d, chunkMessages); done {
			ops, err = n.q.Set(ops, &d)
		}
		return ops
	})
	if n.bridge != nil && (d.Bridge.Source != was.Bridge.Source || d.Bridge.Connector != was.Bridge.Connector) {
		n.bridge.retryLater(k, "")
	}
	if n.log != nil {
		n.expelUnauthorized(k)
	}
	n.announceEvents(k, was.Events)
	return done, err
}

// chunkMessages is how many messages a bulk operation handles before it releases the lock. A management request waits for each
// chunk to be stored before it starts the next.
const chunkMessages = 4 * workQuantum

// executeInChunks is executeOnQueue for a long operation: it calls f until f is done or fails.
func (b *Broker) executeInChunks(name string, f func(*core, *node) (done bool, err error)) error {
	for {
		done := false
		err := b.executeOnQueue(name, func(k *core, n *node) (err error) {
			done, err = f(k, n)
			return err
		})
		if done || err != nil {
			return err
		}
	}
}

// Delete deletes a queue and its messages, or a topic. With ifEmpty the queue must have no messages, and with ifUnused no links.
// For a topic, ifEmpty requires empty subscriptions, and ifUnused that there are none.
func (b *Broker) Delete(name string, ifEmpty, ifUnused bool) error {
	return b.executeOnQueue(name, func(k *core, n *node) error {
		if n.topic != nil {
			for _, s := range n.topic.subscriptions {
				if count := s.q.Stats().Count; ifUnused || (ifEmpty && count > 0) {
					return fmt.Errorf("the topic %q has the subscription %q, with %d messages", name, s.q.Definition.Name, count)
				}
			}
			ifUnused = false // publishers do not count
		}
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

// ResumeFlow resumes a queue's stopped senders although the queue is not below its resume threshold yet. The next message above the
// stop threshold stops them again.
func (b *Broker) ResumeFlow(name string) error {
	return b.executeOnQueue(name, func(k *core, n *node) error {
		if !n.q.Stopped() {
			return nil
		}
		b := k.batchFor(n, n.q.Definition.Durable)
		b.ops = n.q.Resume(b.ops)
		n.schedule(k)
		return nil
	})
}
