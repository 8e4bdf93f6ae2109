package raftlog

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"qdrouter/internal/files/diskio"
)

// The names that a log uses in its directory.
const (
	HeaderFile = "log.db"
	SegmentDir = "log"
)

const watermarkFile = "confirmed" // the file in SegmentDir that records the last synced entry

var (
	// ErrDamaged means that an entry or header that was written is now missing or invalid.
	ErrDamaged = errors.New("the Raft log is damaged")

	// ErrOtherFormat means that log.db is not a header. It may be the log of an earlier release.
	ErrOtherFormat = errors.New("not the header of a Raft log")
)

func newLog(dir string, headerFile *os.File) *Log {
	return &Log{dir: filepath.Join(dir, SegmentDir), headerFile: headerFile, out: bufio.NewWriterSize(nil, 64<<10)}
}

// Create replaces the log in dir by one that fill, if not nil, has written. Until Create has
// succeeded, log.db is unchanged, even after a crash. The previous segments are deleted first.
func Create(dir string, fill func(*Log) error) (err error) {
	segments, temporary := filepath.Join(dir, SegmentDir), filepath.Join(dir, HeaderFile+".new")
	if err := os.RemoveAll(segments); err != nil {
		return err
	}
	f, err := os.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	l := newLog(dir, f)
	err = errors.Join(os.Mkdir(segments, 0o700), l.header.write(f))
	if err == nil {
		l.dirFile, err = os.Open(segments)
	}
	if err == nil && fill != nil {
		err = fill(l)
	}
	if err = errors.Join(err, l.Close(), diskio.SyncDir(dir)); err == nil {
		err = os.Rename(temporary, filepath.Join(dir, HeaderFile))
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(segments), os.Remove(temporary))
	}
	return diskio.SyncDir(dir)
}

// Open opens the log in dir and discards an interrupted write. The error is [os.ErrNotExist] if
// there is no log.
func Open(dir string) (*Log, error) { return open(dir, os.O_RDWR) }

// OpenReadOnly is Open without creating or changing a file.
func OpenReadOnly(dir string) (*Log, error) { return open(dir, os.O_RDONLY) }

func open(dir string, mode int) (*Log, error) {
	f, err := os.OpenFile(filepath.Join(dir, HeaderFile), mode, 0)
	if err != nil {
		return nil, err
	}
	l := newLog(dir, f)
	l.readOnly = mode == os.O_RDONLY
	if l.header, err = readHeader(f); err == nil {
		err = l.openSegments(mode)
	}
	if err == nil {
		err = l.recover()
		l.synced.Store(l.last)
	}
	if err == nil && !l.readOnly {
		err = l.openWatermark()
	}
	if err != nil {
		l.closeFiles()
		return nil, err
	}
	return l, nil
}

func (l *Log) openSegments(mode int) error {
	files, err := os.ReadDir(l.dir) // sorted by name, and so by index
	if errors.Is(err, os.ErrNotExist) {
		if l.readOnly {
			return nil
		}
		err = errors.Join(os.Mkdir(l.dir, 0o700), diskio.SyncDir(filepath.Dir(l.dir)))
	}
	if err == nil && !l.readOnly {
		l.dirFile, err = os.Open(l.dir)
	}
	if err != nil {
		return err
	}
	for _, file := range files {
		first, err := strconv.ParseUint(strings.TrimSuffix(file.Name(), ".seg"), 10, 64)
		if err != nil || first == 0 || file.Name() != segmentName(first) {
			continue
		}
		info, err := file.Info()
		if err != nil {
			return err
		}
		f, err := os.OpenFile(filepath.Join(l.dir, file.Name()), mode, 0)
		if err != nil {
			return err
		}
		l.segments = append(l.segments, &segment{first: first, file: f, size: info.Size()})
	}
	return nil
}

// recover finds the range of the log, and finishes or undoes what a crash has interrupted.
func (l *Log) recover() error {
	durable := l.header.Durable
	if l.header.Watermark != 0 {
		confirmed, err := diskio.ReadWatermark(filepath.Join(l.dir, watermarkFile), l.header.Watermark)
		if err != nil {
			return err
		}
		durable = max(durable, confirmed)
	}
	l.first, l.last = durable, durable // without segments, that entry is reported as damaged
	for tail := l.tail(); tail != nil; tail = l.tail() {
		if tail.scan(durable); tail.scanErr != nil {
			return fmt.Errorf("%w: %w", damagedAt(tail.next()), tail.scanErr)
		}
		if tail.next() > tail.first || tail.first <= durable {
			l.first, l.last = max(l.segments[0].first, l.header.First), max(l.last, tail.next()-1)
			break
		}
		l.segments = l.segments[:len(l.segments)-1]
		if err := l.discard(tail); err != nil {
			return err
		}
	}
	if err := l.discard(l.detachBefore(l.header.First)...); err != nil {
		return err
	}
	tail := l.tail()
	if l.readOnly || tail == nil || tail.next() <= l.last { // a damaged segment is kept for inspection
		return nil
	}
	tail.size = tail.end()
	return tail.truncate(tail.size)
}

// openWatermark opens the file that records the last synced entry, and gives it an id if the log
// has none.
func (l *Log) openWatermark() (err error) {
	if l.watermark, err = diskio.OpenWatermark(filepath.Join(l.dir, watermarkFile)); err != nil {
		return err
	}
	if l.id = l.header.Watermark; l.id == 0 {
		if err := l.moveEnd(l.header.First, l.last); !diskio.IsNoSpace(err) {
			return err
		}
	}
	return nil
}

// discard deletes segments that are no longer part of the log.
func (l *Log) discard(segments ...*segment) (err error) {
	for _, s := range segments {
		if l.readOnly {
			err = errors.Join(err, s.file.Close())
		} else {
			err = errors.Join(err, s.remove())
		}
	}
	if l.readOnly || len(segments) == 0 {
		return err
	}
	return errors.Join(err, diskio.Sync(l.dirFile))
}

// Close records that all entries are durable, and closes the files.
func (l *Log) Close() (err error) {
	l.writing.Lock()
	defer l.writing.Unlock()
	if !l.readOnly {
		err = l.whileSynced(l.Confirm)
	}
	return errors.Join(err, l.closeFiles())
}

func (l *Log) closeFiles() error {
	l.headerMu.Lock()
	defer l.headerMu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	err := errors.Join(l.headerFile.Close(), l.watermark.Close())
	if l.dirFile != nil {
		err = errors.Join(err, l.dirFile.Close())
	}
	for _, s := range l.segments {
		err = errors.Join(err, s.file.Close())
	}
	l.segments, l.first, l.last = nil, 0, 0
	return err
}
