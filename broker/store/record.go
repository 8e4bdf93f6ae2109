package store

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"

	"qdrouter/broker/queue"
	"qdrouter/internal/format"
)

// A frame is one change in a journal:
//
//	kind 1, queue 4, sequence 8, length 4   octets, big-endian
//	checksum 4, content                     the record, of that length
//
// The record is also what the file has, under the sequence in the bucket of that kind and queue. The checksum covers
// kind, queue and sequence too, so a record in the wrong place is a damaged one.
type frame []byte

// Kinds of frames. All but those of messages are named as the operations they come from.
type kind byte

const (
	frameQueue   kind = 'q' // the queue as it is from now on; sequence 0
	frameDelete  kind = 'x' // the queue is deleted; sequence 0
	frameMessage kind = 'm'
	framePiece   kind = 'c' // of the message before; the content starts with its number, 4 octets
	frameChange  kind = 'd'
	frameDequeue kind = '-'
	frameAdvance kind = '>' // the next message comes behind that sequence
	frameMark    kind = '@' // of who replicates; queue and sequence 0
	frameVersion kind = 'V' // the frames behind it have the format version in its sequence; queue 0
	recordID     kind = 'r' // in the file only: the id of a message
)

// Kinds of frames that are on their way to a journal: there they are a frameQueue, which says what follows from them.
const (
	frameDeclare kind = 'D' // sequence: that of its next message
	frameSet     kind = 'S'
	frameFlow    kind = 'F'
)

const (
	prefixSize   = 13 // kind, queue, sequence
	headerSize   = prefixSize + 4
	checksumSize = 4
)

// pieceSize is the length up to which a payload is in the record of its message.
const pieceSize = 256 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (f frame) kind() kind       { return kind(f[0]) }
func (f frame) queue() queue.ID  { return queue.ID(binary.BigEndian.Uint32(f[1:])) }
func (f frame) seq() queue.Seq   { return queue.Seq(binary.BigEndian.Uint64(f[5:])) }
func (f frame) key() []byte      { return f[5:prefixSize:prefixSize] }
func (f frame) record() []byte   { return f[headerSize:] }
func (f frame) content() []byte  { return f[headerSize+checksumSize:] }
func (f frame) checksum() uint32 { return checksum(f[:prefixSize], f.content()) }

func checksum(prefix, content []byte) uint32 {
	return crc32.Update(crc32.Checksum(prefix, castagnoli), castagnoli, content)
}

// sound reports whether the frame is as it was written.
func (f frame) sound() bool { return binary.BigEndian.Uint32(f.record()) == f.checksum() }

// begin appends a frame without content; finish ends the one that starts at b[at].
func begin(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	b = appendPrefix(b, k, q, seq)
	return append(b, 0, 0, 0, 0, 0, 0, 0, 0)
}

func appendPrefix(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	b = binary.BigEndian.AppendUint32(append(b, byte(k)), uint32(q))
	return binary.BigEndian.AppendUint64(b, uint64(seq))
}

func finish(b []byte, at int) []byte {
	f := frame(b[at:])
	binary.BigEndian.PutUint32(f[prefixSize:], uint32(len(f)-headerSize))
	binary.BigEndian.PutUint32(f[headerSize:], f.checksum())
	return b
}

// cut takes the first frame off b. It fails at the end of b, or where b has no frame.
func cut(b []byte) (f frame, rest []byte, ok bool) {
	if len(b) < headerSize+checksumSize {
		return nil, nil, false
	}
	n := uint64(binary.BigEndian.Uint32(b[prefixSize:]))
	if n < checksumSize || n > uint64(len(b)-headerSize) {
		return nil, nil, false
	}
	end := headerSize + int(n)
	return frame(b[:end:end]), b[end:], true
}

// contentOf returns what a record of the file has behind its checksum.
func contentOf(record []byte, k kind, q queue.ID, seq queue.Seq) ([]byte, error) {
	var room [prefixSize]byte
	if len(record) < checksumSize ||
		binary.BigEndian.Uint32(record) != checksum(appendPrefix(room[:0], k, q, seq), record[checksumSize:]) {
		return nil, ErrDamaged
	}
	return record[checksumSize:], nil
}

// Flags of a message: which of the fields that are rarely there follow.
const (
	hasExpiry = 1 << iota
	hasDuplicate
	hasAnnotations
	inPieces // the payload is in records of its own
	hasFormat
	knownFlags = 1<<iota - 1
)

// appendMessage appends the frames of a message.
func appendMessage(b []byte, q queue.ID, seq queue.Seq, m *queue.Message) []byte {
	if b = appendHead(b, q, seq, m); len(m.Payload) <= pieceSize {
		return b
	}
	return appendPieces(b, q, seq, m.Payload, func(b []byte) []byte { return b })
}

// isPieced reports whether op stores a message in pieces.
func isPieced(op *queue.Op) bool {
	return op.Kind == queue.Enqueue && op.Message.Durable && len(op.Message.Payload) > pieceSize
}

// appendHead appends the first frame of a message. Its content is flags and priority; as varints delivery-count,
// arrival and size; what the flags name; the payload, unless that is in pieces.
func appendHead(b []byte, q queue.ID, seq queue.Seq, m *queue.Message) []byte {
	at := len(b)
	b = begin(b, frameMessage, q, seq)
	var flags byte
	if m.Expires != 0 {
		flags |= hasExpiry
	}
	if m.Duplicate != 0 {
		flags |= hasDuplicate
	}
	if m.Annotations != nil {
		flags |= hasAnnotations
	}
	if len(m.Payload) > pieceSize {
		flags |= inPieces
	}
	if m.Format != 0 {
		flags |= hasFormat
	}
	b = append(b, flags, m.Priority)
	b = binary.AppendUvarint(b, uint64(m.DeliveryCount))
	b = binary.AppendVarint(b, m.Arrived)
	b = binary.AppendUvarint(b, uint64(len(m.Payload)))
	if flags&hasExpiry != 0 {
		b = binary.AppendVarint(b, m.Expires)
	}
	if flags&hasDuplicate != 0 {
		b = binary.BigEndian.AppendUint64(b, m.Duplicate)
	}
	if flags&hasAnnotations != 0 {
		b = binary.AppendUvarint(b, uint64(len(m.Annotations)))
		b = append(b, m.Annotations...)
	}
	if flags&hasFormat != 0 {
		b = binary.BigEndian.AppendUint32(b, m.Format)
	}
	if flags&inPieces == 0 {
		b = append(b, m.Payload...)
	}
	return finish(b, at)
}

// appendPieces appends the frames with the pieces of a payload. After each, spill may write the buffer and empty it.
func appendPieces(b []byte, q queue.ID, seq queue.Seq, payload []byte, spill func([]byte) []byte) []byte {
	for i := 0; i*pieceSize < len(payload); i++ {
		at := len(b)
		b = binary.BigEndian.AppendUint32(begin(b, framePiece, q, seq), uint32(i))
		b = spill(finish(append(b, payload[i*pieceSize:min(len(payload), (i+1)*pieceSize)]...), at))
	}
	return b
}

// parseMessage decodes what a message's record says. Payload and Annotations are part of b; the payload is nil when it is
// in pieces.
func parseMessage(b []byte, m *queue.Message) error {
	r := reader{b: b}
	flags := r.octet()
	if flags&^knownFlags != 0 {
		return format.Unknown("a stored message", fmt.Sprintf("flag 0x%02x", flags&^knownFlags))
	}
	*m = queue.Message{
		Durable:       true,
		Priority:      r.octet(),
		DeliveryCount: uint32(r.uvarint()),
		Arrived:       r.varint(),
		Size:          uint32(r.uvarint()),
	}
	if flags&hasExpiry != 0 {
		m.Expires = r.varint()
	}
	if flags&hasDuplicate != 0 {
		m.Duplicate = binary.BigEndian.Uint64(r.octets(8))
	}
	if flags&hasAnnotations != 0 {
		m.Annotations = r.octets(r.uvarint())
	}
	if flags&hasFormat != 0 {
		m.Format = binary.BigEndian.Uint32(r.octets(4))
	}
	if flags&inPieces == 0 {
		m.Payload = r.octets(uint64(m.Size))
	}
	return r.end()
}

// inPieces reports whether the payload of a message is in the next frames.
func (f frame) inPieces() bool { return f.content()[0]&inPieces != 0 }

// appendChange appends what a Redeliver says: the delivery-count, and 1 and the annotations if there are any.
func appendChange(b []byte, op *queue.Op) []byte {
	at := len(b)
	b = binary.AppendUvarint(begin(b, frameChange, op.Queue, op.Seq), uint64(op.DeliveryCount))
	if op.Annotations != nil {
		b = append(append(b, 1), op.Annotations...)
	}
	return finish(b, at)
}

// parseChange makes m what a change says.
func parseChange(b []byte, m *queue.Message) error {
	r := reader{b: b}
	m.DeliveryCount = uint32(r.uvarint())
	m.Annotations = nil
	if len(r.b) > 0 && r.octet() == 1 {
		m.Annotations = r.octets(uint64(len(r.b)))
	}
	return r.end()
}

// A stored is what is kept of a queue besides its messages. It is not changed in place.
type stored struct {
	Definition   queue.Definition
	Last         queue.Seq // the last one that a stored message had
	Stopped      bool      `json:",omitempty"`
	StoppedCount uint64    `json:",omitempty"`
}

// appendQueue appends s as JSON: definitions gain and lose attributes from version to version, and change rarely.
func appendQueue(b []byte, q queue.ID, s *stored) []byte {
	at := len(b)
	text, err := json.Marshal(s)
	if err != nil {
		panic(err) // it has strings and numbers only
	}
	return finish(append(begin(b, frameQueue, q, 0), text...), at)
}

func parseQueue(b []byte) (*stored, error) {
	s := new(stored)
	return s, format.UnmarshalJSON("a stored queue", b, s, FormatVersion)
}

func appendID(b []byte, q queue.ID, i id) []byte {
	at := len(b)
	return finish(binary.BigEndian.AppendUint64(begin(b, recordID, q, i.seq), i.hash), at)
}

// appendBare appends a frame that needs no content.
func appendBare(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	return finish(begin(b, k, q, seq), len(b))
}

// A reader takes values from the front of b. What is not there is zero, and makes end return an error.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) octets(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.bad = true
		return make([]byte, 8)[:min(n, 8)]
	}
	taken := r.b[:n:n]
	r.b = r.b[n:]
	return taken
}

func (r *reader) octet() byte { return r.octets(1)[0] }

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) end() error {
	if r.bad || len(r.b) > 0 {
		return ErrDamaged
	}
	return nil
}
