package load

import (
	"encoding/binary"
	"time"

	"qdrouter/amqp"
)

// MinSize is the size of the smallest body, which has only the stamp.
const MinSize = 24

// A stamp identifies a message. It is the start of the body.
type stamp struct {
	run, sender uint32
	seq         uint64        // counts the sender's messages from 0
	due         time.Duration // the time from which latency counts, on the run's clock
}

func (s stamp) put(body []byte) {
	binary.BigEndian.PutUint32(body, s.run)
	binary.BigEndian.PutUint32(body[4:], s.sender)
	binary.BigEndian.PutUint64(body[8:], s.seq)
	binary.BigEndian.PutUint64(body[16:], uint64(s.due))
}

// readStamp returns the stamp in the start of an encoded message. ok is false if the bytes end
// before the stamp, or if the body is not a data section of at least MinSize.
func readStamp(message []byte) (s stamp, ok bool) {
	if !amqp.BeginsBehind(message, amqp.DepthApplicationProperties) {
		sections, err := amqp.WalkMessage(message, amqp.DepthApplicationProperties, false)
		if err != nil {
			return s, false
		}
		message = message[sections.End:]
	}
	const data8, data32 = "\x00\x53\x75\xa0", "\x00\x53\x75\xb0"
	var body []byte
	switch {
	case len(message) >= 5+MinSize && string(message[:4]) == data8:
		body = message[5:]
	case len(message) >= 8+MinSize && string(message[:4]) == data32:
		body = message[8:]
	default:
		return s, false
	}
	return stamp{binary.BigEndian.Uint32(body), binary.BigEndian.Uint32(body[4:]),
		binary.BigEndian.Uint64(body[8:]), time.Duration(binary.BigEndian.Uint64(body[16:]))}, true
}
