package store

import (
	"maps"
	"slices"

	"qdrouter/broker/queue"
)

// resolvePayloads recovers the payloads that several messages share. It moves their pseudo-queue
// from s.queues to s.payloads, keeps only the complete payloads that a message refers to, and
// counts those references in s.copies. A message whose shared payload is missing is removed and
// recorded as lost.
func (s *scanner) resolvePayloads() {
	p := s.queue(payloadQueue)
	delete(s.queues, payloadQueue)
	wanted := map[queue.Seq]location{}
	for _, q := range s.queues {
		for _, l := range q.messages {
			if l.payload == 0 {
				continue
			}
			// A payload never changes and its id is never reused, so a spare is as good as the
			// original.
			if found, ok := p.messages[l.payload]; ok {
				wanted[l.payload] = found
			} else if found, ok := p.spares[recordKey{seq: l.payload, kind: frameMessage}]; ok {
				wanted[l.payload] = found
			}
		}
	}
	p.messages = wanted
	maps.DeleteFunc(p.others, func(key recordKey, _ location) bool { return key.kind == recordCopies })
	s.dropIncomplete(payloadQueue, p)

	s.payloads, s.copies = p, map[queue.Seq]int{}
	for _, q := range s.queues {
		for seq, l := range q.messages {
			if _, ok := p.messages[l.payload]; ok {
				s.copies[l.payload]++
			} else if l.payload != 0 {
				s.damage++
				delete(q.messages, seq)
				q.lost[seq] = true
			}
		}
	}
}

// writePayloads writes the shared payloads and the reference counts that resolvePayloads has
// computed.
func (s *scanner) writePayloads(b *builder) error {
	if len(s.copies) == 0 {
		return nil
	}
	if err := s.writeRecords(b, payloadQueue, s.payloads); err != nil {
		return err
	}
	name := bucketNameOf(recordCopies, payloadQueue)
	if err := b.startBucket(name[:], 0); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(s.copies)) {
		if err := b.put(keyOf(id), copiesRecord(id, s.copies[id])); err != nil {
			return err
		}
	}
	return nil
}
