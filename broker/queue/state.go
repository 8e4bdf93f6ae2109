package queue

import (
	"cmp"
	"fmt"
	"slices"
)

// A State holds all queues of one broker. [State.Apply] changes it. The methods that propose
// operations, here and on a [Queue], only mark them as pending, so that limits are enforced while
// earlier operations are being stored. Operations must be applied once each, in the order in which
// they were proposed, or else withdrawn at once.
//
// The zero value has no queues.
type State struct {
	// Memory is roughly how many bytes of stored payloads are cached in memory; 0 = all of them.
	// Beyond that, only payloads that consumers are about to get are loaded. It must be set before
	// there are queues.
	Memory int64

	// Patience bounds the work of searching for messages that consumers want: how many messages
	// they may skip between two calls of Refresh; 0 = no limit. See Tired.
	Patience int

	// Offers makes durable queues record each delivery before the consumer gets it. See
	// [Queue.Offers].
	Offers bool

	// GroupOf returns a hash of a payload's group-id, or 0 if it has none. The result is stored.
	// With nil there are no groups.
	GroupOf func(payload []byte) uint64

	// ValueOf returns the hash of a payload's last-value key property, which d names; a message
	// replaces an older one with the same hash. With nil there are no last-value queues.
	ValueOf func(payload []byte, d *Definition) Value

	// Deletes reports whether a payload deletes the retained value of its key, instead of replacing it.
	// It must be set if a queue has [Subscription.Retained].
	Deletes func(payload []byte) bool
	// ForwardsValues reports whether a queue is a subscription that forwards the retained values of its topic. It
	// is called only for last-value queues with forwardTo.
	ForwardsValues func(d *Definition) bool

	sharedValues map[sharedKey]Value // caches the results of Queue.ValueOfNew for the copies of a published message

	skipped  int // messages skipped since Refresh
	queues   map[ID]*Queue
	names    map[string]*Queue
	lastID   ID
	cached   int64 // bytes of stored payloads that are cached in memory
	pool     blockPool
	matchArg Message  // the argument of Consumer.Match, reused to avoid an allocation
	sorted   []*Queue // the queues, sorted by name; nil if it has to be rebuilt
}

// Refresh renews the work budget for skipping messages (see [State.Patience]), so that consumers
// that had used it up can continue to search.
func (s *State) Refresh() { s.skipped = 0 }

// Spend charges the cost of an expensive [Consumer.Match] to the work budget (see
// [State.Patience]), as if consumers had skipped that many messages.
func (s *State) Spend(messages int) { s.skipped += messages }

// Tired reports whether consumers have used up their work budget, by skipping Patience messages
// that they did not want. [Consumer.Next] then finds nothing until the next Refresh, so that a long
// search does not block the caller.
func (s *State) Tired() bool { return s.Patience > 0 && s.skipped >= s.Patience }

// Queue returns the queue of that name, or nil.
func (s *State) Queue(name string) *Queue { return s.names[name] }

// ByID returns the queue with that id, or nil.
func (s *State) ByID(id ID) *Queue { return s.queues[id] }

// All returns the queues, sorted by name. The caller must not modify the slice.
func (s *State) All() []*Queue {
	if s.sorted == nil {
		for _, q := range s.names {
			s.sorted = append(s.sorted, q)
		}
		slices.SortFunc(s.sorted, func(a, b *Queue) int { return cmp.Compare(a.Definition.Name, b.Definition.Name) })
	}
	return s.sorted
}

// Declare proposes a new queue: it appends the operation to b and returns the queue, which keeps d.
// It fails if the name is in use. The queue takes messages at once, but its creation should be
// confirmed only once the operation is applied.
func (s *State) Declare(b []Op, d *Definition) ([]Op, *Queue, error) {
	if s.names[d.Name] != nil {
		return b, nil, fmt.Errorf("the queue %q already exists", d.Name)
	}
	q := s.add(s.nextID(), d)
	return append(b, Op{Kind: Declare, Queue: q.ID, Seq: 1, Definition: d}), q, nil
}

// nextID returns the next id that no queue has. After the highest id it starts again at 1, because
// the store uses 0 for shared payloads.
func (s *State) nextID() ID {
	s.lastID++
	for s.lastID == 0 || s.queues[s.lastID] != nil {
		s.lastID++
	}
	return s.lastID
}

// Delete proposes to delete the queue with its messages, and appends the operation to b unless the
// queue is already deleted. Its name is free at once, and it accepts no more proposals.
func (s *State) Delete(b []Op, q *Queue) []Op {
	if q.gone {
		return b
	}
	s.markDeleted(q)
	return append(b, Op{Kind: Delete, Queue: q.ID})
}

// add creates an empty queue and registers it by id and by name.
func (s *State) add(id ID, d *Definition) *Queue {
	q := &Queue{ID: id, Definition: d, state: s, nextSeq: 1}
	q.index.pool = &s.pool
	if s.queues == nil {
		s.queues, s.names = map[ID]*Queue{}, map[string]*Queue{}
	}
	s.queues[id], s.names[d.Name] = q, q
	s.sorted = nil
	return q
}

// markDeleted marks q as deleted and frees its name. It stays registered by id until the Delete is
// applied.
func (s *State) markDeleted(q *Queue) {
	q.gone = true
	if s.names[q.Definition.Name] == q {
		delete(s.names, q.Definition.Name)
		s.sorted = nil
	}
}

// Apply applies operations to the state. They need not have been proposed here: operations from
// another cluster member or from a store give the same state. Apply retains the payloads and
// definitions in ops, and nothing else.
func (s *State) Apply(ops []Op) {
	var q *Queue
	for i := range ops {
		op := &ops[i]
		if q == nil || q.ID != op.Queue || q.gone {
			q = s.queues[op.Queue]
		}
		if q == nil {
			if op.Kind != Declare {
				continue // the queue was deleted since
			}
			q = s.add(op.Queue, op.Definition)
			s.lastID = max(s.lastID, q.ID)
		}
		switch op.Kind {
		case Declare:
			q.nextSeq = max(q.nextSeq, op.Seq)
			q.duplicates = q.duplicates.resized(op.Definition.DuplicateWindow)
		case Delete:
			s.markDeleted(q)
			delete(s.queues, q.ID)
			q.clear()
		case Set:
			q.applySet(op.Definition)
		case Enqueue:
			q.applyEnqueue(op.Seq, op.Message)
		case Dequeue:
			q.applyDequeue(op.Seq, op.Reason)
		case Redeliver:
			q.applyRedeliver(op)
		case Offer:
			if b, i := q.index.find(op.Seq); b != nil {
				b.entries[i].state |= offering | offered
			}
		case SetFlow:
			q.applySetFlow(op.Stopped, op.StoppedCount)
		case Remember:
			q.duplicates.add(op.Message.Duplicate)
		case Advance:
			q.nextSeq = max(q.nextSeq, op.Seq+1)
		}
	}
}

// Abandon handles proposed operations that the store has failed to commit. It undoes enqueues and
// dequeues, ignores redeliveries, and applies the rest. Unlike with Withdraw, other operations may
// have been proposed since.
func (s *State) Abandon(ops []Op) {
	for i := range ops {
		op := &ops[i]
		q := s.queues[op.Queue]
		switch {
		case q == nil:
		case op.Kind == Enqueue:
			q.withdrawEnqueue(op.Seq, op.Message)
		case op.Kind == Dequeue:
			q.withdrawDequeue(op.Seq)
			q.Release(op.Seq, nil, false)
			q.resetValues()
		case op.Kind != Redeliver:
			s.Apply(ops[i : i+1])
		}
	}
}

// Withdraw undoes the enqueues, dequeues and flow changes in ops, which must be the most recently
// proposed operations. It ignores other kinds.
func (s *State) Withdraw(ops []Op) {
	for i := len(ops) - 1; i >= 0; i-- {
		op := &ops[i]
		q := s.queues[op.Queue]
		if q == nil {
			continue
		}
		switch op.Kind {
		case Enqueue:
			q.withdrawEnqueue(op.Seq, op.Message)
			q.nextSeq = op.Seq
		case Dequeue:
			q.withdrawDequeue(op.Seq)
		case SetFlow:
			q.withdrawFlow(op.Stopped)
		}
	}
}
