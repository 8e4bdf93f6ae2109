package heads

import (
	"encoding/binary"

	"qdrouter/amqp"
)

// ErrBadBlock closes a connection whose peer has sent a malformed or oversized block.
var ErrBadBlock = &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "a block of shortened frames is damaged or too large"}

// A Decoder reads the frames and blocks of one connection. The zero value is ready to use.
type Decoder struct{ slots table }

// Each call of the consumer may cost a write, so the decoder passes it up to maxJoined bytes at once.
// For that it copies the plain frames between blocks, unless they exceed maxCopied.
const (
	maxJoined = 128 << 10
	maxCopied = 16 << 10
)

// Input passes the frames in b to consume, and returns how many bytes of b are used. consume returns
// how many bytes it has used, and must take all whole frames or fail.
func (d *Decoder) Input(b []byte, consume func([]byte) (int, error)) (n int, err error) {
	for n < len(b) && err == nil {
		var used int
		if plain := amqp.PlainPrefix(b[n:]); plain == len(b)-n || plain > maxCopied {
			used, err = consume(b[n : n+plain])
			if used < plain {
				return n + used, err
			}
		} else if used, err = d.inputJoined(b[n:], consume); used == 0 {
			break
		}
		n += used
	}
	return n, err
}

// inputJoined passes consume the frames of the first whole blocks in b, and those before them.
func (d *Decoder) inputJoined(b []byte, consume func([]byte) (int, error)) (n int, err error) {
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	frames := (*buffer)[:0]
	for n < len(b) && len(frames) < maxJoined && err == nil {
		plain := amqp.PlainPrefix(b[n:])
		if plain == len(b)-n || plain > maxCopied {
			break
		}
		frames, n = append(frames, b[n:n+plain]...), n+plain
		if len(b)-n < headerSize {
			break
		}
		size := Size(b[n:])
		if size == headerSize || size > headerSize+maxBody {
			err = ErrBadBlock
		} else if size > len(b)-n {
			break
		} else {
			frames, err = d.appendFrames(frames, b[n+headerSize:n+size])
			n += size
		}
	}
	*buffer = frames
	if len(frames) > 0 {
		if _, failure := consume(frames); failure != nil {
			return n, failure
		}
	}
	return n, err
}

// appendFrames appends the frames of a block's body. After an error it has appended nothing.
func (d *Decoder) appendFrames(out, body []byte) ([]byte, error) {
	block := len(out)
	for len(body) > 0 {
		frame := len(out)
		out = append(out, make([]byte, sizeField)...)
		for item := byte(0); item != itemLastLiteral; {
			var data []byte
			var ok bool
			if len(body) > 0 {
				item = body[0]
				data, body, ok = d.readItem(item, body[1:])
			}
			if !ok || len(out)+len(data)-block > maxFrames {
				return out[:block], ErrBadBlock
			}
			out = append(out, data...)
		}
		binary.BigEndian.PutUint32(out[frame:], uint32(len(out)-frame))
	}
	return out, nil
}

// readItem returns the bytes that an item yields, and the rest of b, which starts with its operands.
func (d *Decoder) readItem(item byte, b []byte) (data, rest []byte, ok bool) {
	i := int(item &^ kindBits)
	s := d.slots[i]
	switch item & kindBits {
	case itemLiteral:
		size, n := binary.Uvarint(b)
		if item > itemLastLiteral || n <= 0 || size > uint64(len(b)-n) {
			return nil, nil, false
		}
		return b[n : n+int(size)], b[n+int(size):], true
	case itemSet:
		if len(b) == 0 || int(b[0]) >= len(b) {
			return nil, nil, false
		}
		data, rest = b[1:1+int(b[0])], b[1+int(b[0]):]
		d.slots.set(i, data)
		return data, rest, true
	case itemChange:
		if s == nil || len(b) == 0 || b[0] > maxChanges || 2*int(b[0]) >= len(b) {
			return nil, nil, false
		}
		count := int(b[0])
		for k := range count {
			if int(b[1+2*k]) >= len(s.data) {
				return nil, nil, false
			}
		}
		s.count, b = count, b[1+copy(s.changes[:2*count], b[1:]):]
	}
	if s == nil {
		return nil, nil, false
	}
	s.step()
	return s.data, b, true
}
