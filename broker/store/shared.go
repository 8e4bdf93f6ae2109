package store

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"

	"qdrouter/broker/queue"
)

// The copies of a published message share one stored payload. That payload is a message of
// payloadQueue, and its sequence number is its id. Each copy is a message of its own queue that has
// the id instead of a payload.
//
// A payload precedes its copies in the same batch, so they are always in the same journal, and no
// later batch refers to it. Nothing dequeues a payload: the file counts its copies, and a flush
// deletes it with the last one; see shared_flush.go.
const (
	// payloadQueue is the pseudo-queue that holds shared payloads. No queue has this id, and it has
	// no record in the bucket "queues".
	payloadQueue queue.ID = 0

	sharedVersion = 3 // the format version that added shared payloads
	// minSharedSize is the size in bytes from which a payload is stored once for all its copies. A
	// shorter payload costs less to repeat than to count and look up.
	minSharedSize = 512
)

// Payload ids are consecutive, because bbolt is fastest with keys in order. They start at a random
// number, so that they differ from those of earlier runs and of other cluster members without any
// stored counter.
var (
	firstPayloadID = rand.Uint64N(1 << 63)
	payloadIDs     atomic.Uint64
)

// isReference reports whether m is a stored message that refers to a shared payload instead of
// holding one. m.Shared is then the payload's id.
func isReference(m *queue.Message) bool { return m.Shared != 0 && m.Payload == nil && m.Size > 0 }

// mayShare reports whether op enqueues a durable copy of a message published to a topic, whose
// payload is long enough to be stored once for all copies.
func mayShare(op *queue.Op) bool {
	return op.Kind == queue.Enqueue && op.Message.Shared != 0 && op.Message.Durable && len(op.Message.Payload) >= minSharedSize
}

// SharePayloads returns ops in the form in which they are stored, with each shared payload only
// once. It does not change ops. Apply, AppendOps and EncodeOps call it themselves; a second call
// has no effect.
func SharePayloads(ops []queue.Op) []queue.Op {
	type publish struct {
		payload []byte
		copies  int
		id      uint64
	}
	var publishes map[uint64]*publish
	publishOf := func(op *queue.Op) *publish {
		if !mayShare(op) {
			return nil
		}
		m := op.Message
		if publishes == nil {
			publishes = map[uint64]*publish{}
		}
		p := publishes[m.Shared]
		if p == nil {
			p = &publish{payload: m.Payload}
			publishes[m.Shared] = p
		}
		if !bytes.Equal(p.payload, m.Payload) { // takes constant time if both are the same slice
			return nil
		}
		return p
	}
	copies := 0
	for i := range ops {
		if p := publishOf(&ops[i]); p != nil {
			p.copies++
			copies++
		}
	}
	if copies == len(publishes) {
		return ops
	}
	stored := make([]queue.Op, 0, len(ops)+len(publishes))
	messages := make([]queue.Message, 0, copies+len(publishes))
	for _, op := range ops {
		if p := publishOf(&op); p != nil && p.copies > 1 {
			size := uint32(len(p.payload))
			if p.id == 0 {
				p.id = firstPayloadID + payloadIDs.Add(1)
				messages = append(messages, queue.Message{Payload: p.payload, Size: size, Durable: true})
				stored = append(stored, queue.Op{Kind: queue.Enqueue, Queue: payloadQueue, Seq: queue.Seq(p.id), Message: &messages[len(messages)-1]})
			}
			messages = append(messages, *op.Message)
			op.Message = &messages[len(messages)-1]
			op.Message.Payload, op.Message.Size, op.Message.Shared = nil, size, p.id
		}
		stored = append(stored, op)
	}
	return stored
}

// FanOutSize estimates the bytes of disk space that a message of payload bytes takes when it is
// published to copies durable queues, for [Store.Fits]. A long payload counts once, because the
// copies share it.
func FanOutSize(payload, copies int) int64 {
	if payload < minSharedSize || copies < 2 {
		return int64(payload) * int64(copies)
	}
	return int64(payload) + messageOverhead*int64(copies)
}

// versionOf returns the lowest format version that can express the result of SharePayloads.
func versionOf(ops []queue.Op) int {
	version := queue.Version(ops)
	for i := range ops {
		if ops[i].Queue == payloadQueue && ops[i].Kind == queue.Enqueue {
			return max(version, sharedVersion)
		}
	}
	return version
}

// sharedPayloadOf returns the payload of a message that stores only a reference to it, or
// ErrDamaged if its length is not m.Size. read returns the message of payloadQueue with that id, or
// ErrDamaged.
func sharedPayloadOf(m *queue.Message, read func(id queue.Seq) ([]byte, error)) ([]byte, error) {
	payload, err := read(queue.Seq(m.Shared))
	if err == nil && len(payload) != int(m.Size) {
		return nil, ErrDamaged
	}
	return payload, err
}
