// Package simdisk gives a file system slow syncs and power failures, for the cluster checker.
//
// A router reports its writes, truncations and syncs through hooks that the checker builds into it. They go to an undo log, from which
// the checker takes back what no sync has covered. A sync covers the changes to its file that were made before it started, and only
// once it has returned. Changes to directories count as durable at once.
package simdisk

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// A Disk is the mount point of a file system that does not reuse inode numbers, such as tmpfs. Its state is in files beside that
// directory, so that processes share it.
type Disk string

func (d Disk) syncTimePath() string { return string(d) + ".sync" }
func (d Disk) undoPath() string     { return string(d) + ".undo" }

// SetSyncTime sets how long the syncs take that start from now on.
func (d Disk) SetSyncTime(t time.Duration) error {
	return os.WriteFile(d.syncTimePath(), []byte(t.String()), 0o600)
}

// StartRecording starts an empty undo log. Earlier changes count as durable.
func (d Disk) StartRecording() error { return os.WriteFile(d.undoPath(), nil, 0o600) }

type kind uint8

const (
	written   kind = iota // or extended
	shortened             // by a truncation
	synced
)

// A record is an entry of the undo log. The previous contents of the changed range follow it.
type record struct {
	Kind   kind
	Inode  uint64
	Size   int64 // of the file before the change
	Offset int64 // of the changed range; for a sync, the length of the undo log at its start
	Length int64 // of the changed range
}

// changing makes a change and its record one step.
var changing sync.Mutex

// Write announces a write. The caller calls done after it. A negative offset stands for the position of the descriptor.
func (d Disk) Write(fd int, offset int64, length int) (done func()) {
	return d.change(fd, func(r *record) {
		if offset < 0 {
			offset = must(syscall.Seek(fd, 0, io.SeekCurrent))
		}
		r.Offset, r.Length = offset, int64(length)
	})
}

// Truncate is Write for a change of the file's size.
func (d Disk) Truncate(fd int, size int64) (done func()) {
	return d.change(fd, func(r *record) {
		if size < r.Size {
			r.Kind, r.Offset, r.Length = shortened, size, r.Size-size
		}
	})
}

func (d Disk) change(fd int, describe func(*record)) (done func()) {
	inode, ours := d.inode(fd)
	if !ours {
		return func() {}
	}
	log, err := d.openLog()
	if err != nil {
		return func() {}
	}
	defer log.Close()
	changing.Lock()
	file := must(os.Open(fmt.Sprint("/proc/self/fd/", fd))) // fd may be write-only
	defer file.Close()
	r := record{Inode: inode, Size: must(file.Stat()).Size()}
	describe(&r)
	previous := make([]byte, r.Length) // zeros beyond the end of the file
	must(file.ReadAt(previous[:max(0, min(r.Length, r.Size-r.Offset))], r.Offset))
	must(log.Write(append(r.encode(), previous...)))
	return changing.Unlock
}

// Sync takes the disk's sync time. Syncs may overlap.
func (d Disk) Sync(fd int) {
	inode, ours := d.inode(fd)
	if !ours {
		return
	}
	text, _ := os.ReadFile(d.syncTimePath())
	syncTime, _ := time.ParseDuration(string(text)) // 0 unless it is set
	log, err := d.openLog()
	if err != nil {
		time.Sleep(syncTime)
		return
	}
	defer log.Close()
	changing.Lock()
	r := record{Kind: synced, Inode: inode, Offset: must(log.Stat()).Size()}
	changing.Unlock()
	time.Sleep(syncTime)
	changing.Lock()
	defer changing.Unlock()
	must(log.Write(r.encode()))
}

// openLog fails unless the disk is recording.
func (d Disk) openLog() (*os.File, error) {
	return os.OpenFile(d.undoPath(), os.O_WRONLY|os.O_APPEND, 0)
}

// inode identifies an open file, and reports whether it is on this disk.
func (d Disk) inode(fd int) (inode uint64, ours bool) {
	var file, root syscall.Stat_t
	ours = syscall.Fstat(fd, &file) == nil && syscall.Stat(string(d), &root) == nil && file.Dev == root.Dev
	return file.Ino, ours
}

func (r record) encode() []byte { return must(binary.Append(nil, binary.BigEndian, r)) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(fmt.Errorf("simdisk: %w", err))
	}
	return value
}
