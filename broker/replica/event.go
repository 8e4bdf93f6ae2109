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

// A recordKind is the first byte of a record. A kindQueue record names the queue that the following records apply to.
type recordKind byte

const (
	kindQueue    recordKind = 'q' // length, name
	kindDefine   recordKind = 'n' // flags 1 byte, id at the source, next sequence, length, definition as JSON
	kindDelete   recordKind = 'x'
	kindEnqueue  recordKind = 'm' // a message
	kindDequeue  recordKind = '-' // first sequence, reason, number of consecutive messages
	kindChange   recordKind = 'd' // sequence, delivery-count, 1 + length of annotations or 0, annotations
	kindContents recordKind = 'c' // flags 1 byte, from, to, count, messages: all messages in [from, to)
)

// Flags of kindDefine and kindContents records.
const (
	flagEmpty          = 1 << iota // the queue has no messages
	flagContentsFollow             // the queue's contents follow, as kindContents records
	flagLast                       // this is the last kindContents record of the queue
	flagNew                        // the queue was just created; before a restart, another queue may have had its id
	recordFlags        = 1<<iota - 1
)

// An Event describes the changes that a batch of operations has made to replicated queues, or a part of them.
type Event struct {
	Seq    queue.Seq // its sequence number in the log
	Made   int64     // creation time, in Unix milliseconds
	Origin string    // the id of the log
	Run    uint32    // distinguishes it from an event with the same Seq before the source was restored; 0 = unknown
	More   bool      // the next event is part of the same batch

	Records []byte // from [Recorder.Take]
}

// Append appends the encoded event to b.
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

// errMalformed is the error for bytes that are not a valid event.
var errMalformed = errors.New("not a valid replication event")

// Parse reads an event, which shares the memory of b. The error for an event of a newer release matches [format.ErrNewer].
func Parse(b []byte) (e Event, err error) {
	r := reader{b: b}
	v := r.readByte()
	if v < 1 {
		return e, errMalformed
	}
	if err := format.Check("an event", uint64(v), version); err != nil {
		return e, err
	}
	flags := r.readByte()
	if flags > 1 {
		return e, errUnknown("flag", flags&^1)
	}
	e.More = flags != 0
	e.Seq, e.Made, e.Origin = queue.Seq(r.uvarint()), int64(r.uvarint()), string(r.readBytes(r.uvarint()))
	if v > 1 {
		e.Run = uint32(r.uvarint())
	}
	e.Records = r.b
	if r.bad {
		return e, errMalformed
	}
	return e, nil
}

// errUnknown returns the error for a part of an event that only a newer release writes.
func errUnknown(what string, value byte) error {
	return format.Unknown("an event", fmt.Sprintf("%s 0x%02x", what, value))
}

// maxEventBytes is roughly the largest size of an event; one long message may exceed it. Routers forward a message of that size in
// one piece.
const maxEventBytes = 96 << 10

// A Recorder encodes operations as the records of events.
type Recorder struct {
	parts     [][]byte  // the records of each finished event
	b         []byte    // the records of the current event
	queueID   queue.ID  // the queue of the latest records; 0 = none
	runOffset int       // offset in b for the count of a dequeue record that can still be extended; 0 = none
	runLast   queue.Seq // the last message of that record
	runCount  uint64    // its number of messages
}

// Record records the changes that ops make to the replicated queues of s.
func (r *Recorder) Record(s *queue.State, ops []queue.Op) {
	var q *queue.Queue
	for i := range ops {
		op := &ops[i]
		if q == nil || q.ID != op.Queue {
			if q = s.ByID(op.Queue); q == nil {
				continue
			}
		}
		if isReplicated(q.Definition, op) {
			r.add(q, op)
		}
	}
}

// isReplicated reports whether an operation on a queue with definition d is sent to its replicas.
func isReplicated(d *queue.Definition, op *queue.Op) bool {
	switch {
	case d.Events == queue.NoEvents || (d.Role != queue.Live && d.Role != queue.Former):
		return false
	case op.Kind == queue.Enqueue || op.Kind == queue.Declare || op.Kind == queue.Set:
		return true
	case d.Role == queue.Former && (op.Kind == queue.Delete || (op.Kind == queue.Dequeue && (op.Reason == queue.Purged || op.Reason == queue.Moved))):
		return false // an operator is cleaning up this site; the messages now belong to the other one
	}
	return d.Events == queue.AllEvents && (op.Kind == queue.Dequeue || op.Kind == queue.Redeliver || op.Kind == queue.Delete)
}

func (r *Recorder) add(q *queue.Queue, op *queue.Op) {
	if op.Kind == queue.Dequeue {
		r.addDequeue(q, op)
		return
	}
	r.beginRecord(q)
	switch op.Kind {
	case queue.Declare:
		r.addDefinition(q, flagNew)
	case queue.Set:
		r.addDefinition(q, 0)
	case queue.Delete:
		r.b = append(r.b, byte(kindDelete))
	case queue.Enqueue:
		r.b = appendMessage(append(r.b, byte(kindEnqueue)), op.Seq, op.Message)
	case queue.Redeliver:
		r.b = binary.AppendUvarint(append(r.b, byte(kindChange)), uint64(op.Seq))
		r.b = appendOptional(binary.AppendUvarint(r.b, uint64(op.DeliveryCount)), op.Annotations)
	}
}

// beginRecord prepares for a record about q. It starts a new event if the current one is full.
func (r *Recorder) beginRecord(q *queue.Queue) {
	r.endRun()
	if len(r.b) >= maxEventBytes {
		r.finishEvent()
	}
	if r.queueID != q.ID {
		r.queueID = q.ID
		r.b = binary.AppendUvarint(append(r.b, byte(kindQueue)), uint64(len(q.Definition.Name)))
		r.b = append(r.b, q.Definition.Name...)
	}
}

// addDequeue records a dequeue. Consecutive messages with the same reason share one record.
func (r *Recorder) addDequeue(q *queue.Queue, op *queue.Op) {
	if r.runOffset > 0 && r.queueID == q.ID && op.Seq == r.runLast+1 && queue.Reason(r.b[r.runOffset-1]) == op.Reason {
		r.runLast++
		r.runCount++
		return
	}
	r.beginRecord(q)
	r.b = binary.AppendUvarint(append(r.b, byte(kindDequeue)), uint64(op.Seq))
	r.b = append(r.b, byte(op.Reason))
	r.runOffset, r.runLast, r.runCount = len(r.b), op.Seq, 1
}

func (r *Recorder) endRun() {
	if r.runOffset > 0 {
		r.b = binary.AppendUvarint(r.b, r.runCount)
		r.runOffset = 0
	}
}

func (r *Recorder) finishEvent() {
	r.parts = append(r.parts, r.b)
	r.b, r.queueID = nil, 0
}

// Define records the definition of a queue. With contents, it announces that [Recorder.Contents] will follow. A definition with
// NoEvents marks the replicas as no longer updated.
func (r *Recorder) Define(q *queue.Queue, contents bool) {
	r.beginRecord(q)
	if contents {
		r.addDefinition(q, flagContentsFollow)
	} else {
		r.addDefinition(q, 0)
	}
}

// NotReplicated records that no queue is replicated to the replica of that name. Only a bridge that lists its replicas in its
// requests understands this.
func (r *Recorder) NotReplicated(name string) {
	none := &queue.Queue{ID: math.MaxUint32, Definition: &queue.Definition{Name: name}}
	r.queueID = 0
	r.beginRecord(none)
	r.addDefinition(none, 0)
}

func (r *Recorder) addDefinition(q *queue.Queue, flags byte) {
	if _, some := q.From(0); !some {
		flags |= flagEmpty
	}
	text, err := json.Marshal(q.Definition)
	if err != nil {
		panic(err) // a definition has only strings and numbers
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kindDefine), flags), uint64(q.ID))
	r.b = binary.AppendUvarint(r.b, uint64(q.Next()))
	r.b = append(binary.AppendUvarint(r.b, uint64(len(text))), text...)
}

// Contents records all messages of a queue in the range [from, to). Call it for consecutive ranges, up to the end of the queue.
func (r *Recorder) Contents(q *queue.Queue, from, to queue.Seq, seqs []queue.Seq, messages []queue.Message) {
	r.beginRecord(q)
	flags := byte(0)
	if to == q.Next() {
		flags = flagLast
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kindContents), flags), uint64(from))
	r.b = binary.AppendUvarint(binary.AppendUvarint(r.b, uint64(to)), uint64(len(seqs)))
	for i := range seqs {
		r.b = appendMessage(r.b, seqs[i], &messages[i])
	}
}

// Take returns the records so far, as one slice for each event of the batch. They are valid until more is recorded.
func (r *Recorder) Take() [][]byte {
	r.endRun()
	if len(r.b) > 0 {
		r.finishEvent()
	}
	parts := r.parts
	if len(parts) > 0 && cap(parts[0]) <= 2*maxEventBytes {
		r.b = parts[0][:0]
	}
	r.parts = r.parts[:0]
	return parts
}

// Flags of a message.
const (
	flagDurable  = 1 << iota
	flagExtended // the rarely used fields are present
	messageFlags = 1<<iota - 1
)

func appendMessage(b []byte, seq queue.Seq, m *queue.Message) []byte {
	flags := byte(0)
	if m.Durable {
		flags = flagDurable
	}
	if m.Expires != 0 || m.Duplicate != 0 || m.Format != 0 || m.Annotations != nil || m.DeliveryCount != 0 {
		flags |= flagExtended
	}
	b = append(binary.AppendUvarint(b, uint64(seq)), flags, m.Priority)
	b = binary.AppendUvarint(b, uint64(m.Arrived))
	if flags&flagExtended != 0 {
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

// A reader decodes values from the front of b. After a truncated value, bad is true and all further values are zero.
type reader struct {
	b            []byte
	bad          bool
	unknownFlags byte // message flags that this release does not know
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

func (r *reader) readByte() byte {
	if len(r.b) == 0 {
		r.bad = true
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) readBytes(n uint64) []byte {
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
	return append([]byte{}, r.readBytes(n-1)...)
}

// message decodes a message. Its payload and annotations are copied.
func (r *reader) message(m *queue.Message) queue.Seq {
	seq := queue.Seq(r.uvarint())
	r.bad = r.bad || seq == 0 || seq > maxSeq
	flags := r.readByte()
	r.unknownFlags |= flags &^ messageFlags
	*m = queue.Message{Durable: flags&flagDurable != 0, Priority: r.readByte(), Arrived: int64(r.uvarint())}
	if flags&flagExtended != 0 {
		m.DeliveryCount = uint32(r.uvarint())
		m.Expires, m.Duplicate, m.Format = int64(r.uvarint()), r.uvarint(), uint32(r.uvarint())
		m.Annotations = r.optional()
	}
	payload := r.readBytes(r.uvarint())
	m.Payload, m.Size = append(make([]byte, 0, len(payload)), payload...), uint32(len(payload))
	return seq
}

// A record is one decoded change in an event.
type record struct {
	kind          recordKind
	flags         byte
	queue         string
	id            queue.ID
	definition    *queue.Definition
	seq, to       queue.Seq // kindDequeue: the first and last message; kindDefine: seq is the next message; kindContents: the range
	reason        queue.Reason
	deliveryCount uint32
	annotations   []byte
	first, end    int // its range in Batch.messages
}

// A Batch holds the decoded records of the events of one source batch.
type Batch struct {
	records     []record
	messages    []queue.Message
	seqs        []queue.Seq // the sequence number of each message
	encodedSize int64       // encoded size of the records
}

// Add decodes the records of an event. After an error, the batch must not be used.
func (b *Batch) Add(e *Event) error {
	r := reader{b: e.Records}
	b.encodedSize += int64(len(e.Records))
	var name string
	for len(r.b) > 0 && !r.bad {
		c := record{kind: recordKind(r.readByte()), queue: name, first: len(b.messages)}
		switch c.kind {
		case kindQueue:
			name = string(r.readBytes(r.uvarint()))
			if strings.HasPrefix(name, "\x00") { // reserved; see Follower.counterName
				return errMalformed
			}
			continue
		case kindDefine:
			c.flags = r.readByte()
			c.id, c.seq, c.definition = queue.ID(r.uvarint()), queue.Seq(r.uvarint()), new(queue.Definition)
			err := json.Unmarshal(r.readBytes(r.uvarint()), c.definition)
			if errors.Is(err, format.ErrNewer) {
				return err
			}
			if err != nil || !validDefinition(c.definition, name) {
				return errMalformed
			}
		case kindDelete:
		case kindEnqueue:
			for b.readMessage(&r); len(r.b) > 0 && recordKind(r.b[0]) == kindEnqueue; b.readMessage(&r) { // consecutive enqueues become one record
				r.readByte()
			}
		case kindDequeue:
			c.seq, c.reason = queue.Seq(r.uvarint()), queue.Reason(r.readByte())
			c.to = c.seq + queue.Seq(r.uvarint()) - 1
			if c.to < c.seq {
				return errMalformed
			}
			if c.reason > queue.Moved {
				return errUnknown("dequeue reason", byte(c.reason))
			}
		case kindChange:
			c.seq, c.deliveryCount, c.annotations = queue.Seq(r.uvarint()), uint32(r.uvarint()), r.optional()
		case kindContents:
			c.flags = r.readByte()
			c.seq, c.to = queue.Seq(r.uvarint()), queue.Seq(r.uvarint())
			for n := r.uvarint(); n > 0 && !r.bad; n-- {
				b.readMessage(&r)
			}
		default:
			return errUnknown("record kind", byte(c.kind))
		}
		if extra := c.flags &^ recordFlags; extra != 0 {
			return errUnknown("record flag", extra)
		}
		if r.unknownFlags != 0 {
			return errUnknown("message flag", r.unknownFlags)
		}
		if c.seq > maxSeq || c.to > maxSeq {
			return errMalformed
		}
		c.end = len(b.messages)
		b.records = append(b.records, c)
	}
	if r.bad {
		return errMalformed
	}
	return nil
}

// Reset empties a batch for reuse, once its operations are applied.
func (b *Batch) Reset() {
	clear(b.records)
	clear(b.messages)
	*b = Batch{records: b.records[:0], messages: b.messages[:0], seqs: b.seqs[:0]}
}

// maxSeq is higher than any real sequence number, and far from overflow.
const maxSeq = 1 << 62

// validDefinition reports whether a source can have a queue of that name with that definition.
func validDefinition(d *queue.Definition, name string) bool {
	return d.Name == name && name != "" && d.Refusal <= queue.Modify && d.Priorities >= 0 && d.Priorities <= 10 && d.DuplicateWindow >= 0
}

// Size returns roughly how many bytes of memory the batch takes.
func (b *Batch) Size() int64 { return b.encodedSize + 128*int64(len(b.records)+len(b.messages)) }

func (b *Batch) readMessage(r *reader) {
	b.messages = append(b.messages, queue.Message{})
	b.seqs = append(b.seqs, r.message(&b.messages[len(b.messages)-1]))
}
