package queuelink

import (
	"crypto/rand"
	"encoding/binary"
	"time"
)

// A machine that returns to a snapshot with memory uses the numbers of a link a second time, for
// other messages. Each delivery tag therefore has a stamp beside the number, and the broker reports
// the tag with the highest number. If the sender has not sent that tag, the broker's numbers are
// those of other messages (QUEUE 9.10).

// A Stamp tells apart two messages that were sent with the same number. A field of 0 is unknown.
type Stamp struct {
	Nonce   uint32 // from [NewNonce]; the sender keeps it in memory only
	Arrived uint32 // the low bits of a forwarded message's arrival time, which its source queue stores
}

// NewNonce returns a random number other than 0. A sender may use it for all the messages that it
// has received before the call. A snapshot can restore the state of every generator, so the
// clock's nanoseconds are mixed in.
func NewNonce() uint32 {
	var b [4]byte
	rand.Read(b[:])
	return max(1, binary.BigEndian.Uint32(b[:])^uint32(time.Now().UnixNano()))
}

// nonceSize is the size of an encoded stamp without an arrival time.
const nonceSize = 4

// stampSize is the size of an encoded stamp with an arrival time.
const stampSize = 2 * nonceSize

// Append appends the encoding of the stamp, without its trailing unknown fields.
func (s Stamp) Append(b []byte) []byte {
	if s != (Stamp{}) {
		b = binary.BigEndian.AppendUint32(b, s.Nonce)
	}
	if s.Arrived != 0 {
		b = binary.BigEndian.AppendUint32(b, s.Arrived)
	}
	return b
}

func parseStamp(b []byte) (s Stamp) {
	if len(b) >= nonceSize {
		s.Nonce = binary.BigEndian.Uint32(b)
	}
	if len(b) >= stampSize {
		s.Arrived = binary.BigEndian.Uint32(b[nonceSize:])
	}
	return s
}

func (s Stamp) differsFrom(other Stamp) bool {
	differ := func(a, b uint32) bool { return a != 0 && b != 0 && a != b }
	return differ(s.Nonce, other.Nonce) || differ(s.Arrived, other.Arrived)
}

// A Stamped identifies a message of a link. The zero value is no message.
type Stamped struct {
	Number uint64
	Stamp  Stamp
}

// Append appends the number as a varint, and the stamp.
func (m Stamped) Append(b []byte) []byte { return m.Stamp.Append(binary.AppendUvarint(b, m.Number)) }

// ParseStamped reads the result of [Stamped.Append]. It returns the zero value if b is malformed.
func ParseStamped(b []byte) Stamped {
	number, n := binary.Uvarint(b)
	if n <= 0 {
		return Stamped{}
	}
	return Stamped{number, parseStamp(b[n:])}
}

// An Answer is a broker's answer to an [Inquiry].
type Answer struct {
	Enqueued Numbers
	Last     Stamped // the message with the highest number that the broker has received on the link; zero if it does not say
}

// IsOfOtherMessages reports whether the broker has received a message that the sender has not sent,
// so that the numbers in the answer prove nothing. sent returns whether the sender may have sent a
// number on the link, and what it still knows of that message's stamp.
//
// One message is enough to compare. The sender numbers its messages as it receives them, so if it had the
// one with the highest number before the snapshot, it had all. Priorities may send that one before others.
func (a *Answer) IsOfOtherMessages(sent func(number uint64) (Stamp, bool)) bool {
	last := a.Last
	if ranges := a.Enqueued.ranges; last.Number == 0 && len(ranges) > 0 {
		last.Number = ranges[len(ranges)-1].last
	}
	if last.Number == 0 {
		return false
	}
	own, ok := sent(last.Number)
	return !ok || own.differsFrom(last.Stamp)
}
