package store

import (
	"encoding/binary"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

// recordCopies is the kind of record that holds a shared payload's reference count: the number of
// messages in the file that refer to the payload, as a varint. These records belong to
// payloadQueue, and never appear in a journal.
const recordCopies kind = 'n'

func copiesRecord(id queue.Seq, n int) []byte {
	return frame(finishFrame(binary.AppendUvarint(beginFrame(nil, recordCopies, payloadQueue, id), uint64(n)), 0)).record()
}

// copyChanges holds, for each shared payload, the copies that one transaction adds to the file
// minus those that it removes.
//
// Damage can only leave a count too high, which keeps a payload that is no longer needed until a
// salvage. It never frees the payload of an intact copy.
type copyChanges map[queue.Seq]int

// count adds n to the change in the reference count of the shared payload that record refers to. It
// ignores a record that is damaged or has its own payload.
func (c copyChanges) count(record []byte, q queue.ID, seq queue.Seq, n int) {
	if id := referenceIn(record, q, seq); id != 0 {
		c[id] += n
	}
}

// referenceIn returns the id of the shared payload that the record of a message refers to, or 0 if
// there is none or the record is damaged. For a message with its own payload, it reads only the
// flags byte.
func referenceIn(record []byte, q queue.ID, seq queue.Seq) queue.Seq {
	if len(record) <= checksumSize || record[checksumSize]&hasSharedPayload == 0 {
		return 0
	}
	var m queue.Message
	if parseRecord(record, q, seq, &m) != nil {
		return 0
	}
	return queue.Seq(m.Shared)
}

// forEachCopy calls f with each message of a queue that refers to a shared payload, and the id of
// that payload.
func forEachCopy(tx *bbolt.Tx, q queue.ID, f func(seq, id queue.Seq)) {
	if newCursor(bucketOf(tx, recordCopies, payloadQueue)).key == nil {
		return
	}
	for at := newCursor(bucketOf(tx, frameMessage, q)); at.key != nil; at.next() {
		if len(at.key) != 8 {
			continue // damaged
		}
		if id := referenceIn(at.record, q, seqOf(at.key)); id != 0 {
			f(seqOf(at.key), id)
		}
	}
}

// flushPayloads updates the payloads that several messages share, at the end of a transaction. It
// stores their new reference counts, deletes those that no message refers to, and adds those of the
// journal that are still referred to. c is the flusher of payloadQueue; journal is nil if the
// journal has no payloads.
func (c *queueFlusher) flushPayloads(journal *queueChanges) error {
	if len(c.copies) == 0 {
		return nil
	}
	counts, err := c.makeBucket(recordCopies)
	if err != nil {
		return err
	}
	var added []addedMessage
	var unused []queue.Seq
	for _, id := range slices.Sorted(maps.Keys(c.copies)) {
		n := c.copies[id]
		if n < 0 { // copies are only added together with their payload, which has no count yet
			content, err := contentOf(counts.get(keyOf(id)), recordCopies, payloadQueue, id)
			if err != nil {
				c.store.reportDamage("the count of shared payload %d is damaged; the payload is kept", id)
				continue
			}
			before, _ := binary.Uvarint(content)
			n += int(before)
		} else if journal != nil {
			if i, found := journal.find(id); found {
				added = append(added, journal.added[i])
			}
		}
		if n > 0 {
			err = counts.put(keyOf(id), copiesRecord(id, n))
		} else {
			unused = append(unused, id)
			_, err = counts.remove(keyOf(id))
		}
		if err != nil {
			return err
		}
	}
	if err := c.removeMessages(unused); err != nil {
		return err
	}
	return c.addMessages(added)
}
