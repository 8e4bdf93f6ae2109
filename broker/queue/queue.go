package queue

import (
	"errors"
	"iter"
	"math"
)

// A Queue is messages in the order in which they came, and who may have them. Its depth and flow state are those
// that hold once everything proposed is applied.
type Queue struct {
	ID         ID
	Definition *Definition // not changed in place; [Queue.Set] gives it another

	state     *State
	gone      bool
	index     index
	following Seq // of the next message
	newest    Seq // that ever waited
	count     int64
	size      int64
	kept      int64 // octets of payloads in memory that a store has
	resident  int64 // see Resident
	settling  int64 // messages that are both acquired and leaving
	stats     Stats

	// Decisions that are under way are in force already; when they are applied they say nothing new.
	flow     flow
	deciding int
	setting  int

	annotations map[Seq][]byte // of the few messages that have other ones than they came with
	formats     map[Seq]uint32 // of the few that are not in the standard's format, 0
	recent      window
	underWay    map[uint64]struct{} // ids of messages that were proposed; nil without a window

	consumers []*Consumer
	returned  returns
	barrier   Seq   // see Hold
	heldLevel int   // priority level of the message at barrier
	offers    []Seq // that may be unclaimed
}

// flow is whether senders have to wait, and how often that began.
type flow struct {
	stopped bool
	count   uint64
}

// Stats is what has happened to a queue since the process started, but for FlowStoppedCount, and what is in it.
type Stats struct {
	Count, Size      int64 // messages, octets
	Acquired         int64 // of them, by consumers
	Enqueued         uint64
	EnqueuedSize     uint64
	Dequeued         [Moved + 1]uint64 // by reason
	DequeuedSize     uint64
	Acquires         uint64
	Releases         uint64
	Refused          uint64 // there was no room
	Duplicates       uint64
	Consumers        int
	FlowStopped      bool
	FlowStoppedCount uint64
	Oldest           int64 // when the first message came; 0 without any
}

// Stats returns the figures of now.
func (q *Queue) Stats() Stats {
	s := q.stats
	s.Count, s.Size, s.Consumers = q.count, q.size, len(q.consumers)
	s.FlowStopped, s.FlowStoppedCount = q.flow.stopped, q.flow.count
	if first, ok := q.index.next(all, 0); ok {
		b, i := q.index.find(first)
		s.Oldest = b.entries[i].arrived()
	}
	return s
}

// Available returns how many messages no consumer has acquired.
func (q *Queue) Available() int64 { return q.count - q.stats.Acquired }

// Stopped reports whether senders have to wait.
func (q *Queue) Stopped() bool { return q.flow.stopped }

// Gone reports whether the queue is deleted, or about to be.
func (q *Queue) Gone() bool { return q.gone }

// Last is the highest place that a message has had.
func (q *Queue) Last() Seq { return q.following - 1 }

// Room is how many messages fit; those that are under way have their place.
func (q *Queue) Room() int64 {
	if q.Definition.MaxCount == 0 || q.Definition.Ring {
		return math.MaxInt64
	}
	return max(0, q.Definition.MaxCount-q.count)
}

// Verdict is what a queue says to a new message.
type Verdict uint8

// The verdicts. Only after OK there are operations to apply.
const (
	OK        Verdict = iota
	FullCount         // it has as many messages as it may have
	FullSize          // as many octets, or the message alone is too long
	Duplicate         // it had the message before: accept it when everything proposed until now is applied
	Gone              // it was deleted
)

// Propose appends the operations that put a message behind all others. The message must not change until they are
// applied; after that only its Payload and Annotations are still in use.
func (q *Queue) Propose(b []Op, m *Message) ([]Op, Verdict) {
	d := q.Definition
	if q.gone {
		return b, Gone
	}
	if d.DuplicateWindow > 0 && m.Duplicate != 0 {
		if q.Remembers(m.Duplicate) {
			q.stats.Duplicates++
			return b, Duplicate
		}
	}
	if full := d.full(q.count, q.size, m.Size); full != OK {
		if !d.Ring || d.full(0, 0, m.Size) != OK {
			q.stats.Refused++
			return b, full
		}
		b = q.displace(b, m.Size)
	}
	s := q.following
	q.following++
	if d.DuplicateWindow > 0 && m.Duplicate != 0 {
		if q.underWay == nil {
			q.underWay = map[uint64]struct{}{}
		}
		q.underWay[m.Duplicate] = struct{}{}
	}
	q.insert(s, m, coming)
	return q.Flow(append(b, Op{Kind: Enqueue, Queue: q.ID, Seq: s, Message: m})), OK
}

// CountRefusal counts a message that was refused for lack of space before it could be proposed.
func (q *Queue) CountRefusal() { q.stats.Refused++ }

// Remembers reports whether the duplicate window has an id, or a proposed message does.
func (q *Queue) Remembers(id uint64) bool {
	_, proposed := q.underWay[id]
	return proposed || q.recent.has(id)
}

// Fits says whether there is room for count more messages that have size octets together, and of which none is longer than longest.
func (q *Queue) Fits(count, size int64, longest uint32) Verdict {
	switch d := q.Definition; {
	case q.gone:
		return Gone
	case d.Ring:
		return d.full(0, 0, longest)
	default:
		return d.full(q.count+count-1, q.size+size, 0)
	}
}

// Reserve counts messages as there that are still to be proposed, so that others do not take their room. Each is taken off
// again, by negative numbers, before it is proposed.
func (q *Queue) Reserve(count, size int64) {
	q.count += count
	q.size += size
}

// displace makes room for size octets in a ring: the oldest messages go, even those that a consumer has, since else
// one that stands still would keep the newest out.
func (q *Queue) displace(b []Op, size uint32) []Op {
	for s, ok := q.index.next(all, 0); ok && q.Definition.full(q.count, q.size, size) != OK; s, ok = q.index.next(all, s+1) {
		b = q.Remove(b, s, Displaced)
	}
	return b
}

// Trim appends the operations by which the oldest messages of a ring go that have no place under d, which it is about to get:
// at most so many. It is done when there are none.
func (q *Queue) Trim(b []Op, d *Definition, most int) (_ []Op, done bool) {
	if !d.Ring || q.gone {
		return b, true
	}
	for s, ok := q.index.next(all, 0); ok && d.full(q.count-1, q.size, 0) != OK; s, ok = q.index.next(all, s+1) {
		if most--; most < 0 {
			return b, false
		}
		b = q.Remove(b, s, Displaced)
	}
	return b, true
}

// Flow appends the operation that stops senders or lets them go on, if the depth of the queue asks for one. The other
// methods do so themselves; it is to be called when a store has told its state, as there are fewer messages then.
func (q *Queue) Flow(b []Op) []Op {
	stopped := q.Definition.stops(q.flow.stopped, q.count, q.size)
	if stopped == q.flow.stopped {
		return b
	}
	q.flow.stopped = stopped
	if stopped {
		q.flow.count++
	}
	q.deciding++
	return append(b, Op{Kind: SetFlow, Queue: q.ID, Stopped: stopped, StoppedCount: q.flow.count})
}

// Resume appends the operation that lets stopped senders go on before the queue has emptied as far as it should. The next
// message above a stop value stops them again.
func (q *Queue) Resume(b []Op) []Op {
	if !q.flow.stopped {
		return b
	}
	q.flow.stopped = false
	q.deciding++
	return append(b, Op{Kind: SetFlow, Queue: q.ID, StoppedCount: q.flow.count})
}

func (q *Queue) setFlow(stopped bool, count uint64) {
	if q.deciding > 0 {
		q.deciding--
		return
	}
	q.flow = flow{stopped, count}
}

func (q *Queue) withdrawFlow(stopped bool) {
	q.deciding--
	q.flow.stopped = !stopped
	if stopped {
		q.flow.count--
	}
}

// Set appends the operations that give the queue another definition, which is in force at once.
func (q *Queue) Set(b []Op, d *Definition) ([]Op, error) {
	if q.gone {
		return b, errors.New("the queue is deleted")
	}
	if d.Name != q.Definition.Name {
		return b, errors.New("name: a queue keeps its name")
	}
	if d.Durable != q.Definition.Durable {
		return b, errors.New("durable: a queue stays durable or not")
	}
	q.Definition = d
	q.setting++
	return q.Flow(append(b, Op{Kind: Set, Queue: q.ID, Definition: d})), nil
}

func (q *Queue) set(d *Definition) {
	q.recent.resize(d.DuplicateWindow)
	if q.setting > 0 {
		q.setting--
		return
	}
	q.Definition = d
}

// Remove appends the operations that take a message away for good. There are none when it is gone already, as when
// a ring queue displaced what a consumer had.
func (q *Queue) Remove(b []Op, s Seq, r Reason) []Op {
	blk, i := q.index.find(s)
	if blk == nil || q.gone || blk.entries[i].state&leaving != 0 {
		return b
	}
	q.hide(blk, i, s, leaving)
	if blk.entries[i].state&acquired != 0 {
		q.settling++
	}
	q.count--
	q.size -= int64(blk.entries[i].size)
	return q.Flow(append(b, Op{Kind: Dequeue, Queue: q.ID, Seq: s, Reason: r}))
}

// Modify appends the operation that changes what a message says of its deliveries: failed counts one more, and
// annotations, unless nil, take the place of its Annotations. The consumer has the message until it is
// released, which is to be when the operation is applied. When it has failed as often as it may, there is no operation:
// exhausted says that it is to go to the dead-letter address.
func (q *Queue) Modify(b []Op, s Seq, failed bool, annotations []byte) (_ []Op, exhausted bool) {
	blk, i := q.index.find(s)
	if blk == nil || q.gone || blk.entries[i].state&leaving != 0 {
		return b, false
	}
	count := blk.entries[i].failed
	if failed && count < math.MaxUint32 {
		count++
	}
	if most := q.Definition.MaxDeliveryAttempts; failed && most > 0 && count >= most {
		return b, true
	}
	if annotations == nil {
		annotations = q.annotations[s]
	}
	return append(b, Op{Kind: Redeliver, Queue: q.ID, Seq: s, DeliveryCount: count, Annotations: annotations}), false
}

func (q *Queue) redeliver(s Seq, count uint32, annotations []byte) {
	if b, i := q.index.find(s); b != nil {
		b.entries[i].failed = count
		b.entries[i].state &^= offering | offered
		q.annotate(s, annotations)
	}
}

func (q *Queue) annotate(s Seq, annotations []byte) {
	q.resident += int64(len(annotations) - len(q.annotations[s]))
	if annotations == nil {
		delete(q.annotations, s)
		return
	}
	if q.annotations == nil {
		q.annotations = map[Seq][]byte{}
	}
	q.annotations[s] = annotations
}

// Acquire takes one message out of the reach of consumers, for whoever moves it elsewhere. It fails when the message
// does not wait. As from a consumer, it is removed or released later.
func (q *Queue) Acquire(s Seq) (Message, bool) {
	b, i := q.index.find(s)
	if b == nil || q.gone || !b.entries[i].waits() {
		return Message{}, false
	}
	return q.acquire(b, i, s), true
}

func (q *Queue) acquire(b *block, i int, s Seq) Message {
	m := q.message(b, i, s)
	q.hide(b, i, s, acquired)
	q.stats.Acquired++
	q.stats.Acquires++
	q.ease(b, i)
	return m
}

// Release puts a message that was acquired back in its place. With notHere, c does not get it again.
func (q *Queue) Release(s Seq, c *Consumer, notHere bool) {
	b, i := q.index.find(s)
	if b == nil || b.entries[i].state&acquired == 0 {
		return // it went meanwhile
	}
	q.unsettle(&b.entries[i])
	b.entries[i].state &^= acquired
	q.stats.Acquired--
	q.stats.Releases++
	if c != nil {
		b.entries[i].state |= returned
		if notHere {
			c.exclude(s)
		}
	}
	q.show(b, i, s)
	q.returned.add(q, s)
	q.ease(b, i)
}

// Hold keeps the messages from s on, in the order of delivery, from consumers while s is on its way back; 0 ends that.
func (q *Queue) Hold(s Seq) { q.barrier, q.heldLevel = s, q.levelOf(s) }

// Precedes reports whether message a is delivered before message b: by priority level, then by arrival.
func (q *Queue) Precedes(a, b Seq) bool {
	if x, y := q.levelOf(a), q.levelOf(b); x != y {
		return x > y
	}
	return a < b
}

// holds reports whether a message is behind the hold.
func (q *Queue) holds(s Seq, priority int) bool {
	if q.barrier == 0 {
		return false
	}
	level := q.Definition.level(priority)
	return level < q.heldLevel || level == q.heldLevel && s >= q.barrier
}

// levelOf returns the priority level of a message. One that is gone has the level of the default priority.
func (q *Queue) levelOf(s Seq) int {
	if b, i := q.index.find(s); b != nil {
		return q.Definition.level(int(b.entries[i].priority))
	}
	return q.Definition.level(4)
}

// Held reports whether messages are kept from consumers.
func (q *Queue) Held() bool { return q.barrier > 0 }

// Get returns a message, in whatever state. Its Payload is nil when only the store has it.
func (q *Queue) Get(s Seq) (Message, bool) {
	b, i := q.index.find(s)
	if b == nil {
		return Message{}, false
	}
	return q.message(b, i, s), true
}

// Waiting yields the messages that no consumer has, from a place on, as they came. The caller may change the queue
// meanwhile.
func (q *Queue) Waiting(from Seq) iter.Seq2[Seq, Message] {
	return func(yield func(Seq, Message) bool) {
		for s, ok := q.index.waiting(from); ok; s, ok = q.index.waiting(s + 1) {
			if b, i := q.index.find(s); !yield(s, q.message(b, i, s)) {
				return
			}
		}
	}
}

// Expired returns a message that waits and whose time to live is over: it is to be removed.
func (q *Queue) Expired(now int64) (Seq, bool) {
	if q.index.root == nil || q.gone {
		return 0, false
	}
	return q.index.root.expired(now)
}

// NextExpiry is when to ask for expired messages: none expires before. It is 0 when none that waits ever does.
func (q *Queue) NextExpiry() int64 {
	if q.index.root == nil || q.index.root.soonest == never {
		return 0
	}
	return q.index.root.soonest
}

// Load gives a message the payload that a store has read.
func (q *Queue) Load(s Seq, payload []byte) {
	if b, i := q.index.find(s); b != nil {
		q.load(b, i, payload)
	}
}

// insert puts a message in, in that state or, with 0, as it is to wait.
func (q *Queue) insert(s Seq, m *Message, st state) (*block, int) {
	if m.Durable {
		st |= durable
	}
	if m.NoExpiry {
		st |= noExpiry
	}
	b, i := q.index.insert(s, entry{
		expires: m.Expires, size: m.Size, failed: m.DeliveryCount, priority: min(m.Priority, priorities-1), state: st,
		arrivedLow: uint32(m.Arrived), arrivedHigh: uint16(m.Arrived >> 32),
	})
	q.count++
	q.size += int64(m.Size)
	q.resident += q.Footprint(m)
	q.load(b, i, m.Payload)
	if m.Annotations != nil {
		q.annotate(s, m.Annotations)
	}
	if m.Format != 0 {
		if q.formats == nil {
			q.formats = map[Seq]uint32{}
		}
		q.formats[s] = m.Format
	}
	return b, i
}

// deep is how many messages a queue has from which on new ones wait on the disk only, however short: those take much more memory
// than they have octets, and are read back many at a time.
const deep = 1 << 16

// enqueue is an Enqueue that is applied: from now on the message waits.
func (q *Queue) enqueue(s Seq, m *Message) {
	b, i := q.index.find(s)
	if b == nil {
		b, i = q.insert(s, m, coming)
		q.following = max(q.following, s+1)
	}
	b.entries[i].state &^= coming
	if m.Duplicate != 0 {
		delete(q.underWay, m.Duplicate)
		q.recent.add(m.Duplicate)
	}
	q.stats.Enqueued++
	q.stats.EnqueuedSize += uint64(m.Size)
	q.show(b, i, s)
	if s < q.newest {
		q.returned.add(q, s) // consumers may have passed its place
	}
	q.newest = max(q.newest, s)
	if q.count > deep && q.state.Memory > 0 && m.Durable && q.Definition.Durable {
		q.load(b, i, nil)
	}
	q.ease(b, i)
}

func (q *Queue) withdrawEnqueue(s Seq, m *Message) {
	if b, i := q.index.find(s); b != nil {
		delete(q.underWay, m.Duplicate)
		q.count--
		q.size -= int64(m.Size)
		q.drop(b, i, s)
	}
}

// dequeue is a Dequeue that is applied: the message is gone.
func (q *Queue) dequeue(s Seq, r Reason) {
	b, i := q.index.find(s)
	if b == nil {
		return
	}
	e := &b.entries[i]
	q.unsettle(e)
	if e.state&leaving == 0 {
		q.hide(b, i, s, leaving)
		q.count--
		q.size -= int64(e.size)
	}
	if e.state&acquired != 0 {
		q.stats.Acquired--
	}
	q.stats.Dequeued[r]++
	q.stats.DequeuedSize += uint64(e.size)
	q.drop(b, i, s)
}

func (q *Queue) withdrawDequeue(s Seq) {
	if b, i := q.index.find(s); b != nil {
		e := &b.entries[i]
		q.unsettle(e)
		e.state &^= leaving
		q.count++
		q.size += int64(e.size)
		q.show(b, i, s)
	}
}

// unsettle is called before a message ceases to be acquired or leaving.
func (q *Queue) unsettle(e *entry) {
	if e.state&(acquired|leaving) == acquired|leaving {
		q.settling--
	}
}

func (q *Queue) drop(b *block, i int, s Seq) {
	q.load(b, i, nil)
	q.resident -= q.footprint(b.entries[i].state&durable != 0, b.entries[i].size)
	if q.annotations != nil {
		q.annotate(s, nil)
	}
	if q.formats != nil {
		delete(q.formats, s)
	}
	q.index.delete(b, s)
}

// hide gives a message a reason not to wait.
func (q *Queue) hide(b *block, i int, s Seq, why state) {
	e := &b.entries[i]
	if e.waits() {
		b.remove(int(e.priority), s)
	}
	e.state |= why
}

// show lets a message wait if nothing is against it any more.
func (q *Queue) show(b *block, i int, s Seq) {
	if e := &b.entries[i]; e.waits() {
		b.add(int(e.priority), s)
		if e.expires != 0 {
			b.expires(e.expires)
		}
	}
}

func (q *Queue) message(b *block, i int, s Seq) Message {
	e := &b.entries[i]
	m := Message{
		Payload: b.payload(i), Size: e.size, DeliveryCount: e.failed, Priority: e.priority, Durable: e.state&durable != 0,
		Expires: e.expires, Arrived: e.arrived(), Returned: e.state&returned != 0, Format: q.formats[s],
		NoExpiry: e.state&noExpiry != 0,
	}
	if q.annotations != nil {
		m.Annotations = q.annotations[s]
	}
	return m
}

// load puts a payload into memory, or with nil gives it up.
func (q *Queue) load(b *block, i int, payload []byte) {
	if e := &b.entries[i]; e.state&durable != 0 && q.Definition.Durable {
		n := int64(e.size)
		if b.payload(i) != nil {
			q.kept -= n
			q.state.kept -= n
		}
		if payload != nil {
			q.kept += n
			q.state.kept += n
		}
	}
	q.index.load(b, i, payload)
}

// ease gives up a payload that a store has, when the queue has more of them in memory than all queues leave free.
// So one alone has half, and there is always room for one more.
func (q *Queue) ease(b *block, i int) {
	most := q.state.Memory
	if most > 0 && q.kept > most-q.state.kept && b.entries[i].state&durable != 0 && q.Definition.Durable {
		q.load(b, i, nil)
	}
}

// clear gives back what a deleted queue has.
func (q *Queue) clear() {
	q.state.kept -= q.kept
	q.index, q.count, q.size, q.kept, q.resident = index{spare: q.index.spare}, 0, 0, 0, 0
	q.annotations, q.formats, q.recent, q.underWay, q.returned = nil, nil, window{}, nil, returns{}
}
