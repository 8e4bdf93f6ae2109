package raftlog

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"qdrouter/internal/files/diskio"

	"github.com/hashicorp/raft"
)

// A Log is an open Raft log. It is safe for concurrent use, and reads do not wait for the disk
// writes of appends. It does not store the Extensions and AppendedAt of entries.
type Log struct {
	dir       string   // the directory of the segments
	dirFile   *os.File // open, so that a sync needs no descriptor; nil if readOnly
	watermark diskio.Watermark
	readOnly  bool

	// The locks are taken in this order.

	writing sync.Mutex // serializes changes of the entries, and guards out
	out     *bufio.Writer

	syncing sync.Mutex    // is held while a segment is synced, cut or deleted
	syncErr error         // the error of the first failed sync; the kernel reports a lost write only once
	id      uint64        // header.Watermark, which a sync reads without waiting for headerMu
	synced  atomic.Uint64 // the last entry that is durable; 0 = none

	headerMu   sync.Mutex
	header     header
	headerFile *os.File

	mu          sync.RWMutex // a writer of these fields also holds writing
	segments    []*segment
	first, last uint64 // the indexes of the oldest and newest entry; both 0 if the log is empty
}

func (l *Log) tail() *segment {
	if len(l.segments) == 0 {
		return nil
	}
	return l.segments[len(l.segments)-1]
}

// find returns the position of the segment that an index belongs to, or -1.
func (l *Log) find(index uint64) int {
	return sort.Search(len(l.segments), func(i int) bool { return l.segments[i].first > index }) - 1
}

// FirstIndex implements [raft.LogStore].
func (l *Log) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first, nil
}

// LastIndex implements [raft.LogStore].
func (l *Log) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last, nil
}

// GetLog implements [raft.LogStore]. The error is [raft.ErrLogNotFound] or wraps [ErrDamaged].
func (l *Log) GetLog(index uint64, entry *raft.Log) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if index == 0 || index < l.first || index > l.last {
		return raft.ErrLogNotFound
	}
	i := l.find(index)
	if i < 0 {
		return damagedAt(index)
	}
	return l.segments[i].read(index, entry)
}

// StoreLog implements [raft.LogStore].
func (l *Log) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements [raft.LogStore].
func (l *Log) StoreLogs(entries []*raft.Log) error {
	if err := l.Append(entries); err != nil {
		return err
	}
	return l.Sync()
}

// Sync makes the entries durable that were appended before the call. Appends continue meanwhile.
// Once it has failed, it always fails.
func (l *Log) Sync() error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	return l.syncLocked()
}

func (l *Log) syncLocked() error {
	l.mu.RLock()
	tail, last := l.tail(), l.last
	l.mu.RUnlock()
	if l.syncErr != nil || last <= l.synced.Load() {
		return l.syncErr
	}
	l.syncErr = diskio.SyncData(tail.file)
	if l.syncErr == nil {
		l.synced.Store(last)
		l.watermark.Set(l.id, last)
	}
	return l.syncErr
}

// whileSynced calls change when all entries are durable, and no sync is running. The caller holds
// writing.
func (l *Log) whileSynced(change func() error) error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	if err := l.syncLocked(); err != nil {
		return err
	}
	return change()
}

// Append writes entries, which can be read at once and are durable after the next [Log.Sync].
// Entries that leave a gap follow a snapshot, and replace the whole log.
func (l *Log) Append(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	first := entries[0].Index
	for i, e := range entries {
		if e.Index <= l.last || e.Index != first+uint64(i) {
			return fmt.Errorf("entry %d is out of order: the Raft log ends at entry %d", e.Index, l.last+uint64(i))
		}
	}
	if l.last == 0 || first > l.last+1 {
		if err := l.whileSynced(func() error { return l.restartAt(first) }); err != nil {
			return err
		}
	}
	s := l.tail()
	if l.last > 0 && (s == nil || s.next() != first) {
		return damagedAt(l.last)
	}
	return l.append(s, entries)
}

// append writes entries to the last segment s, or to a new one if s is nil or full. Without a free
// file descriptor, s grows instead.
func (l *Log) append(s *segment, entries []*raft.Log) error {
	if s == nil || s.end() >= SegmentSize {
		err := l.whileSynced(func() error { return l.appendSegment(entries) }) // only the last segment may end in a torn write
		if s == nil || !diskio.IsTemporary(err) || diskio.IsNoSpace(err) {
			return err
		}
	}
	bounds, size, err := s.write(l.out, entries)
	if err != nil {
		size = s.end()
		if undo := l.whileSynced(func() error { return s.truncate(size) }); undo != nil {
			return fmt.Errorf("cannot undo a failed write (%w): %w", err, undo)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.bounds, s.size = append(s.bounds, bounds...), size
	l.last = s.next() - 1
	return err
}

// restartAt empties the log, whose next entry has that index.
func (l *Log) restartAt(index uint64) error {
	if l.last > 0 {
		if err := l.deletePrefix(l.last); err != nil {
			return err
		}
	}
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	return l.moveEnd(index, 0)
}

// moveEnd sets the range of entries that must exist, and invalidates the watermark, the file that
// records the last synced entry. The caller holds writing, syncing and headerMu.
func (l *Log) moveEnd(first, durable uint64) error {
	err := l.setHeader(header{First: first, Durable: durable, Values: l.header.Values, Watermark: rand.Uint64() | 1})
	l.id = l.header.Watermark
	if err == nil {
		l.synced.Store(durable)
	}
	return err
}

// appendSegment writes entries to a new segment.
func (l *Log) appendSegment(entries []*raft.Log) error {
	s := &segment{first: entries[0].Index}
	var err error
	if s.file, err = os.OpenFile(filepath.Join(l.dir, segmentName(s.first)), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
		return err
	}
	s.scanned.Do(func() { s.bounds = []int64{0} })
	bounds, size, err := s.write(l.out, entries)
	if err == nil {
		err = diskio.Sync(l.dirFile)
	}
	if err != nil {
		if undo := l.discard(s); undo != nil {
			return fmt.Errorf("cannot undo a failed write (%w): %w", err, undo)
		}
		return err
	}
	s.bounds, s.size = append(s.bounds, bounds...), size
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last == 0 {
		l.first = s.first
	}
	l.segments, l.last = append(l.segments, s), s.next()-1
	return nil
}

// DeleteRange implements [raft.LogStore]. The range must include the first or the last entry.
func (l *Log) DeleteRange(from, to uint64) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	switch {
	case l.last == 0 || from > to || from > l.last || to < l.first:
		return nil
	case from <= l.first:
		return l.whileSynced(func() error { return l.deletePrefix(min(to, l.last)) })
	case to >= l.last:
		return l.whileSynced(func() error { return l.deleteSuffix(from) })
	}
	return fmt.Errorf("cannot delete entries %d to %d from the middle of the Raft log", from, to)
}

func (l *Log) deletePrefix(to uint64) error {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	if to == l.last {
		if err := l.moveEnd(to+1, 0); err != nil {
			return err
		}
		return l.discard(l.detachBefore(to + 1)...)
	}
	h := l.header
	h.First = to + 1
	// A full copy-on-write file system refuses even the header. Deleting segments is then the way
	// to get space.
	if err := l.setHeader(h); err != nil && !diskio.IsNoSpace(err) {
		return err
	}
	return l.discard(l.detachBefore(to + 1)...)
}

// detachBefore makes index the first entry, and returns the segments that are no longer needed.
func (l *Log) detachBefore(index uint64) (unused []*segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index > l.last {
		unused, l.segments, l.first, l.last = l.segments, nil, 0, 0
		return unused
	}
	n := max(l.find(index), 0)
	unused, l.segments, l.first = l.segments[:n], slices.Clone(l.segments[n:]), max(l.first, index)
	return unused
}

func (l *Log) deleteSuffix(from uint64) error {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	i := l.find(from - 1)
	if i < 0 {
		return damagedAt(from - 1)
	}
	s := l.segments[i]
	if s.scan(math.MaxUint64); s.next() < from {
		return damagedAt(from - 1)
	}
	if err := l.moveEnd(l.header.First, from-1); err != nil {
		return err
	}
	l.mu.Lock()
	unused := slices.Clone(l.segments[i+1:])
	l.segments, l.last = l.segments[:i+1], from-1
	s.bounds = s.bounds[:from-s.first+1]
	s.size = s.end()
	l.mu.Unlock()
	for _, later := range slices.Backward(unused) { // one by one, so that a crash leaves no gap
		if err := l.discard(later); err != nil {
			return err
		}
	}
	return s.truncate(s.size)
}

// Size returns the length of the log's files in bytes.
func (l *Log) Size() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	size := int64(headerSize)
	for _, s := range l.segments {
		size += s.size
	}
	return size
}

// SizeAfter returns an upper bound of the bytes of the entries after index.
func (l *Log) SizeAfter(index uint64) (size int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if index >= l.last {
		return 0
	}
	for _, s := range l.segments[max(l.find(index+1), 0):] {
		size += s.size
	}
	return size
}

// Excess returns the index up to which old entries can be deleted, in whole segments, while at
// least keep bytes and the last segment remain. It returns 0 if no segment can be deleted.
func (l *Log) Excess(keep int64) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for i := len(l.segments) - 1; i > 0; i-- {
		if keep -= l.segments[i].size; keep <= 0 {
			return l.segments[i].first - 1
		}
	}
	return 0
}

// Confirm records in the header which entries are synced, so that later damage to them is not
// mistaken for an interrupted write. Unlike the watermark file, the header survives a power
// failure.
func (l *Log) Confirm() error {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	h := l.header
	h.Durable = l.synced.Load()
	if h.Durable <= l.header.Durable {
		return nil
	}
	return l.setHeader(h)
}

// setHeader writes h to the header file and makes it current. The caller holds headerMu.
func (l *Log) setHeader(h header) error {
	err := h.write(l.headerFile)
	if err == nil {
		l.header = h
	}
	return err
}

// Set implements [raft.StableStore].
func (l *Log) Set(key, value []byte) error {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	h := l.header
	h.Values = map[string][]byte{}
	maps.Copy(h.Values, l.header.Values)
	h.Values[string(key)] = slices.Clone(value)
	return l.setHeader(h)
}

// Get implements [raft.StableStore].
func (l *Log) Get(key []byte) ([]byte, error) {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	return l.header.Values[string(key)], nil
}

// SetUint64 implements [raft.StableStore].
func (l *Log) SetUint64(key []byte, value uint64) error {
	return l.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements [raft.StableStore].
func (l *Log) GetUint64(key []byte) (uint64, error) {
	b, _ := l.Get(key)
	if len(b) == 0 {
		return 0, nil
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%w: %s is not a number", ErrDamaged, key)
	}
	return binary.BigEndian.Uint64(b), nil
}
