package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

const version = 2

// A recordKind is the first byte of a record. A kindQueue record names the queue that the following
// records apply to.
type recordKind byte

const (
	kindQueue    recordKind = 'q' // length, name
	kindDefine   recordKind = 'n' // flags 1 byte, id at the source, next sequence, length, definition as JSON
	kindDefine3  recordKind = 'N' // as kindDefine, for a definition of version 3 or later; see Recorder.addDefinition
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

// An Event describes the changes that a batch of operations has made to replicated queues, or a
// part of them.
type Event struct {
	Seq    queue.Seq // its sequence number in the log
	Made   int64     // creation time, in Unix milliseconds
	Origin string    // the id of the log
	Run    uint32    // distinguishes it from an event with the same Seq before the source was restored; 0 = unknown
	More   bool      // the next event is part of the same batch

	Records []byte // the encoded changes, from [Recorder.Take]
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

// Parse reads an event, which shares the memory of b. The error for an event of a newer release
// matches [format.ErrNewer].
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

// Flags of a message.
const (
	flagDurable  = 1 << iota
	flagExtended // the rarely used fields are present
	messageFlags = 1<<iota - 1
)
