package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"qdrouter/broker/internal/boltpage"
	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// A SalvageReport lists the data that [Salvage] recovered and the data that is lost.
type SalvageReport struct {
	Queues []SalvagedQueue // the recovered queues, sorted by name
	Losses []string        // possible losses, other than the messages that Queues count
	Notes  []string
}

// A SalvagedQueue is a queue of the new store.
type SalvagedQueue struct {
	Name          string
	Messages      int
	MaybeConsumed int  // how many of Messages may have been consumed before the damage
	Lost          int  // messages that are known to be lost
	MoreLost      bool // an unknown number of further messages may be lost
}

// Complete reports whether the new store has exactly the contents that the old one had before the
// damage.
func (r *SalvageReport) Complete() bool {
	return len(r.Losses) == 0 && !slices.ContainsFunc(r.Queues, func(q SalvagedQueue) bool {
		return q.Lost > 0 || q.MoreLost || q.MaybeConsumed > 0
	})
}

// Salvage copies what is readable of the store in from to a new store in dir, which must be empty
// or missing. It changes nothing in from. The new store belongs to no cluster.
func Salvage(from, dir string) (r SalvageReport, err error) {
	if err := checkOutside(dir, from); err != nil {
		return r, err
	}
	if err := checkVacant(dir); err != nil {
		return r, err
	}
	err = scanStore(from, &scanner{repair: true}, func(s *scanner) error {
		if r = s.finish(); len(r.Queues) == 0 && s.damage > 0 {
			return fmt.Errorf("%s has no readable queue or message: restore a backup", from)
		}
		return buildStore(dir, s.write)
	})
	return r, err
}

// Inspect verifies every record of the store in dir, and returns its contents and its replication
// position (mark) as they would be after [Open]. It changes nothing, so dir may be read-only. Where
// the number of damaged records is unknown, each damaged place counts once.
func Inspect(dir string) (c Contents, mark []byte, err error) {
	err = scanStore(dir, new(scanner), func(s *scanner) error {
		s.finish()
		for id, q := range s.queues {
			if !isBookkeeping(q.record.Definition) {
				c.Queues++
				c.Messages += len(q.messages)
			}
			c.Digest += digest(id, 0)
			for seq := range q.messages {
				c.Digest += digest(id, seq)
			}
		}
		c.Damaged, c.Incomplete, mark = s.damage, s.quarantined, s.mark
		return nil
	})
	return c, mark, err
}

// checkOutside returns an error if creating dir would change the directory from.
func checkOutside(dir, from string) error {
	source, err := os.Stat(from)
	if err != nil {
		return err
	}
	path, err := filepath.Abs(dir)
	for ; err == nil && path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, source) {
			return fmt.Errorf("the new store must be outside %s", from)
		}
	}
	return err
}

// A scanner reads a possibly damaged store for inspection or salvage. It parses the files without
// bbolt, and keeps the location of each intact record.
type scanner struct {
	repair          bool          // also look for records that the tree or a complete commit does not lead to
	definitionsOnly bool          // skip the messages in the file
	file            boltpage.File // the pages of queues.db; empty if queues.db is missing
	sources         []io.ReaderAt // the file, then the journals
	queues          map[queue.ID]*scannedQueue
	report          SalvageReport
	damage          int   // number of damaged places found
	newer           error // the error for the first intact record written by a newer release

	// Set by resolvePayloads.
	payloads *scannedQueue
	copies   map[queue.Seq]int // number of messages that refer to each shared payload, by payload id

	// From the bucket "meta".
	version     int
	salt, mark  []byte
	state       runState
	lastFlushed uint64 // the last commit that the file contains
	quarantined bool   // the store has quarantined a message; see Store.Incomplete

	confirmed uint64 // the last commit that was synced, according to the file "confirmed"

	rootMissing  bool // bbolt's root, which lists the buckets, is damaged, so buckets may be missing
	rootUnproven bool // the bbolt root that was found may be from an earlier transaction
	unlisted     bool // queues may be missing from the bucket "queues"
	incomplete   bool // changes to any queue may be missing

	journalLoss string // why the last commits may be missing; "" = no reason is known
}

type scannedQueue struct {
	record    *queueRecord // the queue's definition and state; nil if the definition was not found
	outdated  bool         // record was recovered from leftover data, and may not be the latest
	last      queue.Seq
	messages  map[queue.Seq]location
	others    map[recordKey]location // where the payload pieces and the changes of messages are
	ids       map[queue.Seq]uint64
	lost      map[queue.Seq]bool
	moreLost  bool
	stateLost bool // changes or ids were damaged

	repairState
}

// A location is where an intact record is.
type location struct {
	at        int64
	payload   queue.Seq // the id of a message's shared payload; 0 = none
	size      uint32
	checksum  uint32
	source    uint8 // index of scanner.sources
	inPieces  bool
	uncertain bool // the message may have been consumed
}

// scanStore reads the store in dir with s, of which only the options are set, and calls use while
// its files are open. It fails if the store is missing, in use, unfinished or of a newer format.
func scanStore(dir string, s *scanner, use func(*scanner) error) error {
	if err := cmp.Or(checkUnused(dir), checkFinished(dir)); err != nil {
		return err
	}
	if _, err := os.ReadDir(dir); err != nil {
		return err
	} else if !Exists(dir) {
		return fmt.Errorf("%s is not the dataDir of a broker: it has no %s", dir, fileName)
	}
	var files []boltpage.File
	for _, name := range []string{fileName, journalNames[0], journalNames[1]} {
		f, err := os.Open(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			files = append(files, boltpage.File{In: new(bytes.Reader)})
			continue
		} else if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		files = append(files, boltpage.File{In: f, Size: info.Size()})
	}
	s.file, s.queues, s.version = files[0], map[queue.ID]*scannedQueue{}, format.First
	for _, f := range files {
		s.sources = append(s.sources, f)
	}
	s.readFile()
	if s.damage == 0 && !s.rootUnproven && !s.definitionsOnly {
		if _, err := checkFile(filepath.Join(dir, fileName)); errors.Is(err, ErrDamaged) {
			s.recordLostChanges("queues.db fails its check, so the recovered state may not be the latest: %v.", err)
		}
	}
	if len(s.salt) == 8 {
		s.confirmed, _ = diskio.ReadWatermark(filepath.Join(dir, watermarkName), binary.BigEndian.Uint64(s.salt)) // the watermark file is optional
	}
	recent, old := s.readJournals(files[1:], missingJournals(dir))
	if s.repair {
		s.repairFile(old)
	}
	s.replay(recent)
	if s.newer != nil {
		return fmt.Errorf("%s: %w", dir, s.newer)
	}
	return use(s)
}

// queue returns the scanned queue with that id, and creates it if necessary.
func (s *scanner) queue(id queue.ID) *scannedQueue {
	q := s.queues[id]
	if q == nil {
		q = &scannedQueue{
			messages: map[queue.Seq]location{}, others: map[recordKey]location{}, ids: map[queue.Seq]uint64{}, lost: map[queue.Seq]bool{},
		}
		s.queues[id] = q
	}
	return q
}

// usable reports whether a record was decoded without an error. It keeps in s.newer the first error
// which says that a newer release wrote the data, so that the scan fails instead of treating that
// data as damage.
func (s *scanner) usable(err error) bool {
	if s.newer == nil && errors.Is(err, errNewer) {
		s.newer = err
	}
	return err == nil
}

// recordLostChanges notes that unknown changes are missing at this point: messages may be lost, and
// those present may have been consumed.
func (s *scanner) recordLostChanges(format string, args ...any) {
	s.damage++
	s.incomplete = true
	s.report.Losses = append(s.report.Losses, fmt.Sprintf(format, args...))
	for _, q := range s.queues {
		q.markAllUncertain()
	}
}

// markAllUncertain marks every message found so far as possibly consumed.
func (q *scannedQueue) markAllUncertain() {
	for seq, l := range q.messages {
		l.uncertain = true
		q.messages[seq] = l
	}
}

// read returns the record at l and its content. It verifies the record again, because a failing
// disk may not return the same bytes twice.
func (s *scanner) read(l location, k kind, id queue.ID, seq queue.Seq) (record, content []byte, err error) {
	record = make([]byte, l.size)
	s.sources[l.source].ReadAt(record, l.at)
	if content, err = contentOf(record, k, id, seq); err != nil {
		err = fmt.Errorf("a record that was intact cannot be read again; copy the directory to another disk and salvage the copy: %w", err)
	}
	return record, content, err
}

// pieceCount returns the number of pieces of a large message, or 0 if its record cannot be read.
func (s *scanner) pieceCount(l location, id queue.ID, seq queue.Seq) uint32 {
	var m queue.Message
	if _, content, err := s.read(l, frameMessage, id, seq); err == nil {
		parseMessage(content, &m)
	}
	return uint32((uint64(m.Size) + pieceSize - 1) / pieceSize)
}

// finish drops incomplete messages, gives every queue a definition with a name of its own, and
// returns the report.
func (s *scanner) finish() SalvageReport {
	r := &s.report
	s.resolvePayloads()
	names := map[string]bool{}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(s.queues))) { // if two queues have the same name, the newer queue keeps it
		q := s.queues[id]
		s.dropIncomplete(id, q)
		if q.record == nil && len(q.messages) == 0 && len(q.lost) == 0 {
			delete(s.queues, id)
			continue
		}
		if q.record == nil {
			q.record = &queueRecord{Definition: &queue.Definition{Name: fmt.Sprint("salvaged-", id), Durable: true, Priorities: 1, Waypoint: true}}
			r.Losses = append(r.Losses, fmt.Sprintf("The name and settings of a queue are lost. Its messages are in the new queue %q.", q.record.Definition.Name))
		} else if q.outdated {
			r.Losses = append(r.Losses, fmt.Sprintf("Queue %q may have outdated settings, or may have been deleted.", q.record.Definition.Name))
		}
		d := q.record.Definition
		for names[d.Name] {
			d.Name += fmt.Sprint("-salvaged-", id)
		}
		names[d.Name] = true
		if isBookkeeping(d) {
			continue
		}
		if q.stateLost {
			r.Losses = append(r.Losses, fmt.Sprintf("Queue %q has lost delivery counts, annotations or duplicate ids.", d.Name))
		}
		row := SalvagedQueue{Name: d.Name, Messages: len(q.messages), Lost: len(q.lost), MoreLost: q.moreLost || s.incomplete}
		for _, l := range q.messages {
			if l.uncertain {
				row.MaybeConsumed++
			}
		}
		r.Queues = append(r.Queues, row)
	}
	if s.unlisted {
		r.Losses = append(r.Losses, "The list of queues is damaged. Empty queues may be missing.")
	}
	slices.SortFunc(r.Queues, func(a, b SalvagedQueue) int { return cmp.Compare(a.Name, b.Name) })
	return *r
}

// dropIncomplete checks that each large message of q has all its pieces. It replaces a missing
// piece with a copy found elsewhere on disk (see salvage_repair.go) where possible, and otherwise
// drops the message as lost. It also updates q.last and forgets records that belong to no message.
func (s *scanner) dropIncomplete(id queue.ID, q *scannedQueue) {
	for seq, l := range q.messages {
		q.last = max(q.last, seq)
		if !l.inPieces {
			continue
		}
		for i := range s.pieceCount(l, id, seq) {
			key := recordKey{seq, i, framePiece}
			if _, ok := q.others[key]; ok {
				continue
			}
			if spare, ok := q.spares[key]; ok && !q.reused {
				q.others[key] = spare
				continue
			}
			s.damage++
			delete(q.messages, seq)
			q.lost[seq] = true
			break
		}
	}
	maps.DeleteFunc(q.others, func(key recordKey, _ location) bool {
		_, ok := q.messages[key.seq]
		return !ok
	})
}

// write copies the recovered payloads, queues, messages and duplicate ids into a new store.
func (s *scanner) write(b *builder) error {
	if len(s.copies) > 0 {
		s.version = max(s.version, sharedVersion) // the stored version may be lost
	}
	if err := putVersion(b.tx, s.version); err != nil {
		return err
	}
	if err := s.writePayloads(b); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(s.queues)) {
		q := s.queues[id]
		q.record.Last = max(q.record.Last, q.last)
		err := b.startBucket(bucketQueues, 0)
		if err == nil {
			err = cmp.Or(b.putQueue(id, *q.record), s.writeRecords(b, id, q))
		}
		if err == nil {
			err = writeIDs(b, id, q)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeRecords copies a queue's messages, pieces and changes into the new store, one bucket for
// each kind.
func (s *scanner) writeRecords(b *builder, id queue.ID, q *scannedQueue) error {
	var sum uint64
	keys := slices.AppendSeq(make([]recordKey, 0, len(q.others)+len(q.messages)), maps.Keys(q.others))
	for seq := range q.messages {
		keys = append(keys, recordKey{seq: seq, kind: frameMessage})
		sum += digest(id, seq)
	}
	slices.SortFunc(keys, func(a, b recordKey) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.seq, b.seq), cmp.Compare(a.piece, b.piece))
	})
	for i, r := range keys {
		l, key, sequence := q.others[r], keyOf(r.seq), uint64(0)
		switch r.kind {
		case frameMessage:
			l, sequence = q.messages[r.seq], sum
		case framePiece:
			key = pieceKey(r.seq, r.piece)
		}
		record, _, err := s.read(l, r.kind, id, r.seq)
		if name := bucketNameOf(r.kind, id); err == nil && (i == 0 || r.kind != keys[i-1].kind) {
			err = b.startBucket(name[:], sequence)
		}
		if err == nil {
			err = b.put(key, record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeIDs writes a queue's duplicate-detection ids. It leaves out the ids of lost messages, so
// that senders can send those messages again.
func writeIDs(b *builder, queueID queue.ID, q *scannedQueue) error {
	seqs := slices.DeleteFunc(slices.Sorted(maps.Keys(q.ids)), func(seq queue.Seq) bool { return q.lost[seq] })
	seqs = seqs[max(0, len(seqs)-q.record.Definition.DuplicateWindow):]
	if len(seqs) == 0 {
		return nil
	}
	name := bucketNameOf(recordID, queueID)
	if err := b.startBucket(name[:], uint64(len(seqs))); err != nil {
		return err
	}
	for _, seq := range seqs {
		f := frame(appendID(nil, queueID, duplicateID{seq, q.ids[seq]}))
		if err := b.put(f.key(), f.record()); err != nil {
			return err
		}
	}
	return nil
}

// locate returns the location of an intact record, and for a message also its decoded form. ok is
// false for a message that this release cannot use; a newer format is remembered in s.newer.
func (s *scanner) locate(k kind, record []byte, source uint8, at int64) (l location, m queue.Message, ok bool) {
	l = location{at: at, size: uint32(len(record)), checksum: binary.BigEndian.Uint32(record), source: source}
	if k != frameMessage {
		return l, m, true
	}
	ok = s.usable(parseMessage(record[checksumSize:], &m))
	l.inPieces = ok && record[checksumSize]&inPieces != 0
	l.payload = queue.Seq(m.Shared)
	return l, m, ok
}
