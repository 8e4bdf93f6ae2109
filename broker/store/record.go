package store

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"hash/maphash"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

// A frame is one change in a journal:
//
//	kind 1, queue 4, sequence 8, length 4   bytes, big-endian
//	checksum 4, content                     the record, of that length
//
// The file stores the same record, under its sequence in the bucket of that kind and queue. The
// checksum also covers kind, queue and sequence, so a misplaced record counts as damaged.
type frame []byte

// A kind is the type of a frame or record.
type kind byte

const (
	frameQueue   kind = 'q' // the new state of the queue; sequence 0
	frameDelete  kind = 'x' // the queue is deleted; sequence 0
	frameMessage kind = 'm'
	framePiece   kind = 'c' // a piece of the preceding message; the content starts with its number, 4 bytes
	frameChange  kind = 'd' // new delivery-count and annotations of a message
	frameDequeue kind = '-'
	frameAdvance kind = '>' // the next message gets a higher sequence than this one
	frameMark    kind = '@' // the replication position passed to Replicate; queue and sequence 0
	frameVersion kind = 'V' // the following frames have the format version in this frame's sequence; queue 0
	recordID     kind = 'r' // in the file only: the duplicate-detection id of a message
)

// Kinds of frames that occur only in replicated operations. The journal gets a frameQueue with the
// resulting state instead.
const (
	frameDeclare kind = 'D' // declares a queue; the sequence is that of the queue's next message
	frameSet     kind = 'S'
	frameFlow    kind = 'F'
)

const (
	prefixSize   = 13 // kind, queue, sequence
	headerSize   = prefixSize + 4
	checksumSize = 4
)

// pieceSize is the largest payload that is stored in its message's record. A larger one is split
// into pieces of this size.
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

// intact reports whether the frame's checksum is correct.
func (f frame) intact() bool { return binary.BigEndian.Uint32(f.record()) == f.checksum() }

// beginFrame appends the header of a frame. The caller appends the content and calls finishFrame.
func beginFrame(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	b = appendPrefix(b, k, q, seq)
	return append(b, 0, 0, 0, 0, 0, 0, 0, 0)
}

func appendPrefix(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	b = binary.BigEndian.AppendUint32(append(b, byte(k)), uint32(q))
	return binary.BigEndian.AppendUint64(b, uint64(seq))
}

// finishFrame fills in the length and checksum of the frame that runs from b[at] to the end of b.
func finishFrame(b []byte, at int) []byte {
	f := frame(b[at:])
	binary.BigEndian.PutUint32(f[prefixSize:], uint32(len(f)-headerSize))
	binary.BigEndian.PutUint32(f[headerSize:], f.checksum())
	return b
}

// cutFrame splits the first frame off b. It fails if b does not start with a whole frame. It does
// not verify the checksum.
func cutFrame(b []byte) (f frame, rest []byte, ok bool) {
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

// contentOf verifies the checksum of a record of the file, and returns the record's content or
// ErrDamaged.
func contentOf(record []byte, k kind, q queue.ID, seq queue.Seq) ([]byte, error) {
	var prefix [prefixSize]byte
	if len(record) < checksumSize ||
		binary.BigEndian.Uint32(record) != checksum(appendPrefix(prefix[:0], k, q, seq), record[checksumSize:]) {
		return nil, ErrDamaged
	}
	return record[checksumSize:], nil
}

// Flags of a message record, which say which optional fields follow.
const (
	hasExpiry = 1 << iota
	hasDuplicate
	hasAnnotations
	inPieces // the payload is in records of its own
	hasFormat
	hasSharedPayload // the record has the id of a shared payload instead of a payload
	knownFlags       = 1<<iota - 1
)

// appendMessage appends the frames of a message.
func appendMessage(b []byte, q queue.ID, seq queue.Seq, m *queue.Message) []byte {
	if b = appendHead(b, q, seq, m); len(m.Payload) <= pieceSize {
		return b
	}
	return appendPieces(b, q, seq, m.Payload, func(b []byte) []byte { return b })
}

// isPieced reports whether op enqueues a durable message whose payload is so large that it is split
// into several records.
func isPieced(op *queue.Op) bool {
	return op.Kind == queue.Enqueue && op.Message.Durable && len(op.Message.Payload) > pieceSize
}

// appendHead appends the first frame of a message. Its content is flags and priority;
// delivery-count, arrival time and size as varints; the optional fields; and the payload, unless
// that is in pieces or shared.
func appendHead(b []byte, q queue.ID, seq queue.Seq, m *queue.Message) []byte {
	at := len(b)
	b = beginFrame(b, frameMessage, q, seq)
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
	size := uint64(len(m.Payload))
	if isReference(m) {
		flags |= hasSharedPayload
		size = uint64(m.Size)
	}
	b = append(b, flags, m.Priority)
	b = binary.AppendUvarint(b, uint64(m.DeliveryCount))
	b = binary.AppendVarint(b, m.Arrived)
	b = binary.AppendUvarint(b, size)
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
	if flags&hasSharedPayload != 0 {
		b = binary.BigEndian.AppendUint64(b, m.Shared)
	} else if flags&inPieces == 0 {
		b = append(b, m.Payload...)
	}
	return finishFrame(b, at)
}

// appendPieces appends the frames with the pieces of a payload. After each, spill may write the
// buffer and empty it.
func appendPieces(b []byte, q queue.ID, seq queue.Seq, payload []byte, spill func([]byte) []byte) []byte {
	for i := 0; i*pieceSize < len(payload); i++ {
		at := len(b)
		b = binary.BigEndian.AppendUint32(beginFrame(b, framePiece, q, seq), uint32(i))
		b = spill(finishFrame(append(b, payload[i*pieceSize:min(len(payload), (i+1)*pieceSize)]...), at))
	}
	return b
}

// parseMessage decodes the content of a message record into m. Payload and Annotations alias b;
// Payload is nil if it is in pieces, or if it is shared; Shared is then its id. It fails for
// malformed content or an unknown flag.
func parseMessage(b []byte, m *queue.Message) error {
	r := fieldReader{b: b}
	flags := r.readByte()
	if flags&^knownFlags != 0 {
		return format.Unknown("a stored message", fmt.Sprintf("flag 0x%02x", flags&^knownFlags))
	}
	*m = queue.Message{
		Durable:       true,
		Priority:      r.readByte(),
		DeliveryCount: uint32(r.uvarint()),
		Arrived:       r.varint(),
		Size:          uint32(r.uvarint()),
	}
	if flags&hasExpiry != 0 {
		m.Expires = r.varint()
	}
	if flags&hasDuplicate != 0 {
		m.Duplicate = binary.BigEndian.Uint64(r.readBytes(8))
	}
	if flags&hasAnnotations != 0 {
		m.Annotations = r.readBytes(r.uvarint())
	}
	if flags&hasFormat != 0 {
		m.Format = binary.BigEndian.Uint32(r.readBytes(4))
	}
	if flags&hasSharedPayload != 0 {
		m.Shared = binary.BigEndian.Uint64(r.readBytes(8))
	} else if flags&inPieces == 0 {
		m.Payload = r.readBytes(uint64(m.Size))
	}
	return r.end()
}

// inPieces reports whether a message's payload is too large for its own frame, and is split across
// the frames that follow.
func (f frame) inPieces() bool { return f.content()[0]&inPieces != 0 }

// appendChange appends the frame that updates a stored message: its delivery counts, followed by 1
// and the annotations if there are any. op is a Redeliver or an Offer.
func appendChange(b []byte, op *queue.Op) []byte {
	at := len(b)
	b = binary.AppendUvarint(beginFrame(b, frameChange, op.Queue, op.Seq), op.Counts())
	if op.Annotations != nil {
		b = append(append(b, 1), op.Annotations...)
	}
	return finishFrame(b, at)
}

// parseChange sets the DeliveryCount, Suspect and Annotations of m from the content of a change
// record. Annotations alias b.
func parseChange(b []byte, m *queue.Message) error {
	r := fieldReader{b: b}
	m.DeliveryCount, m.Suspect = queue.SplitCounts(r.uvarint())
	m.Annotations = nil
	if len(r.b) > 0 && r.readByte() == 1 {
		m.Annotations = r.readBytes(uint64(len(r.b)))
	}
	return r.end()
}

// A queueRecord is the stored state of a queue, apart from its messages. It is never modified in
// place. The field names are stored as JSON.
type queueRecord struct {
	Definition   *queue.Definition // may be shared with the broker's queue
	Last         queue.Seq         // highest sequence number that was used
	Stopped      bool              `json:",omitempty"`
	StoppedCount uint64            `json:",omitempty"`

	// textHash is the hash of the stored JSON from which Open decoded this record, or 0 if the
	// record did not come from Open.
	textHash uint64
}

// appendQueue appends the frame with a queue's state. Its content is JSON, because definitions gain
// and lose attributes from version to version, and change rarely.
func appendQueue(b []byte, q queue.ID, s *queueRecord) []byte {
	at := len(b)
	text, err := json.Marshal(s)
	if err != nil {
		panic(err) // a queueRecord has only strings and numbers
	}
	return finishFrame(append(beginFrame(b, frameQueue, q, 0), text...), at)
}

// parseQueue decodes the content of a queue record.
func parseQueue(b []byte) (*queueRecord, error) {
	s := new(queueRecord)
	err := format.UnmarshalJSON("a stored queue", b, s, format.Queues)
	if s.Definition == nil {
		s.Definition = new(queue.Definition)
	}
	return s, err
}

var textSeed = maphash.MakeSeed()

// parseStoredQueue decodes a queue's definition and state from a record of the file. Decoding is
// most of the cost of loading an empty queue, so it uses the result of Open if the text is the
// same.
func (s *Store) parseStoredQueue(id queue.ID, b []byte) (*queueRecord, error) {
	s.journalMu.RLock()
	known := s.queues[id]
	s.journalMu.RUnlock()
	if known != nil && known.textHash == maphash.Bytes(textSeed, b) {
		return new(*known), nil
	}
	return parseQueue(b)
}

// appendID appends the frame of a duplicate-detection id.
func appendID(b []byte, q queue.ID, i duplicateID) []byte {
	at := len(b)
	return finishFrame(binary.BigEndian.AppendUint64(beginFrame(b, recordID, q, i.seq), i.hash), at)
}

// appendEmptyFrame appends a frame without content.
func appendEmptyFrame(b []byte, k kind, q queue.ID, seq queue.Seq) []byte {
	return finishFrame(beginFrame(b, k, q, seq), len(b))
}

// A fieldReader takes values from the front of b. A missing value reads as zero, and makes end
// return an error.
type fieldReader struct {
	b   []byte
	bad bool
}

// readBytes takes the next n bytes, without copying them. If fewer remain, it marks the reader as
// bad and returns up to 8 zero bytes.
func (r *fieldReader) readBytes(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.bad = true
		return make([]byte, 8)[:min(n, 8)]
	}
	taken := r.b[:n:n]
	r.b = r.b[n:]
	return taken
}

func (r *fieldReader) readByte() byte { return r.readBytes(1)[0] }

func (r *fieldReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *fieldReader) varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

// end returns ErrDamaged if a value was missing or bytes remain.
func (r *fieldReader) end() error {
	if r.bad || len(r.b) > 0 {
		return ErrDamaged
	}
	return nil
}

// WholeFrames returns the length of the longest prefix of encoded operations that ends with a
// complete frame.
func WholeFrames(b []byte) (n int) {
	for f, rest, ok := cutFrame(b); ok; f, rest, ok = cutFrame(rest) {
		n += len(f)
	}
	return n
}
