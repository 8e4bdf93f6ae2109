package broker

import (
	"slices"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// A leader that is deposed cannot store a handover. If its process leads the next epoch too, the
// new broker takes the volatile nodes from the closed one instead (QUEUE 13.5).

// A clusterStore is the replicated store that a broker uses during one period (epoch) as its
// cluster's leader. It also gives the cluster's time, and passes a closed broker to the next one in
// the same process. cluster.Term documents the methods.
type clusterStore interface {
	TimeAt(now time.Time) time.Time
	Epochs() (previous, current uint64)
	Keep(value any)
	Inherit() any
	WasCommitted(result error) bool
	HasOtherMembers() bool
}

// An inheritance carries the temporary nodes and non-durable subscriptions from a deposed leader's
// broker to the next broker in the same process. It contains what a planned handover would have
// stored.
type inheritance struct {
	entries  map[entryKind][][]byte     // link-resumption state that supersedes the stored entries
	messages map[string][]placedMessage // the in-memory messages, by the name of their node
}

type placedMessage struct {
	seq queue.Seq
	m   queue.Message
}

// bequeath passes a closed broker to its cluster store, so that the next epoch's broker can inherit
// its temporary nodes and non-durable subscriptions, if it has any. Empty nodes count too, because
// their sender records prevent duplicates.
func (b *Broker) bequeath() {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := &b.core
	if k.cluster != nil && len(slices.Collect(k.resume.volatileBindings())) > 0 {
		k.cluster.Keep(b)
	}
}

// inherit extracts the temporary nodes and non-durable subscriptions from the closed broker of this
// process's previous leadership. It returns nil if there is none.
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
			left.entries[entryStamp] = append(left.entries[entryStamp], r.appendStamp(nil))
		}
	}
	return left
}

func (left *inheritance) add(e *ledgerEntry) {
	left.entries[e.kind] = append(left.entries[e.kind], e.value.appendEntry(nil))
}

// entriesOf returns the previous broker's link-resumption (ledger) entries of a kind. left may be
// nil.
func (left *inheritance) entriesOf(kind entryKind) [][]byte {
	if left == nil {
		return nil
	}
	return left.entries[kind]
}

// decide applies or abandons a pending batch of a closed broker, depending on whether the cluster
// has committed it. A publish or a transaction thus has the same result in durable queues and in
// the in-memory ones that the next broker inherits.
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

// restore puts the previous broker's in-memory messages into the recreated temporary queues and
// non-durable subscriptions. It adds those with possibly delivered messages to suspects.
func (left *inheritance) restore(k *core, suspects map[queue.ID]bool) {
	for name, messages := range left.messages {
		for i := range messages {
			k.placeVolatile(k.nodes[name], messages[i].seq, &messages[i].m, suspects)
		}
	}
}
