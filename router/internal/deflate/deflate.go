// Package deflate compresses the bytes between two routers (RT F90b).
//
// Each direction starts with plain AMQP frames, and continues with blocks. A block is a complete
// DEFLATE stream whose dictionary is the data before it. So a connection keeps only that history,
// and borrows the large state of a compressor for one block at a time.
package deflate

import (
	"bytes"
	"encoding/binary"
	"io"
	"sync"

	"github.com/klauspost/compress/flate"

	"qdrouter/amqp"
)

// Capability is offered by every router that knows this format, and desired by a connector that
// wants it.
const Capability amqp.Symbol = "qd.deflate"

// The format. A block's header has the two flags, and the length of its body minus one.
const (
	headerSize  = 2
	isBlock     = 1 << 15 // no frame starts with this bit, because it would have 2 GiB
	isDeflated  = 1 << 14
	maxBlock    = 1 << 14 // the most bytes in a block's body, and in its uncompressed data
	historySize = 8 << 10
)

// An effort is a way to form blocks.
type effort struct {
	// shared bounds the frames that share a block, in bytes, because the first cannot be read until the
	// last has arrived.
	shared      int
	compressors *sync.Pool
}

// Bytes matter most, because a link may be slow or metered. Only a flood that the network takes without
// a wait gets the quick effort, because the CPU would limit its rate.
var (
	thorough = effort{4 << 10, compressorsOf(6)}
	quick    = effort{maxBlock, compressorsOf(1)}
)

// The input is a flood while it is floodBytes ahead of a rate of 4 MB a second.
const (
	floodBytes   = 1 << 20
	nanosPerByte = 250
)

// ErrBadBlock closes a connection whose peer has sent a malformed or oversized block.
var ErrBadBlock = &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "a compressed block is damaged or too large"}

// A history is the latest uncompressed data of one direction, which is the dictionary for the next
// block.
type history []byte

func (h *history) add(data []byte) {
	if *h == nil {
		*h = make(history, 0, historySize)
	}
	data = data[max(len(data)-historySize, 0):]
	kept := copy(*h, (*h)[max(len(*h)+len(data)-historySize, 0):])
	*h = append((*h)[:kept], data...)
}

// A Sink takes output. After a short TryWrite, the caller continues with Write, which blocks.
type Sink interface {
	TryWrite(p []byte) (int, error)
	Write(p []byte) (int, error)
}

// A Writer is a Sink that compresses its input into blocks, and writes them to another Sink. It
// never waits for more data, and buffers at most one block.
type Writer struct {
	to      Sink
	history history
	unsent  []byte // the end of a block after a short TryWrite
	saved   int
	ahead   int // by how many bytes the input is ahead of a flood's rate; 0 after a short TryWrite
	now     int64
	left    int // bytes of a large frame that are not in a block yet
}

// NewWriter returns a Writer that writes to the Sink to. Its input must consist of whole frames.
func NewWriter(to Sink) *Writer { return &Writer{to: to} }

// SetTime tells the Writer the time of the next writes, in nanoseconds.
func (w *Writer) SetTime(now int64) {
	if now > w.now {
		w.ahead, w.now = int(max(int64(w.ahead)-(now-w.now)/nanosPerByte, 0)), now
	}
}

// TakeSaved returns by how many bytes the output has been shorter than the input since the previous
// call.
func (w *Writer) TakeSaved() (n int) {
	n, w.saved = w.saved, 0
	return n
}

type compressor struct {
	flate *flate.Writer
	out   bytes.Buffer
}

func compressorsOf(level int) *sync.Pool {
	return &sync.Pool{New: func() any {
		w, _ := flate.NewWriter(nil, level) // the level is valid
		return &compressor{flate: w}
	}}
}

func (w *Writer) effort() *effort {
	if w.ahead >= floodBytes {
		return &quick
	}
	return &thorough
}

// encode returns the block for data, which is valid until c is used again.
func (w *Writer) encode(c *compressor, data []byte) []byte {
	c.out.Reset()
	c.out.Write(make([]byte, headerSize))
	c.flate.ResetDict(&c.out, w.history)
	c.flate.Write(data) // a bytes.Buffer does not fail
	c.flate.Close()
	block, flags := c.out.Bytes(), isBlock|isDeflated
	if len(block)-headerSize >= len(data) {
		block, flags = append(block[:headerSize], data...), isBlock
	}
	binary.BigEndian.PutUint16(block, uint16(flags|(len(block)-headerSize-1)))
	w.history.add(data)
	w.saved += len(data) - len(block)
	return block
}

// nextData returns the start of p that forms the next block: small frames of at most shared bytes,
// or a part of one large frame.
func (w *Writer) nextData(p []byte, shared int) []byte {
	for atFrame := w.left == 0; atFrame && w.left < len(p); {
		size := int(binary.BigEndian.Uint32(p[w.left:]))
		if w.left > 0 && w.left+size > shared {
			break
		}
		w.left += size
	}
	n := min(w.left, maxBlock)
	w.left -= n
	return p[:n]
}

// TryWrite implements Sink. If a block is written in part, the last byte of its data counts as
// unwritten, and Write skips it.
func (w *Writer) TryWrite(p []byte) (n int, err error) {
	e := w.effort()
	c := e.compressors.Get().(*compressor)
	defer e.compressors.Put(c)
	for n < len(p) {
		data := w.nextData(p[n:], e.shared)
		block := w.encode(c, data)
		sent, err := w.to.TryWrite(block)
		if err != nil {
			return n, err
		}
		n, w.ahead = n+len(data), min(w.ahead+len(data), 2*floodBytes)
		if sent < len(block) {
			w.unsent, w.ahead = bytes.Clone(block[sent:]), 0
			return n - 1, nil
		}
	}
	return n, nil
}

// Write implements Sink. It holds no compressor while it waits.
func (w *Writer) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		done := 1
		if w.unsent == nil {
			done, err = w.TryWrite(p[n:])
		} else {
			_, err = w.to.Write(w.unsent)
			w.unsent = nil
		}
		n += done
	}
	return n, err
}

// A Reader decodes the blocks of one connection. The zero value is ready to use.
type Reader struct {
	history history
	rest    []byte // an incomplete frame
}

type decompressor struct {
	flate io.Reader
	in    bytes.Reader
	out   [maxBlock + 1]byte
}

var decompressors = sync.Pool{New: func() any { return &decompressor{flate: flate.NewReader(nil)} }}

// inflate returns the data of a block's body, which is valid until d is used again.
func (d *decompressor) inflate(body []byte, h history) ([]byte, error) {
	d.in.Reset(body)
	defer d.in.Reset(nil)
	err := d.flate.(flate.Resetter).Reset(&d.in, h)
	size := 0
	for err == nil && size <= maxBlock {
		var n int
		n, err = d.flate.Read(d.out[size:])
		size += n
	}
	if err != io.EOF || size == 0 || size > maxBlock || d.in.Len() > 0 {
		return nil, ErrBadBlock
	}
	return d.out[:size], nil
}

// Held returns the number of decoded bytes that have not been consumed.
func (r *Reader) Held() int { return len(r.rest) }

// Input decodes the complete blocks at the start of b, and returns their size. After each it calls
// consume, which returns how many bytes it has used. The others are passed again, so consume must
// fail at the header of a frame that is too large.
func (r *Reader) Input(b []byte, consume func([]byte) (int, error)) (n int, err error) {
	d := decompressors.Get().(*decompressor)
	defer decompressors.Put(d)
	for err == nil && len(b)-n >= headerSize {
		header := int(binary.BigEndian.Uint16(b[n:]))
		if header&isBlock == 0 {
			return n, ErrBadBlock
		}
		end := n + headerSize + header%maxBlock + 1
		if end > len(b) {
			break
		}
		data := b[n+headerSize : end]
		if header&isDeflated != 0 {
			data, err = d.inflate(data, r.history)
			if err != nil {
				return n, err
			}
		}
		r.history.add(data)
		n, err = end, r.pass(data, consume)
	}
	return n, err
}

func (r *Reader) pass(data []byte, consume func([]byte) (int, error)) error {
	if r.rest != nil {
		r.rest = append(r.rest, data...)
		data = r.rest
	}
	used, err := consume(data)
	switch {
	case used == len(data):
		r.rest = nil
	case used > 0 || r.rest == nil:
		r.rest = append(r.rest[:0], data[used:]...)
	}
	return err
}
