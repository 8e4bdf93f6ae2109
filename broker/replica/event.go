package replica

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/internal/format"
)

const version = 2

// A kind is that of a record. All but kindQueue are about the queue that the last one of that kind named.
type kind byte

const (
	kindQueue    kind = 'q' // length, name
	kindDefine   kind = 'n' // flags 1 octet, id at the source, next sequence, length, definition as JSON
	kindDelete   kind = 'x'
	kindEnqueue  kind = 'm' // a message
	kindDequeue  kind = '-' // sequence, reason, how many in a row
	kindChange   kind = 'd' // sequence, delivery-count, 1 + length of annotations or 0, annotations
	kindContents kind = 'c' // flags 1 octet, from, to, how many, messages: all that are at these places
)

// Flags of a kindDefine and of a kindContents.
const (
	isEmpty     = 1 << iota // the queue has no messages
	follows                 // what it has comes next, as kindContents
	isLast                  // that was all
	isNew                   // the queue was just made: one before a restart may have had its id
	recordFlags = 1<<iota - 1
)

// An Event is what a batch of operations has done to queues that have copies, or a part of that.
type Event struct {
	Seq    queue.Seq // its place in the log
	Made   int64     // milliseconds since 1970
	Origin string    // whose log it is
	Run    uint32    // tells it from one that had its place before the source was set back; 0 = not known
	More   bool      // the next event is part of the same batch

	Records []byte // of a Recorder
}

// Append appends the event as the log is to have it.
func (e *Event) Append(b []byte) []byte {
	more := byte(0)
	if e.More {
		more = 1
	}
	b = binary.AppendUvarint(append(b, version, more), uint64(e.Seq))
	b = binary.AppendUvarint(b, uint64(e.Made))
	b = append(binary.AppendUvarint(b, uint64(len(e.Origin))), e.Origin...)
	return append(binary.AppendUvarint(b, uint64(e.Run)), e.Records...)
}

// errForeign is what octets are that are no event.
var errForeign = errors.New("this is no event of a queue")

// Parse reads an event, which shares the memory of b. The error for an event of a newer release matches [format.ErrNewer].
func Parse(b []byte) (e Event, err error) {
	r := reader{b: b}
	v := r.octet()
	if v < 1 {
		return e, errForeign
	}
	if err := format.Check("an event", uint64(v), version); err != nil {
		return e, err
	}
	flags := r.octet()
	if flags > 1 {
		return e, unknown("flag", flags&^1)
	}
	e.More = flags != 0
	e.Seq, e.Made, e.Origin = queue.Seq(r.uvarint()), int64(r.uvarint()), string(r.octets(r.uvarint()))
	if v > 1 {
		e.Run = uint32(r.uvarint())
	}
	e.Records = r.b
	if r.bad {
		return e, errForeign
	}
	return e, nil
}

// unknown is the error for a part of an event that only a newer release writes.
func unknown(what string, value byte) error {
	return format.Unknown("an event", fmt.Sprintf("%s 0x%02x", what, value))
}

// part is about how many octets an event has at most; one long message may exceed it. Events of that size go from router
// to router whole.
const part = 96 << 10

// A Recorder makes events of operations.
type Recorder struct {
	parts [][]byte // records
	b     []byte   // of the part that is being made
	about queue.ID // the queue that the last records are about; 0 = none
	run   int      // where the count of a dequeue is that may go on; 0 = there is none
	last  queue.Seq
	count uint64
}

// Record notes what ops do to the queues of s that have copies.
func (r *Recorder) Record(s *queue.State, ops []queue.Op) {
	var q *queue.Queue
	for i := range ops {
		op := &ops[i]
		if q == nil || q.ID != op.Queue {
			if q = s.ByID(op.Queue); q == nil {
				continue
			}
		}
		if told(q.Definition, op) {
			r.add(q, op)
		}
	}
}

// told reports whether the copies of a queue are to know of an operation.
func told(d *queue.Definition, op *queue.Op) bool {
	switch {
	case d.Events == queue.NoEvents || d.Role != queue.Live && d.Role != queue.Former:
		return false
	case op.Kind == queue.Enqueue || op.Kind == queue.Declare || op.Kind == queue.Set:
		return true
	case d.Role == queue.Former && (op.Kind == queue.Delete || op.Kind == queue.Dequeue && (op.Reason == queue.Purged || op.Reason == queue.Moved)):
		return false // an operator tidies up here; the messages are the other site's
	}
	return d.Events == queue.AllEvents && (op.Kind == queue.Dequeue || op.Kind == queue.Redeliver || op.Kind == queue.Delete)
}

func (r *Recorder) add(q *queue.Queue, op *queue.Op) {
	if op.Kind == queue.Dequeue {
		r.dequeue(q, op)
		return
	}
	r.begin(q)
	switch op.Kind {
	case queue.Declare:
		r.define(q, isNew)
	case queue.Set:
		r.define(q, 0)
	case queue.Delete:
		r.b = append(r.b, byte(kindDelete))
	case queue.Enqueue:
		r.b = appendMessage(append(r.b, byte(kindEnqueue)), op.Seq, op.Message)
	case queue.Redeliver:
		r.b = binary.AppendUvarint(append(r.b, byte(kindChange)), uint64(op.Seq))
		r.b = appendOptional(binary.AppendUvarint(r.b, uint64(op.DeliveryCount)), op.Annotations)
	}
}

// begin readies r for a record about q.
func (r *Recorder) begin(q *queue.Queue) {
	r.endRun()
	if len(r.b) >= part {
		r.cut()
	}
	if r.about != q.ID {
		r.about = q.ID
		r.b = binary.AppendUvarint(append(r.b, byte(kindQueue)), uint64(len(q.Definition.Name)))
		r.b = append(r.b, q.Definition.Name...)
	}
}

// dequeue has those that go in a row take one record.
func (r *Recorder) dequeue(q *queue.Queue, op *queue.Op) {
	if r.run > 0 && r.about == q.ID && op.Seq == r.last+1 && queue.Reason(r.b[r.run-1]) == op.Reason {
		r.last++
		r.count++
		return
	}
	r.begin(q)
	r.b = binary.AppendUvarint(append(r.b, byte(kindDequeue)), uint64(op.Seq))
	r.b = append(r.b, byte(op.Reason))
	r.run, r.last, r.count = len(r.b), op.Seq, 1
}

func (r *Recorder) endRun() {
	if r.run > 0 {
		r.b = binary.AppendUvarint(r.b, r.count)
		r.run = 0
	}
}

func (r *Recorder) cut() {
	r.parts = append(r.parts, r.b)
	r.b, r.about = nil, 0
}

// Define notes what a queue is, and with contents that [Recorder.Contents] will say what it has. A definition without
// events tells the replicas that they are no longer updated.
func (r *Recorder) Define(q *queue.Queue, contents bool) {
	r.begin(q)
	if contents {
		r.define(q, follows)
	} else {
		r.define(q, 0)
	}
}

// NotReplicated tells the replica of that name that no queue is replicated to it. Only a bridge that lists its replicas
// in its requests understands this.
func (r *Recorder) NotReplicated(name string) {
	none := &queue.Queue{ID: math.MaxUint32, Definition: &queue.Definition{Name: name}}
	r.about = 0
	r.begin(none)
	r.define(none, 0)
}

func (r *Recorder) define(q *queue.Queue, flags byte) {
	if _, some := q.From(0); !some {
		flags |= isEmpty
	}
	text, err := json.Marshal(q.Definition)
	if err != nil {
		panic(err) // it has strings and numbers only
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kindDefine), flags), uint64(q.ID))
	r.b = binary.AppendUvarint(r.b, uint64(q.Next()))
	r.b = append(binary.AppendUvarint(r.b, uint64(len(text))), text...)
}

// Contents notes all messages that a queue has from one place up to another. It is called with one range after the other, up
// to the end of the queue.
func (r *Recorder) Contents(q *queue.Queue, from, to queue.Seq, seqs []queue.Seq, messages []queue.Message) {
	r.begin(q)
	flags := byte(0)
	if to == q.Next() {
		flags = isLast
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kindContents), flags), uint64(from))
	r.b = binary.AppendUvarint(binary.AppendUvarint(r.b, uint64(to)), uint64(len(seqs)))
	for i := range seqs {
		r.b = appendMessage(r.b, seqs[i], &messages[i])
	}
}

// Take returns what was recorded, as the records of one event or several that belong together. They are valid until more is
// recorded.
func (r *Recorder) Take() [][]byte {
	r.endRun()
	if len(r.b) > 0 {
		r.cut()
	}
	parts := r.parts
	if len(parts) > 0 && cap(parts[0]) <= 2*part {
		r.b = parts[0][:0]
	}
	r.parts = r.parts[:0]
	return parts
}

// Flags of a message.
const (
	isDurable    = 1 << iota
	hasMore      // what few messages have
	messageFlags = 1<<iota - 1
)

func appendMessage(b []byte, seq queue.Seq, m *queue.Message) []byte {
	flags := byte(0)
	if m.Durable {
		flags = isDurable
	}
	if m.Expires != 0 || m.Duplicate != 0 || m.Format != 0 || m.Annotations != nil || m.DeliveryCount != 0 {
		flags |= hasMore
	}
	b = append(binary.AppendUvarint(b, uint64(seq)), flags, m.Priority)
	b = binary.AppendUvarint(b, uint64(m.Arrived))
	if flags&hasMore != 0 {
		b = binary.AppendUvarint(b, uint64(m.DeliveryCount))
		b = binary.AppendUvarint(b, uint64(m.Expires))
		b = binary.AppendUvarint(b, m.Duplicate)
		b = binary.AppendUvarint(b, uint64(m.Format))
		b = appendOptional(b, m.Annotations)
	}
	return append(binary.AppendUvarint(b, uint64(len(m.Payload))), m.Payload...)
}

func appendOptional(b, value []byte) []byte {
	if value == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(value))+1), value...)
}

// A reader takes values from the front of b. After one that is not there, bad is true and the others are zero.
type reader struct {
	b            []byte
	bad          bool
	unknownFlags byte // of messages
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) octet() byte {
	if len(r.b) == 0 {
		r.bad = true
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) octets(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.bad, r.b = true, nil
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

func (r *reader) optional() []byte {
	n := r.uvarint()
	if n == 0 {
		return nil
	}
	return append([]byte{}, r.octets(n-1)...)
}

// message reads one whose payload and annotations are a copy.
func (r *reader) message(m *queue.Message) queue.Seq {
	seq := queue.Seq(r.uvarint())
	r.bad = r.bad || seq == 0 || seq > lastPlace
	flags := r.octet()
	r.unknownFlags |= flags &^ messageFlags
	*m = queue.Message{Durable: flags&isDurable != 0, Priority: r.octet(), Arrived: int64(r.uvarint())}
	if flags&hasMore != 0 {
		m.DeliveryCount = uint32(r.uvarint())
		m.Expires, m.Duplicate, m.Format = int64(r.uvarint()), r.uvarint(), uint32(r.uvarint())
		m.Annotations = r.optional()
	}
	payload := r.octets(r.uvarint())
	m.Payload, m.Size = append(make([]byte, 0, len(payload)), payload...), uint32(len(payload))
	return seq
}

// A record is one thing that an event says.
type record struct {
	kind          kind
	flags         byte
	queue         string
	id            queue.ID
	definition    *queue.Definition
	seq, to       queue.Seq // kindDequeue: the first and the last; kindDefine: seq is that of the next message
	reason        queue.Reason
	deliveryCount uint32
	annotations   []byte
	first, end    int // which of the batch's messages
}

// A Batch is what events say that belong together.
type Batch struct {
	records  []record
	messages []queue.Message
	seqs     []queue.Seq // of the messages
	octets   int64       // of the events
}

// Add takes in what an event says. After an error the batch is of no use.
func (b *Batch) Add(e *Event) error {
	r := reader{b: e.Records}
	b.octets += int64(len(e.Records))
	var name string
	for len(r.b) > 0 && !r.bad {
		c := record{kind: kind(r.octet()), queue: name, first: len(b.messages)}
		switch c.kind {
		case kindQueue:
			name = string(r.octets(r.uvarint()))
			if strings.HasPrefix(name, "\x00") { // see Follower.counting
				return errForeign
			}
			continue
		case kindDefine:
			c.flags = r.octet()
			c.id, c.seq, c.definition = queue.ID(r.uvarint()), queue.Seq(r.uvarint()), new(queue.Definition)
			err := json.Unmarshal(r.octets(r.uvarint()), c.definition)
			if errors.Is(err, format.ErrNewer) {
				return err
			}
			if err != nil || !sound(c.definition, name) {
				return errForeign
			}
		case kindDelete:
		case kindEnqueue:
			for b.message(&r); len(r.b) > 0 && kind(r.b[0]) == kindEnqueue; b.message(&r) { // those in a row are one record here
				r.octet()
			}
		case kindDequeue:
			c.seq, c.reason = queue.Seq(r.uvarint()), queue.Reason(r.octet())
			c.to = c.seq + queue.Seq(r.uvarint()) - 1
			if c.to < c.seq {
				return errForeign
			}
			if c.reason > queue.Moved {
				return unknown("dequeue reason", byte(c.reason))
			}
		case kindChange:
			c.seq, c.deliveryCount, c.annotations = queue.Seq(r.uvarint()), uint32(r.uvarint()), r.optional()
		case kindContents:
			c.flags = r.octet()
			c.seq, c.to = queue.Seq(r.uvarint()), queue.Seq(r.uvarint())
			for n := r.uvarint(); n > 0 && !r.bad; n-- {
				b.message(&r)
			}
		default:
			return unknown("record kind", byte(c.kind))
		}
		if extra := c.flags &^ recordFlags; extra != 0 {
			return unknown("record flag", extra)
		}
		if r.unknownFlags != 0 {
			return unknown("message flag", r.unknownFlags)
		}
		if c.seq > lastPlace || c.to > lastPlace {
			return errForeign
		}
		c.end = len(b.messages)
		b.records = append(b.records, c)
	}
	if r.bad {
		return errForeign
	}
	return nil
}

// Reset empties a batch whose operations have taken effect, so that its memory serves another.
func (b *Batch) Reset() {
	clear(b.records)
	clear(b.messages)
	*b = Batch{records: b.records[:0], messages: b.messages[:0], seqs: b.seqs[:0]}
}

// lastPlace is further than any queue gets, and far from where numbers begin again.
const lastPlace = 1 << 62

// sound reports whether a source can have a queue of that name with that definition.
func sound(d *queue.Definition, name string) bool {
	return d.Name == name && name != "" && d.Refusal <= queue.Modify && d.Priorities >= 0 && d.Priorities <= 10 && d.DuplicateWindow >= 0
}

// Size is about how many octets of memory the batch takes.
func (b *Batch) Size() int64 { return b.octets + 128*int64(len(b.records)+len(b.messages)) }

func (b *Batch) message(r *reader) {
	b.messages = append(b.messages, queue.Message{})
	b.seqs = append(b.seqs, r.message(&b.messages[len(b.messages)-1]))
}
