package broker

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math"

	"qdrouter/broker/queue"
	"qdrouter/internal/selector"
)

// This file finds the messages that a management request selects. It reads them in chunks, and
// tests them without the lock. Payloads from the store do not enter the cache.

// A Selection narrows an operation to the waiting messages that meet all its conditions. The zero
// value selects every message.
type Selection struct {
	Selector    string    // a JMS selector; "" = none
	From        queue.Seq // the lowest position (sequence number) to select
	Position    queue.Seq // selects only the message at this position; 0 = any
	Fingerprint string    // the [Browsed.Fingerprint] that the message at Position must have; "" = any
	Limited     bool      // the selector is a tenant's, and stops with an error after maxSelectionSteps
}

// maxSelectionSteps bounds the work of a tenant's selector in one request, because other requests
// wait for it. Besides the selector's own steps, each message costs stepsPerRead, and one step for
// every bytesPerReadStep bytes.
const (
	maxSelectionSteps = 1 << 24
	stepsPerRead      = 256
	bytesPerReadStep  = 4
)

// Fingerprint returns a hash that distinguishes the message from others with the same position.
// Positions restart in a recreated queue, and the positions of transient messages are reused after
// a restart or a failover. Different shards use the same positions too.
func (m *Browsed) Fingerprint() string {
	h := fnv.New64a()
	fmt.Fprintln(h, m.Seq, m.Arrived, m.Size)
	h.Write(m.Payload[:min(len(m.Payload), 64<<10)])
	return fmt.Sprintf("%016x", h.Sum64())
}

// BrowseSelected calls f, without the lock, for each selected message in arrival order until f
// returns false. Payloads that are not in memory are read from the store, and stay nil if they are
// damaged or were dequeued meanwhile.
func (b *Broker) BrowseSelected(name string, s Selection, f func(*Browsed) (more bool)) error {
	return b.scan(name, s, func(_ *node, found []Browsed) (bool, error) {
		for i := range found {
			if !f(&found[i]) {
				return false, nil
			}
		}
		return true, nil
	})
}

// A taker is the action of a purge, move or replay on one selected message. It reports whether it
// has removed the message from the queue n.
type taker func(k *core, n *node, seq queue.Seq, m *queue.Message) (taken bool, err error)

// A chunkTaker returns the taker for one chunk of the messages of n. The lock is held until the chunk
// ends, so the taker can use what was looked up for it.
type chunkTaker func(k *core, n *node) taker

// forEveryChunk returns a chunkTaker that always returns take.
func forEveryChunk(take taker) chunkTaker { return func(*core, *node) taker { return take } }

// takeSelected passes the selected messages of a queue, oldest first, to a function that removes
// them, and returns how many were removed. It leaves out damaged messages, and those that consumers
// have acquired since the scan.
func (b *Broker) takeSelected(name string, s Selection, most int, takerFor chunkTaker) (count int, err error) {
	offered := false
	err = b.scan(name, s, func(scanned *node, found []Browsed) (bool, error) {
		err := b.executeOnQueue(name, func(k *core, n *node) error {
			if n != scanned {
				return errDeletedMeanwhile(name)
			}
			if n.role == queue.Copy {
				return errIsReplica(name)
			}
			take := takerFor(k, n)
			for _, f := range found {
				m, waiting := n.q.GetWaiting(f.Seq)
				if !waiting || (f.Payload == nil && f.Size > 0) {
					continue
				}
				m.Payload = f.Payload
				offered = true
				taken, err := take(k, n, f.Seq, &m)
				if taken {
					count++
				}
				if err != nil || (taken && count == most) {
					return err
				}
			}
			return nil
		})
		return most == 0 || count < most, err
	})
	if err == nil && s.Position != 0 && !offered {
		err = errNoMessageAt(s.Position)
	}
	return count, err
}

func errDeletedMeanwhile(name string) error {
	return fmt.Errorf("the queue %q was deleted during the operation", name)
}

func errNoMessageAt(position queue.Seq) error {
	return fmt.Errorf("no matching message is waiting at position %d: it may have been removed, or a consumer may have it", position)
}

// scan calls f, without the lock, with each chunk of the selected messages that were in the queue
// at the start. It stops when f fails or wants no more.
func (b *Broker) scan(name string, s Selection, f func(n *node, found []Browsed) (more bool, err error)) error {
	test, err := s.compile()
	if err != nil {
		return err
	}
	k := b.lock()
	n := k.nodes[name]
	if n == nil {
		k.unlock()
		return fmt.Errorf("there is no queue %q", name)
	}
	next, last := max(s.From, s.Position), min(n.q.Last(), cmp.Or(s.Position, math.MaxInt64))
	k.unlock()
	for {
		chunk, err := b.readChunk(n, next, last)
		if err != nil {
			return err
		}
		if len(chunk) == 0 {
			break
		}
		next = chunk[len(chunk)-1].Seq + 1
		found, failure := test.filter(chunk)
		if len(found) > 0 {
			if more, err := f(n, found); err != nil || !more || s.Position != 0 {
				return err
			}
		}
		if failure != nil {
			return failure
		}
	}
	if s.Position != 0 {
		return errNoMessageAt(s.Position)
	}
	return nil
}

// readChunk returns the first waiting messages from next to last, up to chunkMessages and about
// readAheadBytes.
func (b *Broker) readChunk(n *node, next, last queue.Seq) (chunk []Browsed, err error) {
	k := b.lock()
	if k.closed {
		k.unlock()
		return nil, errors.New("the broker is closed")
	}
	if n.q.Gone() {
		defer k.unlock()
		return nil, errDeletedMeanwhile(n.q.Definition.Name)
	}
	s, size := k.store, 0
	for seq, m := range n.q.Waiting(next) {
		if seq > last || len(chunk) == k.chunkMessages() || size >= readAheadBytes {
			break
		}
		chunk, size = append(chunk, browsed(seq, m)), size+int(m.Size)
	}
	k.unlock()
	return chunk, readMissingPayloads(s, n.q.ID, chunk)
}

// A selectionTest is a Selection with its parsed selector.
type selectionTest struct {
	Selection
	selector *selector.Selector // the parsed JMS selector; nil = none
	steps    int                // the selector evaluation steps spent so far
}

func (s Selection) compile() (t *selectionTest, err error) {
	t = &selectionTest{Selection: s}
	if s.Selector != "" {
		t.selector, err = selector.Parse(s.Selector)
	}
	return t, err
}

// filter returns the messages of chunk that match, and reuses the memory of chunk. If a message
// causes an error, it returns the matches before that message.
func (t *selectionTest) filter(chunk []Browsed) (found []Browsed, err error) {
	found = chunk[:0]
	for _, m := range chunk {
		if t.Fingerprint != "" && m.Fingerprint() != t.Fingerprint {
			return found, fmt.Errorf("the message at position %d does not have the fingerprint %q: the position may have been used again, so browse the queue again",
				m.Seq, t.Fingerprint)
		}
		if t.selector == nil {
			found = append(found, m)
			continue
		}
		if t.Limited && t.steps >= maxSelectionSteps {
			return found, fmt.Errorf("the selector has reached a tenant's limit of work for one request: continue with from=%d", m.Seq)
		}
		matches := t.selector.MatchQueued(m.Payload, m.DeliveryCount, m.Expires)
		steps, budget := t.selector.Cost()
		if steps > budget {
			return found, fmt.Errorf("at position %d, %s", m.Seq, errSelectorSteps(budget, &m.Message).Description)
		}
		t.steps += steps + stepsPerRead + int(m.Size)/bytesPerReadStep
		if matches {
			found = append(found, m)
		}
	}
	return found, nil
}
