package store

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"qdrouter/broker/internal/boltpage"
	"qdrouter/broker/queue"
)

// Where the tree has a gap, its messages often still exist: in leaves below a destroyed branch, in
// freed pages or in old commits. These are spares. Consumed messages linger in the same places, so
// a spare is certain only if the bucket's digest, a sum over the sequence numbers of all its
// messages, proves which messages the gaps contained.

// repairState describes the damage to a queue's bucket of messages.
type repairState struct {
	hasBucket     bool
	missingDigest uint64      // the bucket's digest minus those of its intact messages
	gaps          []gap       // the ranges in which messages may be missing, in the order of the tree
	unreadable    []queue.Seq // keys of damaged records
	spares        map[recordKey]location
	reused        bool // leftover records contradict other records: a deleted queue had the same id
}

// A gap is a range of sequence numbers in which messages may be missing.
type gap struct{ first, last queue.Seq }

const (
	// guessedIDs is how many queue ids, from 1, a salvage tries against a record's checksum to find
	// its queue, when the list of queues is lost.
	guessedIDs = 256
	// maxGapSearch bounds how many sequence numbers a salvage tries when it works out, from a
	// bucket's sum of hashes, which messages are missing.
	maxGapSearch = 1 << 26
)

// repairFile fills the gaps of the tree with spares (leftover copies of records) from the file and
// from the old journal commits, and determines what is lost. It changes only the scanner's state
// and report, not the file.
func (s *scanner) repairFile(old []journalCommit) {
	if s.damage == 0 && !s.rootUnproven {
		return
	}
	if s.unlisted || s.rootUnproven {
		s.findDefinitions(old)
	}
	if s.definitionsOnly {
		return
	}
	if s.unlisted && s.rootMissing {
		for id := range queue.ID(guessedIDs) {
			s.queue(id + 1)
		}
	}
	s.queue(payloadQueue) // register payloadQueue, so that its spares are found even if its buckets are lost
	s.findSpares(old)
	recovered := 0
	for id, q := range s.queues {
		if id == payloadQueue {
			continue // resolvePayloads recovers the shared payloads
		}
		before := len(q.messages)
		s.fillGaps(id, q)
		recovered += len(q.messages) - before
	}
	if recovered > 0 {
		s.report.Notes = append(s.report.Notes, fmt.Sprintf("%d messages were found outside the intact part of queues.db.", recovered))
	}
}

// findDefinitions searches the whole file and the old commits for the latest definitions of queues
// that have none. It records them, marked as outdated.
func (s *scanner) findDefinitions(old []journalCommit) {
	offer := func(key, record []byte) {
		id, found, err := parseQueueRecord(key, record)
		if !s.usable(err) {
			return
		}
		if q := s.queue(id); q.record == nil || (q.outdated && found.Last >= q.record.Last) {
			q.record, q.outdated = found, true
		}
	}
	s.file.Scan(func(item boltpage.Item) { offer(item.Key, item.Value) })
	for _, cm := range old {
		for f := range cm.intactFrames() {
			if f.kind() == frameQueue {
				offer(queueKey(f.queue()), f.record())
			}
		}
	}
}

// findSpares searches all pages of queues.db and the old journal commits for leftover copies of
// messages and payload pieces that the intact part of the tree lacks. They may replace lost
// records.
func (s *scanner) findSpares(old []journalCommit) {
	ids := slices.Sorted(maps.Keys(s.queues))
	s.file.Scan(func(item boltpage.Item) {
		k := frameMessage
		if len(item.Key) == 12 {
			k = framePiece
		} else if len(item.Value) < checksumSize || parseMessage(item.Value[checksumSize:], new(queue.Message)) != nil {
			return
		}
		for i, id := range ids { // only the checksum tells the queue of a record
			if key, ok := verifyRecord(k, id, item.Key, item.Value); ok {
				s.addSpare(id, key, item.Value, 0, item.At)
				ids[0], ids[i] = id, ids[0] // try this queue first next time: neighbouring records belong to the same queue
				return
			}
		}
	})
	for _, cm := range old {
		for f, at := range cm.intactFrames() {
			if key, ok := f.recordKey(); ok && key.kind != frameChange && s.queues[f.queue()] != nil {
				s.addSpare(f.queue(), key, f.record(), cm.source, at+headerSize)
			}
		}
	}
}

// addSpare records the record at offset at of the given source as a spare (a leftover copy that may
// replace a lost record) of queue id, unless it is unusable or the intact tree has its key. A
// different record with the same key marks the queue's id as reused. Of two such spare messages,
// the later arrival is kept.
func (s *scanner) addSpare(id queue.ID, key recordKey, record []byte, source uint8, at int64) {
	q := s.queues[id]
	l, m, ok := s.locate(key.kind, record, source, at)
	if !ok {
		return
	}
	known, ok := q.others[key]
	if key.kind == frameMessage {
		known, ok = q.messages[key.seq]
	}
	if ok {
		q.reused = q.reused || known.checksum != l.checksum
		return
	}
	if known, ok = q.spares[key]; ok && known.checksum != l.checksum {
		q.reused = true
		var other queue.Message
		if _, content, err := s.read(known, key.kind, id, key.seq); err == nil && parseMessage(content, &other) == nil && other.Arrived > m.Arrived {
			return
		}
	}
	if q.spares == nil {
		q.spares = map[recordKey]location{}
	}
	q.spares[key] = l
}

// fillGaps adds to q's messages the spares (leftover copies of records) that belong in its gaps,
// and marks the missing messages without a spare as lost. If the digest does not prove which
// messages are missing, the spares are marked uncertain and q.moreLost is set.
func (s *scanner) fillGaps(id queue.ID, q *scannedQueue) {
	last := queue.Seq(math.MaxUint64)
	if q.record != nil && !q.outdated {
		last = q.record.Last
	}
	if (!q.hasBucket && s.rootMissing && last > 0) || (q.missingDigest != 0 && len(q.gaps) == 0) {
		q.gaps = []gap{{1, last}}
		q.markAllUncertain()
	}
	var inGaps []queue.Seq
	for key, l := range q.spares {
		if key.kind != frameMessage {
			continue
		}
		if key.seq > last && s.rootUnproven { // the message arrived after this root was written
			l.uncertain = true
			q.messages[key.seq] = l
		} else if key.seq > last {
			q.reused = true
		} else if q.inGap(key.seq) {
			inGaps = append(inGaps, key.seq)
		}
	}
	if len(q.gaps) == 0 {
		return
	}
	missing, proven := q.proveMissing(id, last, inGaps)
	if !proven {
		missing, q.moreLost = append(inGaps, slices.DeleteFunc(q.unreadable, func(seq queue.Seq) bool { return !q.inGap(seq) })...), true
	}
	for _, seq := range missing {
		if l, ok := q.spares[recordKey{seq: seq, kind: frameMessage}]; ok {
			l.uncertain = !proven || q.reused
			q.messages[seq] = l
		} else if _, ok := q.messages[seq]; !ok {
			q.lost[seq] = true
		}
	}
}

func (q *scannedQueue) inGap(seq queue.Seq) bool {
	_, found := slices.BinarySearchFunc(q.gaps, seq, func(g gap, seq queue.Seq) int {
		if g.last < seq {
			return -1
		} else if g.first > seq {
			return 1
		}
		return 0
	})
	return found
}

// proveMissing tries to determine exactly which messages q's gaps contained, by testing likely
// guesses against the bucket's digest, a stored sum of the hashes of all its sequence numbers.
// proven is false if no guess matches.
//
// Queues are mostly consumed from the head, so each guess is the highest n sequence numbers of a
// list. Three lists are tried: all numbers in the gaps; the numbers of spares and damaged records;
// and the numbers of damaged records alone.
func (q *scannedQueue) proveMissing(id queue.ID, last queue.Seq, spares []queue.Seq) (missing []queue.Seq, proven bool) {
	if !q.hasBucket {
		return nil, false
	}
	all := func(yield func(queue.Seq) bool) {
		for _, g := range slices.Backward(q.gaps) {
			for seq := min(g.last, last); seq >= max(g.first, 1); seq-- {
				if !yield(seq) {
					return
				}
			}
		}
	}
	for _, guess := range []iter.Seq[queue.Seq]{all, descending(slices.Concat(spares, q.unreadable)), descending(q.unreadable)} {
		n, rest := 0, q.missingDigest
		for seq := range guess {
			if rest == 0 || n == maxGapSearch {
				break
			}
			n, rest = n+1, rest-digest(id, seq)
		}
		if rest != 0 {
			continue
		}
		for seq := range guess {
			if len(missing) == n {
				break
			}
			missing = append(missing, seq)
		}
		return missing, true
	}
	return nil, false
}

// descending yields the distinct values of seqs, highest first.
func descending(seqs []queue.Seq) iter.Seq[queue.Seq] {
	sorted := slices.Compact(slices.Sorted(slices.Values(seqs)))
	slices.Reverse(sorted)
	return slices.Values(sorted)
}

// recordKey returns the key under which the file stores the record of a frame, if it stores it.
func (f frame) recordKey() (key recordKey, ok bool) {
	key = recordKey{seq: f.seq(), kind: f.kind()}
	if key.kind == framePiece && len(f.content()) >= 4 {
		key.piece = binary.BigEndian.Uint32(f.content())
		return key, true
	}
	return key, key.kind == frameMessage || key.kind == frameChange
}
