package queue

import "encoding/binary"

// A Delay keeps a message from consumers until a time. Stores, cluster members and replicas get it
// as the first entry of the message's Annotations, which they all keep apart from the payload. A
// queue takes that entry out, so consumers never see it.
type Delay struct {
	Due   int64  // when the delay ends, in Unix milliseconds; 0 = no delay
	Group uint64 // the message group that waits for the message; 0 = none
}

// DelayAnnotation is the key of a stored [Delay].
const DelayAnnotation = "x-opt-qd-due"

// The encoding of annotations with a delay (AMQP 1.0 part 1 §1.6): a map32 whose first key is a
// sym8, and whose first value is a vbin8 with the two numbers.
const (
	codeMap8, codeMap32 = 0xc1, 0xd1
	map8Head, map32Head = 3, 9 // bytes of code, size and count
	delayKey            = "\xa3\x0c" + DelayAnnotation + "\xa0\x10"
	delayEntrySize      = len(delayKey) + 16
)

// Annotate returns annotations, an encoded map or nil, with the delay added as the first entry. If
// Due is 0, it returns them unchanged.
func (d Delay) Annotate(annotations []byte) []byte {
	if d.Due == 0 {
		return annotations
	}
	var count uint32
	var entries []byte
	switch {
	case len(annotations) >= map8Head && annotations[0] == codeMap8:
		count, entries = uint32(annotations[2]), annotations[map8Head:]
	case len(annotations) >= map32Head && annotations[0] == codeMap32:
		count, entries = binary.BigEndian.Uint32(annotations[5:]), annotations[map32Head:]
	}
	b := append(beginMap(count+2, delayEntrySize+len(entries)), delayKey...)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(d.Due)), d.Group)
	return append(b, entries...)
}

// SplitDelay is the inverse of [Delay.Annotate]. d is zero if the annotations have no delay, and
// rest is nil if they have nothing else.
func SplitDelay(annotations []byte) (d Delay, rest []byte) {
	if d = parseDelay(annotations); d.Due == 0 {
		return Delay{}, annotations
	}
	entries := annotations[map32Head+delayEntrySize:]
	if len(entries) == 0 {
		return d, nil
	}
	return d, append(beginMap(binary.BigEndian.Uint32(annotations[5:])-2, len(entries)), entries...)
}

// Due returns the time until which the message is delayed, in Unix milliseconds, or 0.
func (m *Message) Due() int64 { return parseDelay(m.Annotations).Due }

// parseDelay returns the delay at the start of encoded annotations, or the zero Delay if there is
// none.
func parseDelay(b []byte) Delay {
	if len(b) < map32Head+delayEntrySize || b[0] != codeMap32 || string(b[map32Head:][:len(delayKey)]) != delayKey {
		return Delay{}
	}
	b = b[map32Head+len(delayKey):]
	return Delay{int64(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint64(b[8:])}
}

// beginMap returns the head of a map32, with capacity for its count keys and values of size bytes
// in total.
func beginMap(count uint32, size int) []byte {
	b := append(make([]byte, 0, map32Head+size), codeMap32)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, uint32(4+size)), count)
}
