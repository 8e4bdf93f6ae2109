package replica

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

// A reader decodes values from the front of b. After a truncated value, bad is true and all further
// values are zero.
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

// optional returns a copy of a byte string that is encoded with its length plus one, or nil if that
// number is 0.
func (r *reader) optional() []byte {
	n := r.uvarint()
	if n == 0 {
		return nil
	}
	return append([]byte{}, r.readBytes(n-1)...)
}

// message decodes a message into m, and returns its sequence number. Its payload and annotations
// are copied.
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

// A record is one decoded change to a replicated queue, such as a new definition, a run of enqueues
// or a range of dequeues.
type record struct {
	kind        recordKind
	flags       byte
	queue       string
	id          queue.ID
	definition  *queue.Definition
	seq, to     queue.Seq // kindDequeue: the first and last message; kindDefine: seq is the next message; kindContents: the range
	reason      queue.Reason
	counts      uint64 // the message's packed delivery counts; see [queue.Op.Counts]
	annotations []byte
	first, end  int // the record's messages are Batch.messages[first:end]
}

// A Batch holds the decoded changes that one batch of queue operations made at the replication
// source. They may arrive in several events, and a [Follower] applies them together.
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
		case kindDefine, kindDefine3:
			c.kind, c.flags = kindDefine, r.readByte()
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
			if c.reason > queue.Replaced {
				return errUnknown("dequeue reason", byte(c.reason))
			}
		case kindChange:
			c.seq, c.counts, c.annotations = queue.Seq(r.uvarint()), r.uvarint(), r.optional()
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
