package queue

// The memory that a queue takes besides payloads, in bytes.
const (
	entryOverhead   = 32  // for each message
	payloadOverhead = 32  // for each payload that is not stored
	idOverhead      = 48  // for each id in the duplicate window
	delayOverhead   = 16  // for each delayed message
	groupOverhead   = 192 // for each message group
	memberOverhead  = 80  // for each message of a group that is unsettled or waits for redelivery
	labelOverhead   = 16  // for each message whose group or signature is known
	valueOverhead   = 128 // for each message of a last-value queue that has a value

	annotationOverhead = 64 // for each message with added annotations
)

// storedOverhead is the disk space that a stored message is counted with besides its payload, in
// bytes.
const storedOverhead = 64

// Resident returns roughly how many bytes of memory the queue's contents take. It excludes stored
// payloads, which [State.Memory] bounds.
func (q *Queue) Resident() int64 {
	n := q.resident + q.AnnotationSize() + idOverhead*int64(len(q.duplicates.all())) + delayOverhead*q.stats.Scheduled + labelOverhead*int64(q.index.labels)
	if t := q.groups; t != nil {
		n += groupOverhead*int64(len(t.byID)) + memberOverhead*int64(len(t.members))
	}
	if x := q.values(); x != nil {
		n += valueOverhead * int64(len(x.messages))
	}
	return n
}

// Footprint returns how much a message would add to [Queue.Resident], without its annotations.
func (q *Queue) Footprint(m *Message) int64 { return q.footprint(m.Durable, m.Size) }

func (q *Queue) footprint(durable bool, size uint32) int64 {
	if durable && q.Definition.Durable {
		return entryOverhead
	}
	return entryOverhead + payloadOverhead + int64(size)
}

// Stored returns roughly how many bytes of disk space the queue's messages take. A payload that
// queues share counts in each of them.
func (q *Queue) Stored() int64 { return q.stored }

// StoredFootprint returns how much a message would add to [Queue.Stored].
func (q *Queue) StoredFootprint(m *Message) int64 { return q.storedFootprint(m.Durable, m.Size) }

func (q *Queue) storedFootprint(durable bool, size uint32) int64 {
	if durable && q.Definition.Durable {
		return storedOverhead + int64(size)
	}
	return 0
}
