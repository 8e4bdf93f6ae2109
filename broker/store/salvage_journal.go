package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"slices"
	"strings"

	"qdrouter/broker/internal/boltpage"
)

// A journalCommit is a commit with the journal that has it.
type journalCommit struct {
	commit
	source uint8 // index of scanner.sources
}

// readJournals returns the commits that the file lacks (recent) and those that it contains (old),
// each in order. missing names the journals that were not found. It records lost journal data in
// s.journalLoss and an unclean stop in the report. It takes the salt from the journals if the
// file's root is missing, and clears rootUnproven if the commits continue from the root.
func (s *scanner) readJournals(journals []boltpage.File, missing []string) (recent, old []journalCommit) {
	var all []journalCommit
	var foreign, truncated, trimmed bool
	for i, j := range journals {
		data := make([]byte, j.Size)
		j.ReadAt(data, 0)
		for header, end := range commitHeaders(data) {
			if s.salt == nil && s.rootMissing {
				s.salt = header[:8]
			}
			ours, isRecent := bytes.Equal(header[:8], s.salt), binary.BigEndian.Uint64(header[8:]) > s.lastFlushed
			foreign = foreign || !ours
			truncated = truncated || (ours && isRecent && end > uint64(len(data)))
			trimmed = trimmed || end+pageSize > uint64(len(data)) // the store shortens a journal that it has flushed
		}
		truncated = truncated || (len(data) > 1 && len(data)%pageSize != 0) || (len(data) == 0 && s.state == stateOpen)
		if len(s.salt) == 8 {
			all = append(all, commitsWithRemains(data, binary.BigEndian.Uint64(s.salt), uint8(i+1))...)
		}
	}
	slices.SortStableFunc(all, func(a, b journalCommit) int { return cmp.Compare(a.number, b.number) })
	n, _ := slices.BinarySearchFunc(all, s.lastFlushed+1, func(cm journalCommit, number uint64) int { return cmp.Compare(cm.number, number) })
	old, recent = all[:n], all[n:]

	if s.rootUnproven && len(recent) > 0 && recent[0].number == s.lastFlushed+1 && s.lastFlushed > 0 {
		s.rootUnproven = false // these commits contain all changes of any newer root
		s.damage++
	}
	switch {
	case s.salt == nil && !s.rootMissing: // the file is new or an installed copy, and has no journals yet
	case len(missing) > 0 && s.state != stateClosed:
		s.journalLoss = "A journal is missing (" + strings.Join(missing, ", ") + ")."
	case foreign && len(all) == 0 && (s.state != stateUnknown || s.mark == nil): // the same exception as in checkJournal
		s.journalLoss = "The journals do not belong to queues.db, and were not applied."
	case truncated && s.repair: // a crash can cause this too
		s.journalLoss = "A journal is truncated."
	case len(recent) == 0 && len(old) > 0 && old[len(old)-1].number < s.lastFlushed && !trimmed && s.repair:
		s.journalLoss = "The journals are older than queues.db."
	case s.state == stateOpen || len(all) > 0:
		s.report.Notes = append(s.report.Notes, "The router did not stop cleanly. The journals were applied up to their last readable commit. "+
			"After a power failure, a destroyed commit after that one cannot be detected: its messages would be lost, and those that it consumed would return.")
	}
	return recent, old
}

// commitHeaders iterates over the intact commit headers of a journal, whichever store wrote them,
// with the offset at which each commit claims to end.
func commitHeaders(data []byte) iter.Seq2[[]byte, uint64] {
	return func(yield func([]byte, uint64) bool) {
		for at := 0; at+commitHeaderSize <= len(data); at += pageSize {
			h := data[at : at+commitHeaderSize]
			if binary.BigEndian.Uint32(h[36:]) == crc32.Checksum(h[:36], castagnoli) && !yield(h, uint64(at+commitHeaderSize)+binary.BigEndian.Uint64(h[24:])) {
				return
			}
		}
	}
}

// commitsWithRemains returns the commits of a journal that have the given salt (the random id of
// queues.db). source is the journal's index in scanner.sources. The pages between two commits with
// a gap in their numbers are the remains of those whose headers were destroyed, and count as one
// damaged commit.
func commitsWithRemains(data []byte, salt uint64, source uint8) (all []journalCommit) {
	for _, cm := range scanCommits(data, salt, 0) {
		if len(all) > 0 {
			before := all[len(all)-1]
			if end := before.at + int64(len(before.frames)); cm.number > before.number+1 && end < cm.at {
				all = append(all, journalCommit{commit{number: cm.number - 1, at: end, frames: data[end : cm.at-commitHeaderSize]}, source})
			}
		}
		all = append(all, journalCommit{cm, source})
	}
	return all
}

// intactFrames iterates over the frames of a commit that have the right checksum, with their
// offsets in the journal.
func (cm *journalCommit) intactFrames() iter.Seq2[frame, int64] {
	return func(yield func(frame, int64) bool) {
		for i := 0; i < len(cm.frames); {
			f, _, ok := cutFrame(cm.frames[i:])
			if !ok || (!cm.intact && (f.validate() != nil || !f.intact())) {
				i++
				continue
			}
			if !yield(f, cm.at+int64(i)) {
				return
			}
			i += len(f)
		}
	}
}

// replay applies the intact frames of the commits that the file lacks, and records the changes that
// are lost. Unless s.repair is set, it stops at a missing or damaged commit that may never have
// been synced.
func (s *scanner) replay(recent []journalCommit) {
	if s.rootUnproven {
		s.recordLostChanges("The meta pages or the root of queues.db are damaged, so the recovered state may not be the latest.")
	}
	synced, next := max(s.lastFlushed, s.confirmed), s.lastFlushed+1
	for _, cm := range recent {
		synced = max(synced, cm.synced)
	}
	for _, cm := range recent {
		torn := (!cm.intact || cm.number != next) && next > synced // the commit may have been in flight when the router stopped
		if torn && !s.repair {
			return
		}
		if cm.number != next {
			s.recordLostChanges("Commits %d to %d of the journals are missing.", next, cm.number-1)
		}
		for f, at := range cm.intactFrames() {
			// Half of a move must not remove the only copy of a message.
			if removes := f.kind() == frameDequeue || f.kind() == frameDelete; cm.intact || !torn || !removes {
				s.applyFrame(f, cm.source, at)
			}
		}
		if !cm.intact {
			s.recordLostChanges("Commit %d of the journals is damaged or unfinished.", cm.number)
		}
		next = cm.number + 1
	}
	if s.journalLoss != "" {
		s.recordLostChanges("%s", s.journalLoss)
	} else if next <= s.confirmed {
		s.recordLostChanges("Commits %d to %d of the journals are missing.", next, s.confirmed)
	}
}

// applyFrame applies a journal frame to the scanned state, and skips an invalid one. The frame is
// at offset at of s.sources[source].
func (s *scanner) applyFrame(f frame, source uint8, at int64) {
	if !s.usable(f.validate()) {
		return
	}
	id, seq := f.queue(), f.seq()
	switch f.kind() {
	case frameMark:
		s.mark = f.content()
	case frameVersion:
		s.version = max(s.version, int(seq))
	case frameDelete:
		delete(s.queues, id)
	case frameQueue:
		q := s.queue(id)
		if q.record != nil {
			q.last = max(q.last, q.record.Last)
		}
		q.record, _ = parseQueue(f.content()) // validated above
		q.outdated = false
	case frameAdvance:
		s.queue(id).last = max(s.queue(id).last, seq)
	case frameDequeue:
		q := s.queue(id)
		delete(q.messages, seq)
		delete(q.lost, seq)
		delete(q.others, recordKey{seq: seq, kind: frameChange})
	case frameMessage:
		q := s.queue(id)
		l, m, _ := s.locate(frameMessage, f.record(), source, at+headerSize)
		q.messages[seq], q.last = l, max(q.last, seq)
		delete(q.lost, seq)
		if m.Duplicate != 0 {
			q.ids[seq] = m.Duplicate
		}
	case framePiece, frameChange:
		if key, ok := f.recordKey(); ok {
			s.queue(id).others[key], _, _ = s.locate(key.kind, f.record(), source, at+headerSize)
		}
	}
}
