// Package backupfile reads and writes the backup of a broker's store. The router encodes the file, so its checksum also
// covers the transfer. Numbers are big-endian:
//
//	magic 16, version 4
//	blocks                 type 1, length 4, content
//	SHA-256 32             of everything before it
//
// The blocks are, in this order:
//
//	H   the Header, as JSON
//	B   starts a bucket: its sequence number 8, its name
//	R   a record of that bucket: key length 2, key, value
//	E   the Summary, as JSON
package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"qdrouter/internal/files/format"
)

const (
	magic   = "qdrouter backup\n"
	version = format.First

	blockHeader  = 'H'
	blockBucket  = 'B'
	blockRecord  = 'R'
	blockSummary = 'E'

	// chunkSize is how many bytes a Writer collects before it writes.
	chunkSize = 1 << 20
)

// A Header says where a backup comes from.
type Header struct {
	Created       time.Time
	Router        string
	Release       string // of the router
	Broker        string
	Cluster       string `json:",omitempty"`
	StoreVersion  int    // the format version of the records
	EstimatedSize int64  // of the file in bytes, for progress reports
}

// A Summary says what a backup contains.
type Summary struct {
	Queues, Messages int
	Damaged          int // records that already had a wrong checksum or lacked a piece in the store
}

// A Writer encodes a backup.
type Writer struct {
	out io.Writer
	sum hash.Hash
	buf []byte
}

// NewWriter starts a backup. Each write to out has about 1 MiB.
func NewWriter(out io.Writer, h Header) *Writer {
	w := &Writer{out: out, sum: sha256.New(), buf: binary.BigEndian.AppendUint32([]byte(magic), version)}
	w.appendJSON(blockHeader, h)
	return w
}

// Bucket starts a bucket.
func (w *Writer) Bucket(name []byte, sequence uint64) {
	w.appendBlock(blockBucket, 8+len(name))
	w.buf = append(binary.BigEndian.AppendUint64(w.buf, sequence), name...)
}

// Record adds a record to the current bucket. It has copied key and value before it writes.
func (w *Writer) Record(key, value []byte) error {
	w.appendBlock(blockRecord, 2+len(key)+len(value))
	w.buf = append(append(binary.BigEndian.AppendUint16(w.buf, uint16(len(key))), key...), value...)
	if len(w.buf) < chunkSize {
		return nil
	}
	w.sum.Write(w.buf)
	_, err := w.out.Write(w.buf)
	w.buf = w.buf[:0]
	return err
}

// Finish completes the backup.
func (w *Writer) Finish(s Summary) error {
	w.appendJSON(blockSummary, s)
	w.sum.Write(w.buf)
	_, err := w.out.Write(w.sum.Sum(w.buf))
	return err
}

func (w *Writer) appendBlock(kind byte, length int) {
	w.buf = binary.BigEndian.AppendUint32(append(w.buf, kind), uint32(length))
}

func (w *Writer) appendJSON(kind byte, v any) {
	text, _ := json.Marshal(v) // strings, numbers and the current time
	w.appendBlock(kind, len(text))
	w.buf = append(w.buf, text...)
}

// Errors about the content of a file.
var (
	errNotBackup  = errors.New("this is not a qdrouter backup")
	errIncomplete = errors.New("the backup is incomplete: the file ends too early")
	errDamaged    = errors.New("the backup is damaged: its checksum or structure is wrong")
)

// A Visitor receives the parts of a backup before its checksum is verified. Any function may be nil. Slices are valid
// only during the call.
type Visitor struct {
	Header func(Header)
	Bucket func(name []byte, sequence uint64) error
	Record func(key, value []byte) error
}

// Read decodes a backup up to the end of in. It succeeds only if the backup is complete and its checksum is right.
func Read(in io.Reader, v Visitor) (h Header, s Summary, err error) {
	buffered, sum := bufio.NewReaderSize(in, 64<<10), sha256.New()
	r := reader{in: io.TeeReader(buffered, sum)}
	if h, err = r.readHeader(); err != nil {
		return h, s, err
	}
	if v.Header != nil {
		v.Header(h)
	}
	if s, err = r.readContents(v); err != nil {
		return h, s, err
	}
	want := sum.Sum(nil)
	got, err := io.ReadAll(io.LimitReader(buffered, sha256.Size+1))
	switch {
	case err != nil:
	case len(got) < sha256.Size:
		err = errIncomplete
	case !bytes.Equal(got, want):
		err = errDamaged
	}
	return h, s, err
}

type reader struct {
	in  io.Reader
	buf bytes.Buffer
}

// take returns the next n bytes. The buffer grows only with the bytes that arrive, whatever n claims.
func (r *reader) take(n int64) ([]byte, error) {
	r.buf.Reset()
	_, err := io.CopyN(&r.buf, r.in, n)
	if err == io.EOF {
		err = errIncomplete
	}
	return r.buf.Bytes(), err
}

// maxBlock is far above the size of any record: large messages are stored in pieces.
const maxBlock = 256 << 20

func (r *reader) readBlock() (kind byte, content []byte, err error) {
	head, err := r.take(5)
	if err != nil {
		return 0, nil, err
	}
	kind, length := head[0], binary.BigEndian.Uint32(head[1:])
	if length > maxBlock {
		return 0, nil, errDamaged
	}
	content, err = r.take(int64(length))
	return kind, content, err
}

func (r *reader) readHeader() (h Header, err error) {
	start, err := r.take(int64(len(magic)) + 4)
	if n := min(len(start), len(magic)); string(start[:n]) != magic[:n] {
		return h, errNotBackup
	}
	if err != nil {
		return h, err
	}
	if err := format.Check("the backup", uint64(binary.BigEndian.Uint32(start[len(magic):])), version); err != nil {
		return h, err
	}
	kind, content, err := r.readBlock()
	if err == nil && (kind != blockHeader || json.Unmarshal(content, &h) != nil) {
		err = errDamaged
	}
	return h, err
}

func (r *reader) readContents(v Visitor) (s Summary, err error) {
	for inBucket := false; ; {
		kind, b, err := r.readBlock()
		switch {
		case err != nil:
		case kind == blockBucket && len(b) > 8:
			inBucket = true
			if v.Bucket != nil {
				err = v.Bucket(b[8:], binary.BigEndian.Uint64(b))
			}
		case kind == blockRecord && inBucket && len(b) >= 2 && len(b) >= 2+int(binary.BigEndian.Uint16(b)):
			if end := 2 + int(binary.BigEndian.Uint16(b)); v.Record != nil {
				err = v.Record(b[2:end], b[end:])
			}
		case kind == blockSummary && json.Unmarshal(b, &s) == nil:
			return s, nil
		default:
			err = errDamaged
		}
		if err != nil {
			return s, err
		}
	}
}

// Describe returns the lines that the tools print about a backup.
func Describe(h Header, s Summary) string {
	source := fmt.Sprintf("broker %q of router %q", h.Broker, h.Router)
	if h.Cluster != "" {
		source += fmt.Sprintf(", cluster %q", h.Cluster)
	}
	return fmt.Sprintf("      Source: %s\n     Created: %s\n      Queues: %d\n    Messages: %d\n     Damaged: %d\n",
		source, h.Created.UTC().Format(time.RFC3339), s.Queues, s.Messages, s.Damaged)
}
