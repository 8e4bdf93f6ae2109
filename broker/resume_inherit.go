package broker

import (
	"slices"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// A leader that is deposed cannot store a handover. If its process leads the next epoch too, the new broker takes the volatile nodes
// from the closed one instead (QUEUE 13.5).

// A clusterStore is the store of one epoch of a cluster. cluster.Term documents the methods.
type clusterStore interface {
	TimeAt(now time.Time) time.Time
	Epochs() (previous, current uint64)
	Keep(value any)
	Inherit() any
	WasCommitted(result error) bool
}

// An inheritance has what a handover would have stored.
type inheritance struct {
	entries  map[entryKind][][]byte     // newer than those in the ledger
	messages map[string][]placedMessage // by the name of their node
}

type placedMessage struct {
	seq queue.Seq
	m   queue.Message
}

// bequeath leaves a broker that has closed to the next epoch, if it has volatile nodes. Empty ones count, for their senders' numbers.
func (b *Broker) bequeath() {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := &b.core
	if k.cluster != nil && len(slices.Collect(k.resume.volatileBindings())) > 0 {
		k.cluster.Keep(b)
	}
}

// inherit returns what the broker of the previous epoch has left in this process, or nil.
func inherit(s clusterStore) *inheritance {
	closed, _ := s.Inherit().(*Broker)
	if closed == nil {
		return nil
	}
	closed.mu.Lock()
	defer closed.mu.Unlock()
	k := &closed.core
	for _, c := range slices.Concat(k.undecided, closed.commits.done, []commitResult{{k.storeBatch, store.ErrClosed}}) {
		k.decide(c.b, s.WasCommitted(c.err))
	}
	left := &inheritance{entries: map[entryKind][][]byte{}, messages: map[string][]placedMessage{}}
	for b := range k.resume.volatileBindings() {
		left.add(&b.entry)
		if name := b.n.q.Definition.Name; left.messages[name] == nil {
			for seq, m := range b.n.q.Waiting(0) {
				left.messages[name] = append(left.messages[name], placedMessage{seq, m})
			}
		}
	}
	for _, r := range k.resume.senders {
		if !r.applied.IsEmpty() {
			r.stored = r.applied
			left.add(&r.entry)
		}
	}
	return left
}

func (left *inheritance) add(e *ledgerEntry) {
	left.entries[e.kind] = append(left.entries[e.kind], e.value.appendEntry(nil))
}

// entriesOf returns the entries of a kind. left may be nil.
func (left *inheritance) entriesOf(kind entryKind) [][]byte {
	if left == nil {
		return nil
	}
	return left.entries[kind]
}

// decide gives a batch of a closed broker the same result in memory as in the cluster. A publish or a transaction thus reaches volatile
// and durable nodes alike.
func (k *core) decide(b *batch, committed bool) {
	if committed {
		k.state.Apply(b.ops)
		b.noteApplied()
	} else {
		k.state.Abandon(b.ops)
	}
	for _, r := range b.returns {
		r.n.q.Release(r.seq, nil, false)
	}
}

// restore puts the messages into the nodes that were created again.
func (left *inheritance) restore(k *core, suspects map[queue.ID]bool) {
	for name, messages := range left.messages {
		for i := range messages {
			k.placeVolatile(k.nodes[name], messages[i].seq, &messages[i].m, suspects)
		}
	}
}
