package replica

import (
	"encoding/binary"
	"encoding/json"
	"math"

	"qdrouter/broker/queue"
)

// maxEventBytes is roughly the largest size of an event; one long message may exceed it. Routers
// forward a message of that size in one piece.
const maxEventBytes = 96 << 10

// A Recorder encodes the operations on replicated queues at the source site, as the contents of the
// events that other sites fetch from the replication log.
type Recorder struct {
	parts     [][]byte  // the records of each finished event
	b         []byte    // the records of the current event
	queueID   queue.ID  // the queue of the latest records; 0 = none
	runOffset int       // offset in b for the count of a dequeue record that can still be extended; 0 = none
	runLast   queue.Seq // the last message of the open dequeue record
	runCount  uint64    // number of messages in the open dequeue record
}

// Record records the changes that ops make to the replicated queues of s.
func (r *Recorder) Record(s *queue.State, ops []queue.Op) {
	var q *queue.Queue
	for i := range ops {
		op := &ops[i]
		if q == nil || q.ID != op.Queue {
			if q = s.ByID(op.Queue); q == nil {
				continue
			}
		}
		if isReplicated(q.Definition, op) {
			r.add(q, op)
		}
	}
}

// isReplicated reports whether an operation on a queue with definition d is sent to its replicas.
func isReplicated(d *queue.Definition, op *queue.Op) bool {
	switch {
	case d.Events == queue.NoEvents || (d.Role != queue.Live && d.Role != queue.Former):
		return false
	case op.Kind == queue.Enqueue || op.Kind == queue.Declare || op.Kind == queue.Set:
		return true
	case d.Role == queue.Former && (op.Kind == queue.Delete || (op.Kind == queue.Dequeue && (op.Reason == queue.Purged || op.Reason == queue.Moved))):
		return false // an operator is cleaning up this site; the messages now belong to the other one
	}
	return d.Events == queue.AllEvents && (op.Kind == queue.Dequeue || op.Kind == queue.Redeliver || op.Kind == queue.Delete)
}

// add records one operation on q.
func (r *Recorder) add(q *queue.Queue, op *queue.Op) {
	if op.Kind == queue.Dequeue {
		r.addDequeue(q, op)
		return
	}
	r.beginRecord(q)
	switch op.Kind {
	case queue.Declare:
		r.addDefinition(q, q.Definition, flagNew)
	case queue.Set:
		r.addDefinition(q, q.Definition, 0)
	case queue.Delete:
		r.b = append(r.b, byte(kindDelete))
	case queue.Enqueue:
		r.b = appendMessage(append(r.b, byte(kindEnqueue)), op.Seq, op.Message)
	case queue.Redeliver:
		r.b = binary.AppendUvarint(append(r.b, byte(kindChange)), uint64(op.Seq))
		r.b = appendOptional(binary.AppendUvarint(r.b, op.Counts()), op.Annotations)
	}
}

// beginRecord prepares for a record about q. It ends an open dequeue record, starts a new event if
// the current one is full, and writes the queue's name if the previous record was about another
// queue.
func (r *Recorder) beginRecord(q *queue.Queue) {
	r.endRun()
	if len(r.b) >= maxEventBytes {
		r.finishEvent()
	}
	if r.queueID != q.ID {
		r.queueID = q.ID
		r.b = binary.AppendUvarint(append(r.b, byte(kindQueue)), uint64(len(q.Definition.Name)))
		r.b = append(r.b, q.Definition.Name...)
	}
}

// addDequeue records a dequeue. Consecutive messages with the same reason share one record.
func (r *Recorder) addDequeue(q *queue.Queue, op *queue.Op) {
	if r.runOffset > 0 && r.queueID == q.ID && op.Seq == r.runLast+1 && queue.Reason(r.b[r.runOffset-1]) == op.Reason {
		r.runLast++
		r.runCount++
		return
	}
	r.beginRecord(q)
	r.b = binary.AppendUvarint(append(r.b, byte(kindDequeue)), uint64(op.Seq))
	r.b = append(r.b, byte(op.Reason))
	r.runOffset, r.runLast, r.runCount = len(r.b), op.Seq, 1
}

// endRun completes the open dequeue record, if any, by appending its count.
func (r *Recorder) endRun() {
	if r.runOffset > 0 {
		r.b = binary.AppendUvarint(r.b, r.runCount)
		r.runOffset = 0
	}
}

// finishEvent moves the current event to r.parts and starts an empty one.
func (r *Recorder) finishEvent() {
	r.parts = append(r.parts, r.b)
	r.b, r.queueID = nil, 0
}

// Define records the definition of a queue. With contents, it announces that [Recorder.Contents]
// will follow. A definition with NoEvents marks the replicas as no longer updated.
func (r *Recorder) Define(q *queue.Queue, contents bool) {
	r.beginRecord(q)
	if contents {
		r.addDefinition(q, q.Definition, flagContentsFollow)
	} else {
		r.addDefinition(q, q.Definition, 0)
	}
}

// Introduce records the definition, and announces the contents, of a queue whose replication has
// just been turned on. It marks the queue as new to the other sites, so that a site that was
// promoted meanwhile does not mistake it for a queue which that site has deleted.
//
// The marker is a definition that lists all messages as missing. flagNew cannot serve, because
// it means an unrelated queue.
func (r *Recorder) Introduce(q *queue.Queue) {
	d := *q.Definition
	d.Missing, d.Until, d.Came = 1, q.Next(), nil
	r.beginRecord(q)
	r.addDefinition(q, &d, flagContentsFollow)
}

// NotReplicated records that this site has no replicated queue with the given name. Only a bridge
// that lists its replicas in its requests understands the record.
func (r *Recorder) NotReplicated(name string) {
	none := &queue.Queue{ID: math.MaxUint32, Definition: &queue.Definition{Name: name}}
	r.queueID = 0
	r.beginRecord(none)
	r.addDefinition(none, none.Definition, 0)
}

// addDefinition appends a record with the id and next sequence number of q, and d. It adds
// flagEmpty to flags if q has no messages. Call beginRecord first.
func (r *Recorder) addDefinition(q *queue.Queue, d *queue.Definition, flags byte) {
	if _, some := q.From(0); !some {
		flags |= flagEmpty
	}
	text, err := json.Marshal(d)
	if err != nil {
		panic(err) // a definition has only strings and numbers
	}
	// The format of the events has a separate kind of record for definitions of version 3 and later.
	kind := kindDefine
	if d.Version() >= 3 {
		kind = kindDefine3
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kind), flags), uint64(q.ID))
	r.b = binary.AppendUvarint(r.b, uint64(q.Next()))
	r.b = append(binary.AppendUvarint(r.b, uint64(len(text))), text...)
}

// Contents records all messages of a queue in the range [from, to); messages[i] has the sequence
// number seqs[i]. Call it for consecutive ranges, up to the end of the queue.
func (r *Recorder) Contents(q *queue.Queue, from, to queue.Seq, seqs []queue.Seq, messages []queue.Message) {
	r.beginRecord(q)
	flags := byte(0)
	if to == q.Next() {
		flags = flagLast
	}
	r.b = binary.AppendUvarint(append(r.b, byte(kindContents), flags), uint64(from))
	r.b = binary.AppendUvarint(binary.AppendUvarint(r.b, uint64(to)), uint64(len(seqs)))
	for i := range seqs {
		r.b = appendMessage(r.b, seqs[i], &messages[i])
	}
}

// Take removes and returns the records so far, as one slice for each event of the batch. They are
// valid until more is recorded.
func (r *Recorder) Take() [][]byte {
	r.endRun()
	if len(r.b) > 0 {
		r.finishEvent()
	}
	parts := r.parts
	if len(parts) > 0 && cap(parts[0]) <= 2*maxEventBytes {
		r.b = parts[0][:0]
	}
	r.parts = r.parts[:0]
	return parts
}

func appendMessage(b []byte, seq queue.Seq, m *queue.Message) []byte {
	flags := byte(0)
	if m.Durable {
		flags = flagDurable
	}
	if m.Expires != 0 || m.Duplicate != 0 || m.Format != 0 || m.Annotations != nil || m.DeliveryCount != 0 {
		flags |= flagExtended
	}
	b = append(binary.AppendUvarint(b, uint64(seq)), flags, m.Priority)
	b = binary.AppendUvarint(b, uint64(m.Arrived))
	if flags&flagExtended != 0 {
		b = binary.AppendUvarint(b, uint64(m.DeliveryCount))
		b = binary.AppendUvarint(b, uint64(m.Expires))
		b = binary.AppendUvarint(b, m.Duplicate)
		b = binary.AppendUvarint(b, uint64(m.Format))
		b = appendOptional(b, m.Annotations)
	}
	return append(binary.AppendUvarint(b, uint64(len(m.Payload))), m.Payload...)
}

// appendOptional appends 0 for a nil value, and otherwise its length plus one as a uvarint,
// followed by the value.
func appendOptional(b, value []byte) []byte {
	if value == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(value))+1), value...)
}
