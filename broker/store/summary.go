package store

import (
	"bytes"
	"encoding/binary"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

// A summary lists the messages of one block of sequence numbers without their payloads, in about 8
// bytes each. With summaries, Load need not read the records of a deep backlog, however large the
// messages are.
//
// Summaries are optional and derived from the records, so they have no format version. A summary
// that exists lists exactly the messages of its block; a block without one is read record by
// record. Release 0.1.0 does not maintain them, so they are valid only while two stamps match:
// keySummarized equals keyJournal, and the sequence counter of their bucket equals that of the
// bucket of messages.
type summary []summaryEntry

type summaryEntry struct {
	seq                 queue.Seq
	arrived, expires    int64
	duplicate           uint64
	size, deliveryCount uint32
	priority            uint8
}

const (
	recordSummary kind = 's' // in the file only; its sequence is the first of the block

	blockSpan      = 1024
	summarizeAfter = 4 * blockSpan // only blocks this far past a queue's first message get a compact message list
)

var keySummarized = []byte("summarized")

func blockOf(seq queue.Seq) queue.Seq { return seq &^ (blockSpan - 1) }

// isSummaryBucket reports whether a bucket holds summaries (compact message lists that speed up
// Load), which backups and salvage leave out.
func isSummaryBucket(name []byte) bool {
	return len(name) == len(bucketName{}) && kind(name[0]) == recordSummary
}

// fill overwrites m with the message that e describes, without a payload.
func (e *summaryEntry) fill(m *queue.Message) {
	*m = queue.Message{Durable: true, Size: e.size, DeliveryCount: e.deliveryCount, Priority: e.priority,
		Arrived: e.arrived, Expires: e.expires, Duplicate: e.duplicate}
}

// encode encodes the summary. Each entry is seven varints; sequence and times are relative to the
// previous entry.
func (s summary) encode(q queue.ID, block queue.Seq) []byte {
	b := beginFrame(make([]byte, 0, 64+8*len(s)), recordSummary, q, block)
	previous := &summaryEntry{seq: block}
	for i := range s {
		e := &s[i]
		for _, v := range [...]int64{int64(e.seq - previous.seq), e.arrived - previous.arrived, e.expires - previous.expires,
			int64(e.duplicate), int64(e.size) - int64(previous.size), int64(e.deliveryCount), int64(e.priority)} {
			b = binary.AppendVarint(b, v)
		}
		previous = e
	}
	return frame(finishFrame(b, 0)).record()
}

// parse decodes a record into the memory of s. The result is empty if the record is missing or
// damaged.
func (s summary) parse(record []byte, q queue.ID, block queue.Seq) summary {
	s = s[:0]
	b, err := contentOf(record, recordSummary, q, block)
	if err != nil {
		return s
	}
	for e := (summaryEntry{seq: block}); len(b) > 0; s = append(s, e) {
		var v [7]int64
		for i := range v {
			n := 1
			if len(b) > 0 && b[0] < 0x80 { // most values have one byte
				v[i] = int64(b[0]>>1) ^ -int64(b[0]&1)
			} else if v[i], n = binary.Varint(b); n <= 0 {
				return s[:0]
			}
			b = b[n:]
		}
		e = summaryEntry{seq: e.seq + queue.Seq(v[0]), arrived: e.arrived + v[1], expires: e.expires + v[2],
			duplicate: uint64(v[3]), size: e.size + uint32(v[4]), deliveryCount: uint32(v[5]), priority: uint8(v[6])}
	}
	return s
}

// summariesOf returns the bucket with a queue's summaries (compact message lists that speed up
// Load), or nil if it has none or they are out of date.
func summariesOf(tx *bbolt.Tx, q queue.ID) *bbolt.Bucket {
	summaries, messages := bucketOf(tx, recordSummary, q), bucketOf(tx, frameMessage, q)
	if summaries == nil || messages == nil || summaries.Sequence() != messages.Sequence() || !summariesCurrent(tx) {
		return nil
	}
	return summaries
}

// summariesCurrent reports whether the file was last written by a release that maintains summaries,
// the compact message lists that speed up Load. Otherwise they may be out of date.
func summariesCurrent(tx *bbolt.Tx) bool {
	meta := tx.Bucket(bucketMeta)
	return bytes.Equal(meta.Get(keySummarized), meta.Get(keyJournal))
}

// dropStaleSummaries deletes all summaries (compact message lists that speed up Load) if another
// release has written the file last.
func dropStaleSummaries(tx *writeTx) error {
	if summariesCurrent(tx.Tx) {
		return nil
	}
	prefix := []byte{byte(recordSummary)}
	for name, _ := tx.Cursor().Seek(prefix); isSummaryBucket(name); name, _ = tx.Cursor().Seek(prefix) {
		if err := tx.drop(slices.Clone(name)); err != nil {
			return err
		}
	}
	return nil
}

// withSummaries keeps the queue's summaries (compact message lists that speed up Load) valid across
// change, which must change the queue's messages and call editSummary for them. It first deletes
// the queue's summaries if they are out of date, and afterwards stamps them as current.
func (c *queueFlusher) withSummaries(change func() error) error {
	if summariesOf(c.tx.Tx, c.queue) == nil {
		if err := c.deleteBucket(recordSummary); err != nil {
			return err
		}
	}
	if err := change(); err != nil {
		return err
	}
	if summaries := c.bucket(recordSummary); summaries != nil {
		return summaries.setSequence(c.bucket(frameMessage).sequence())
	}
	return nil
}

// editSummary replaces the summary (the compact message list) of a block of sequence numbers with
// the result of edit. An empty summary stands for none.
func (c *queueFlusher) editSummary(block queue.Seq, edit func(summary) summary) error {
	var record []byte
	summaries := c.bucket(recordSummary)
	if summaries != nil {
		record = summaries.get(keyOf(block))
	}
	c.summary = edit(c.summary.parse(record, c.queue, block))
	if len(c.summary) == 0 && record == nil {
		return nil
	} else if len(c.summary) == 0 {
		_, err := summaries.remove(keyOf(block))
		return err
	}
	summaries, err := c.makeBucket(recordSummary)
	if err != nil {
		return err
	}
	return summaries.put(keyOf(block), c.summary.encode(c.queue, block))
}

// summarizeRemovals takes messages out of their summaries, the compact message lists that speed up
// Load. seqs is sorted.
func (c *queueFlusher) summarizeRemovals(seqs []queue.Seq) error {
	for len(seqs) > 0 && c.bucket(recordSummary) != nil {
		block := blockOf(seqs[0])
		n, _ := slices.BinarySearch(seqs, block+blockSpan)
		gone := seqs[:max(n, 1)]
		err := c.editSummary(block, func(s summary) summary {
			return slices.DeleteFunc(s, func(e summaryEntry) bool {
				_, found := slices.BinarySearch(gone, e.seq)
				return found
			})
		})
		if err != nil {
			return err
		}
		seqs = seqs[len(gone):]
	}
	return nil
}

// summarizeAdditions adds messages of the journal to the summaries (compact message lists that
// speed up Load) of their blocks of sequence numbers. It starts a summary only for a block that has
// no message in the file yet and is at least summarizeAfter past the queue's first message. It must
// be called before the messages are written to the file. all is sorted and not empty.
func (c *queueFlusher) summarizeAdditions(messages *trackedBucket, all []addedMessage) error {
	if c.queue == payloadQueue {
		return nil // Load does not list payloadQueue, so it needs no summaries
	}
	first := all[0].seq
	if key := messages.seek(nil); key != nil {
		first = min(first, seqOf(key))
	}
	if all[len(all)-1].seq-first < summarizeAfter && c.bucket(recordSummary) == nil {
		return nil
	}
	for len(all) > 0 {
		block, n := blockOf(all[0].seq), 1
		for n < len(all) && blockOf(all[n].seq) == block {
			n++
		}
		err := c.editSummary(block, func(s summary) summary {
			if len(s) == 0 {
				key := messages.seek(keyOf(block))
				if block < first+summarizeAfter || (key != nil && blockOf(seqOf(key)) == block) {
					return s
				}
			}
			return c.extendSummary(s, all[:n])
		})
		if err != nil {
			return err
		}
		all = all[n:]
	}
	return nil
}

// extendSummary appends the metadata of messages in the journal to s, the compact list of a block's
// messages. It returns an empty summary if one of them is damaged or out of order, or has
// annotations or a message format, which a summary cannot hold.
func (c *queueFlusher) extendSummary(s summary, all []addedMessage) summary {
	for _, a := range all {
		if a.at == offsetDequeued {
			continue
		}
		var m queue.Message
		f, _, ok := cutFrame(c.data[a.at:])
		if !ok || !f.intact() || parseMessage(f.content(), &m) != nil || m.Annotations != nil || m.Format != 0 ||
			(len(s) > 0 && a.seq <= s[len(s)-1].seq) {
			return s[:0]
		}
		s = append(s, summaryEntry{seq: a.seq, arrived: m.Arrived, expires: m.Expires, duplicate: m.Duplicate,
			size: m.Size, deliveryCount: m.DeliveryCount, priority: m.Priority})
	}
	return s
}
