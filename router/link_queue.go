package router

import (
	"iter"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/fair"
)

// copyToPooled copies the parts of a message into a pooled buffer, which becomes it.data.
func (it *queuedDelivery) copyToPooled(parts ...[]byte) {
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
func (it *queuedDelivery) size() int { return cap(it.data) + len(it.tag) + queuedOverhead }

// queuedOverhead approximates the bytes that a queuedDelivery and its delivery use besides the
// message.
const queuedOverhead = 256

// A queuedDelivery is one delivery in the queue of an outgoing link.
type queuedDelivery struct {
	copy         *deliveryCopy // tracks the unsettled delivery; nil if settled
	state        amqp.Raw
	data         []byte          // the unsent rest of a complete message
	pooled       *bufpool.Buffer // holds data, or nil
	tag          []byte          // the delivery tag; nil = generate one
	stream       *stream
	span         *Span              // the tracing span; nil if the message is not traced
	creditTo     creditHold         // the credit that a presettled delivery holds until it leaves the queue
	enlisted     *enlistment        // the transaction in which the delivery is enlisted, on a routed link
	command      *queuelink.Request // a declare or discharge on a routed link to a coordinator; otherwise nil
	step         *orderStep         // the delivery's place in its sender's order across links, or nil
	isSpared     bool               // the presettled delivery has returned its credit, but is dropped only when the link sheds
	senderNumber senderNumber       // 0 unless the link leads to a router
	// flow, address, place and priority are for fair queueing, on a connection to a router.
	flow      flowKey
	address   *addressEntry
	place     fair.Place
	charged   int // bytes charged to the receiver's account
	format    uint32
	arrivedAt uint32
	priority  uint8
	settled   bool // the delivery is sent presettled
	tracked   bool // the delivery is presettled, and travels unsettled to the next router (presettled.go)
	waived    bool // arrived unsettled; the router settled it on the consumer's behalf (RT F36a)
	relayed   bool // the delivery is presettled, and has come untracked from another router
	own       bool // the message originates at this router
	started   bool
	old       bool // queued for long enough to count as stuck; counted in linkQueue.oldCount
	gap       bool // removed from the queue; all other fields are zero
}

// isDroppable reports whether an overload may drop the delivery.
func (it *queuedDelivery) isDroppable() bool { return !it.holdsCredit() && !it.isSpared }

// holdsCredit reports whether the queued delivery still uses one of its sender's credits, and so
// applies backpressure: it is unsettled, or returns its credit when it is sent.
func (it *queuedDelivery) holdsCredit() bool {
	return !it.settled || it.copy != nil || it.creditTo.isSet()
}

// bytes returns the memory that the delivery takes in its link's queue.
func (it *queuedDelivery) bytes() int {
	if it.stream != nil {
		return it.charged + it.stream.buffered
	}
	return it.charged
}

// A linkQueue holds the deliveries that an outgoing link cannot send yet. It is a ring in order of
// arrival, except that fair queueing moves the entry with the earliest virtual start time
// (place.Turn) to the head.
//
// A deliveryCopy or stream finds its entry by position. Removing an entry from the middle leaves a
// gap; the head is never a gap. The ring is compacted when more than half of it is gaps.
type linkQueue struct {
	ring       []queuedDelivery
	head       int
	n          int // slots in use, including gaps
	gaps       int
	base       uint32 // position of the head
	shrinks    bool   // the ring has been large since the queue was last empty
	oldCount   int    // entries that markOld has found old enough to count as stuck
	ageChecked int    // slots from the head that markOld has checked

	latestTurn int64
	overtakers *fair.Overtakers // entries that are due before an earlier arrival; nil until first needed
}

// len returns the number of entries. It is 0 exactly when n is 0.
func (q *linkQueue) len() int { return q.n - q.gaps }

// at returns the i-th slot from the head, which may be a gap unless i is 0.
func (q *linkQueue) at(i int) *queuedDelivery { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

// all iterates over the entries from the head. They may be modified in place.
func (q *linkQueue) all() iter.Seq[*queuedDelivery] {
	return func(yield func(*queuedDelivery) bool) {
		for i := range q.n {
			if it := q.at(i); !it.gap && !yield(it) {
				return
			}
		}
	}
}

// markOld marks the entries that arrived before the given second. It checks a bounded number, and
// reports whether it stopped at that bound.
func (q *linkQueue) markOld(before uint32) (more bool) {
	for range scanBatchSize {
		if q.ageChecked == q.n {
			return false
		}
		if it := q.at(q.ageChecked); !it.gap {
			if it.arrivedAt >= before {
				return false
			}
			it.old = true
			q.oldCount++
		}
		q.ageChecked++
	}
	return true
}

// push appends an entry, growing the ring if necessary, and stores its position in its copy and
// stream. It invalidates pointers to entries.
func (q *linkQueue) push(it queuedDelivery) {
	if q.n == len(q.ring) {
		q.resize(max(4, 2*len(q.ring)))
	}
	it.setPosition(q.base + uint32(q.n))
	if it.old { // moved from another ring, where all entries before it were old too
		q.oldCount++
		q.ageChecked = q.n + 1
	}
	q.ring[(q.head+q.n)&(len(q.ring)-1)] = it
	q.n++
	if q.n == 1 || it.place.Turn >= q.latestTurn {
		q.latestTurn = it.place.Turn
		return
	}
	if q.overtakers == nil {
		q.overtakers = new(fair.Overtakers)
	}
	q.overtakers.Add(fair.Overtaker{Place: it.place, Position: q.base + uint32(q.n-1)})
	q.bringForward()
}

// bringForward moves the entry with the earliest virtual start time to the head, unless the head is
// partly sent.
func (q *linkQueue) bringForward() {
	for q.overtakers != nil && q.n > 0 && !q.at(0).started {
		next, ok := q.overtakers.TakeBefore(q.at(0).place)
		if !ok {
			return
		}
		if it := q.find(next.Position); it != nil && it.place == next.Place {
			q.moveToHead(it)
		}
	}
}

// moveToHead puts an entry before the head, which must not have started. It invalidates pointers to
// entries.
func (q *linkQueue) moveToHead(it *queuedDelivery) {
	moved := *it
	*it = queuedDelivery{gap: true}
	q.gaps++
	q.pushFront(moved)
}

func (q *linkQueue) pushFront(it queuedDelivery) {
	if q.n == len(q.ring) {
		q.resize(2 * len(q.ring))
	}
	q.head = (q.head - 1) & (len(q.ring) - 1)
	q.base--
	q.n++
	if q.ageChecked > 0 {
		q.ageChecked++
	}
	it.setPosition(q.base)
	q.ring[q.head] = it
}

// resize moves the entries to a ring of another size, which is a power of two. They keep their
// positions.
func (q *linkQueue) resize(size int) {
	ring := make([]queuedDelivery, size)
	for i := range q.n {
		ring[i] = *q.at(i)
	}
	q.ring = ring
	q.head = 0
}

// setPosition stores the entry's position in the copy and the stream that refer to it.
func (it *queuedDelivery) setPosition(place uint32) {
	if it.copy != nil && !it.started {
		it.copy.id = amqp.Serial(place)
	}
	if it.stream != nil {
		it.stream.position = place
	}
}

// find returns the entry at a position, or nil.
func (q *linkQueue) find(place uint32) *queuedDelivery {
	if i := place - q.base; i < uint32(q.n) {
		if it := q.at(int(i)); !it.gap {
			return it
		}
	}
	return nil
}

// pop removes the head entry and any gaps that follow it. The queue must not be empty. It may
// compact the ring.
func (q *linkQueue) pop() {
	q.advanceHead()
	for q.n > 0 && q.at(0).gap {
		q.gaps--
		q.advanceHead()
	}
	q.shrinks = q.shrinks || len(q.ring) > 1024
	switch { // Shrink a large ring, because no memory limit counts its free slots.
	case !q.shrinks:
	case q.n == 0:
		q.ring = nil
		q.head = 0
		q.shrinks = false
		q.overtakers = nil
	case q.n <= len(q.ring)/8:
		q.resize(len(q.ring) / 4)
	}
	q.bringForward()
	q.compact()
}

// advanceHead discards the slot at the head.
func (q *linkQueue) advanceHead() {
	if q.ring[q.head].old {
		q.oldCount--
	}
	q.ageChecked = max(0, q.ageChecked-1)
	q.ring[q.head] = queuedDelivery{}
	q.head = (q.head + 1) & (len(q.ring) - 1)
	q.base++
	q.n--
}

// remove removes an entry from any position in the queue. It may compact the ring.
func (q *linkQueue) remove(it *queuedDelivery) {
	if it == q.at(0) {
		q.pop()
		return
	}
	if it.old {
		q.oldCount--
	}
	*it = queuedDelivery{gap: true}
	q.gaps++
	q.compact()
}

// compact rebuilds the ring if it has too many gaps. That changes the positions of the entries and
// invalidates pointers to them.
func (q *linkQueue) compact() {
	if q.gaps <= 32 || q.gaps <= q.n/2 {
		return
	}
	old := *q
	*q = linkQueue{}
	for it := range old.all() {
		q.push(*it)
	}
}
