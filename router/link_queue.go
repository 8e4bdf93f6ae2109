package router

import (
	"iter"

	"qdrouter/amqp"
	"qdrouter/internal/bufpool"
)

// copyToPooled copies the parts of a message into a pooled buffer, which becomes it.data.
func (it *item) fill(parts ...[]byte) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	it.pooled = bufpool.Get(size)
	it.data = it.pooled.B
	for _, p := range parts {
		it.data = append(it.data, p...)
	}
}

// size returns the memory that the entry uses. It is valid only until part of data has been sent.
func (it *item) size() int { return cap(it.data) + len(it.tag) + itemOctets }

// queuedOverhead approximates the bytes that a queuedDelivery and its delivery use besides the message.
const itemOctets = 256

// A queuedDelivery is one delivery in the queue of an outgoing link.
type item struct {
	copy    *copyState // nil if settled
	state   amqp.Raw
	data    []byte          // the unsent rest of a complete message
	pooled  *bufpool.Buffer // holds data, or nil
	tag     []byte          // nil = generate one
	stream  *stream
	span    *Span   // nil if the message is not traced
	owes    *inLink // regains one credit when this delivery leaves the queue
	kept    int     // bytes charged to the receiver's account
	format  uint32
	at      uint32
	settled bool // is sent settled
	waived  bool // arrived unsettled; the router settled it on the consumer's behalf (RT F36a)
	started bool
	listed  bool // counted in session.enlisted
	old     bool // counted in linkQueue.oldCount
	gap     bool // removed from the queue; all other fields are zero
}

// linkQueue is a FIFO ring of deliveries. A deliveryCopy or stream finds its entry by position. Removing an entry from the middle
// leaves a gap; the head is never a gap. The ring is compacted when more than half of it is gaps.
type queue struct {
	ring []item
	head int
	n    int // entries and gaps
	gaps int
	base uint32 // position of the head
	old  int    // entries known to be old
	aged int    // slots from the head that markOld has checked
}

// len returns the number of entries. It is 0 exactly when n is 0.
func (q *queue) len() int { return q.n - q.gaps }

// at returns the i-th slot from the head, which may be a gap unless i is 0.
func (q *queue) at(i int) *item { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

// all iterates over the entries from the head. They may be modified in place.
func (q *queue) all() iter.Seq[*item] {
	return func(yield func(*item) bool) {
		for i := range q.n {
			if it := q.at(i); !it.gap && !yield(it) {
				return
			}
		}
	}
}

// markOld marks the entries that arrived before the given second. It checks a bounded number, and reports whether it stopped at
// that bound.
func (q *queue) age(before uint32) (more bool) {
	for range sweepAtOnce {
		if q.aged == q.n {
			return false
		}
		if it := q.at(q.aged); !it.gap {
			if it.at >= before {
				return false
			}
			it.old = true
			q.old++
		}
		q.aged++
	}
	return true
}

func (q *queue) push(it item) {
	if q.n == len(q.ring) {
		ring := make([]item, max(4, 2*len(q.ring)))
		for i := range q.n {
			ring[i] = *q.at(i)
		}
		q.ring, q.head = ring, 0
	}
	it.put(q.base + uint32(q.n))
	if it.old { // moved from another ring, where all entries before it were old too
		q.old++
		q.aged = q.n + 1
	}
	q.ring[(q.head+q.n)&(len(q.ring)-1)] = it
	q.n++
}

// setPosition stores the entry's position in the copy and the stream that refer to it.
func (it *item) put(place uint32) {
	if it.copy != nil && !it.started {
		it.copy.id = amqp.Serial(place)
	}
	if it.stream != nil {
		it.stream.place = place
	}
}

// find returns the entry at a position, or nil.
func (q *queue) find(place uint32) *item {
	if i := place - q.base; i < uint32(q.n) {
		if it := q.at(int(i)); !it.gap {
			return it
		}
	}
	return nil
}

// pop removes the head entry and any gaps behind it.
func (q *queue) pop() {
	q.drop()
	for q.n > 0 && q.at(0).gap {
		q.gaps--
		q.drop()
	}
	if q.n == 0 && len(q.ring) > 1024 {
		q.ring, q.head = nil, 0
	}
	q.close()
}

// advanceHead discards the slot at the head.
func (q *queue) drop() {
	if q.ring[q.head].old {
		q.old--
	}
	q.aged = max(0, q.aged-1)
	q.ring[q.head] = item{}
	q.head = (q.head + 1) & (len(q.ring) - 1)
	q.base++
	q.n--
}

// remove removes an entry from any position in the queue.
func (q *queue) remove(it *item) {
	if it == q.at(0) {
		q.pop()
		return
	}
	if it.old {
		q.old--
	}
	*it = item{gap: true}
	q.gaps++
	q.close()
}

// compact rebuilds the ring if it has too many gaps.
func (q *queue) close() {
	if q.gaps <= 32 || q.gaps <= q.n/2 {
		return
	}
	old := *q
	*q = queue{}
	for it := range old.all() {
		q.push(*it)
	}
}
