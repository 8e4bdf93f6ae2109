package queue

import (
	"cmp"
	"fmt"
	"slices"
)

// A State is all queues of one broker. It is changed by [State.Apply]; what proposes operations, here and on a
// [Queue], only notes that they are under way, so that limits hold while earlier ones are being written down.
// Operations are applied in the order in which they were proposed, each once, or else withdrawn at once.
//
// The zero value has no queues.
type State struct {
	// Memory is how many octets of payloads may stay in memory of those that a store has, about: of more, only what
	// consumers are about to have. 0 = all of them. It is set before there are queues.
	Memory int64

	// Patience is how many messages consumers may pass over before they have to be asked again, 0 = any number. See Tired.
	Patience int

	// Offers has durable queues note what consumers get, before they do. See [Queue.Offers].
	Offers bool

	passed int // since Refresh
	queues map[ID]*Queue
	names  map[string]*Queue
	last   ID
	kept   int64 // octets of payloads in memory that a store has
	spare  spare
	tested Message  // what a consumer is asked about
	sorted []*Queue // by name; nil when it has to be made again
}

// Refresh has consumers begin again to count the messages that they pass over.
func (s *State) Refresh() { s.passed = 0 }

// Spend counts the work of a [Consumer.Match] as if consumers had passed over that many messages.
func (s *State) Spend(messages int) { s.passed += messages }

// Tired reports whether they have passed over so many since that [Consumer.Next] finds nothing before the next Refresh.
func (s *State) Tired() bool { return s.Patience > 0 && s.passed >= s.Patience }

// Queue returns the queue of that name, or nil.
func (s *State) Queue(name string) *Queue { return s.names[name] }

// ByID returns the queue with that number, or nil.
func (s *State) ByID(id ID) *Queue { return s.queues[id] }

// All returns the queues by name. The slice is the state's.
func (s *State) All() []*Queue {
	if s.sorted == nil {
		for _, q := range s.names {
			s.sorted = append(s.sorted, q)
		}
		slices.SortFunc(s.sorted, func(a, b *Queue) int { return cmp.Compare(a.Definition.Name, b.Definition.Name) })
	}
	return s.sorted
}

// Declare proposes a queue. It takes messages at once; whoever asked for it is answered when that is applied.
func (s *State) Declare(b []Op, d *Definition) ([]Op, *Queue, error) {
	if s.names[d.Name] != nil {
		return b, nil, fmt.Errorf("there is a queue %q already", d.Name)
	}
	q := s.add(s.last+1, d)
	return append(b, Op{Kind: Declare, Queue: q.ID, Seq: 1, Definition: d}), q, nil
}

// Delete proposes to delete the queue with its messages. From now on it has no name, and nothing can be proposed
// to it.
func (s *State) Delete(b []Op, q *Queue) []Op {
	if q.gone {
		return b
	}
	s.forget(q)
	return append(b, Op{Kind: Delete, Queue: q.ID})
}

func (s *State) add(id ID, d *Definition) *Queue {
	q := &Queue{ID: id, Definition: d, state: s, following: 1}
	q.index.spare = &s.spare
	if s.queues == nil {
		s.queues, s.names = map[ID]*Queue{}, map[string]*Queue{}
	}
	s.queues[id], s.names[d.Name] = q, q
	s.last = max(s.last, id)
	s.sorted = nil
	return q
}

func (s *State) forget(q *Queue) {
	q.gone = true
	if s.names[q.Definition.Name] == q {
		delete(s.names, q.Definition.Name)
		s.sorted = nil
	}
}

// Apply changes the state as the operations say. They need not have been proposed here: those that another machine
// decided, or that a store has kept, give the same state. It keeps payloads and definitions, and nothing else of ops.
func (s *State) Apply(ops []Op) {
	var q *Queue
	for i := range ops {
		op := &ops[i]
		if q == nil || q.ID != op.Queue || q.gone {
			q = s.queues[op.Queue]
		}
		if q == nil {
			if op.Kind != Declare {
				continue // deleted since
			}
			q = s.add(op.Queue, op.Definition)
		}
		switch op.Kind {
		case Declare:
			q.following = max(q.following, op.Seq)
			q.recent.resize(op.Definition.DuplicateWindow)
		case Delete:
			s.forget(q)
			delete(s.queues, q.ID)
			q.clear()
		case Set:
			q.set(op.Definition)
		case Enqueue:
			q.enqueue(op.Seq, op.Message)
		case Dequeue:
			q.dequeue(op.Seq, op.Reason)
		case Redeliver:
			q.redeliver(op.Seq, op.DeliveryCount, op.Annotations)
		case Offer:
			if b, i := q.index.find(op.Seq); b != nil {
				b.entries[i].state |= offering | offered
			}
		case SetFlow:
			q.setFlow(op.Stopped, op.StoppedCount)
		case Remember:
			q.recent.add(op.Message.Duplicate)
		case Advance:
			q.following = max(q.following, op.Seq+1)
		}
	}
}

// Abandon is for operations that were proposed and will not be applied, since a store that was to keep them has failed:
// messages that were to come do not, those that were to go stay. What else they say stands. Unlike with Withdraw, more may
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
		case op.Kind != Redeliver:
			s.Apply(ops[i : i+1])
		}
	}
}

// Withdraw takes back what was proposed last, for messages only: nothing was proposed since.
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
			q.following = op.Seq
		case Dequeue:
			q.withdrawDequeue(op.Seq)
		case SetFlow:
			q.withdrawFlow(op.Stopped)
		}
	}
}
