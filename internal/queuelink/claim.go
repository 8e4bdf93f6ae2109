package queuelink

import (
	"encoding/binary"

	"qdrouter/amqp"
)

// The delivery tags of a consumer's broker link identify the messages. After the link's loss, the
// router claims those that its client has had, and the broker answers each claim with a delivery
// that has no content (QUEUE 9.4).

// A Mark identifies a message in its queue. The sequence number alone does not, because a restart
// or a restore may reuse it.
type Mark struct {
	Seq   uint64
	Stamp uint64 // packs the arrival time, the count of possible earlier deliveries, and the flags below
	Group uint64 // the hash of the message's group; 0 = none
}

// The flags in [Mark.Stamp].
const (
	Claimed  uint64 = 1 << 63 // the delivery has no content, and reassigns a message that the client already has
	Consumed uint64 = 1 << 62 // the client has accepted or rejected the message from the lost link
	Enlisted uint64 = 1 << 61 // the client has given the message from the lost link an outcome in a transaction
)

// StateSuspect is the outcome of a delivery that a client held when its router closed its
// connection. The broker marks the message as redelivered, and counts no failure.
var StateSuspect = amqp.Raw(amqp.AppendModified(nil, false, false, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-qd-suspect"), Value: true}})))

const arrivedBits = 48

// NewMark returns the identity, for a delivery tag, of a message without a group.
func NewMark(seq uint64, arrived int64, suspect uint8) Mark {
	return Mark{Seq: seq, Stamp: uint64(arrived)&(1<<arrivedBits-1) | uint64(suspect)<<arrivedBits}
}

// Arrived returns the arrival time of the message, in Unix milliseconds.
func (m Mark) Arrived() int64 { return int64(m.Stamp & (1<<arrivedBits - 1)) }

// Suspect returns how often the message may already have been delivered before this delivery.
func (m Mark) Suspect() uint8 { return uint8(m.Stamp >> arrivedBits) }

const (
	markSize   = 24
	markTagMin = 8 + 8 + 4
	// MaxMarkTag is the largest size of a delivery tag that identifies a queued message; see
	// [Mark].
	MaxMarkTag = markTagMin + 8
)

// AppendTag appends the delivery tag of a message. behind is how many of the link's deliveries,
// including this one, have no stored outcome yet.
func (m Mark) AppendTag(b []byte, behind uint32) []byte {
	b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, m.Seq), m.Stamp)
	b = binary.LittleEndian.AppendUint32(b, behind)
	if m.Group != 0 {
		b = binary.LittleEndian.AppendUint64(b, m.Group)
	}
	return b
}

// ParseTag reads a message's identity from a delivery tag that [Mark.AppendTag] wrote. The sequence
// number is 0 if the tag has no mark.
func ParseTag(tag []byte) (m Mark, behind uint32) {
	if len(tag) < markTagMin {
		return m, 0
	}
	m.Seq, m.Stamp = binary.LittleEndian.Uint64(tag), binary.LittleEndian.Uint64(tag[8:])
	if len(tag) >= MaxMarkTag {
		m.Group = binary.LittleEndian.Uint64(tag[markTagMin:])
	}
	return m, binary.LittleEndian.Uint32(tag[16:])
}

// EmptyMessage is the content of a delivery that reassigns to a resuming consumer a message that it
// already has.
var EmptyMessage = []byte{0, 0x53, amqp.CodeValue, 0x40}

// Claims lists, as encoded marks, the messages that a consumer received on a lost link and wants
// reassigned on its new link. A mark without a sequence number claims only its group, and gets no
// answer. Its arrival time is that of the consumer's latest message of the group.
type Claims []byte

// Add appends a message or group that the consumer had on its lost link.
func (c Claims) Add(m Mark) Claims {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(c, m.Seq), m.Stamp), m.Group)
}

// Cut returns the identity of the first listed message, and the rest of the list. c must not be
// empty.
func (c Claims) Cut() (Mark, Claims) {
	return Mark{binary.LittleEndian.Uint64(c), binary.LittleEndian.Uint64(c[8:]), binary.LittleEndian.Uint64(c[16:])}, c[markSize:]
}

// claimsHead starts a message whose body is a data section with a 32-bit length.
const claimsHead = "\x00\x53\x75\xb0"

// Message returns the AMQP message that tells the broker which messages a resuming consumer already
// has.
func (c Claims) Message() []byte {
	return append(binary.BigEndian.AppendUint32([]byte(claimsHead), uint32(len(c))), c...)
}

// ParseClaims reads which messages a resuming consumer already has from the result of
// [Claims.Message]. The claims share its memory.
func ParseClaims(message []byte) (Claims, *amqp.Error) {
	const start = len(claimsHead) + 4
	if len(message) < start || string(message[:len(claimsHead)]) != claimsHead || (len(message)-start)%markSize != 0 {
		return nil, &amqp.Error{Condition: amqp.ErrCondDecodeError, Description: "the message is no list of claims"}
	}
	return Claims(message[start:]), nil
}
