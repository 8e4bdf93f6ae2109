package simdisk

import (
	"encoding/binary"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const pageSize = 4096

// A change is a write or truncation that can be undone.
type change struct {
	record
	position int64 // in the undo log
	previous []byte
}

// LosePower ends the recording and undoes the unsynced changes: all of them if partly is nil, and otherwise a random part. It returns
// how many each file had. The process that has used the disk must have exited.
func (d Disk) LosePower(partly *rand.Rand) (counts map[string]int, err error) {
	log, err := os.ReadFile(d.undoPath())
	if err != nil {
		return nil, err
	}
	if err := os.Remove(d.undoPath()); err != nil {
		return nil, err
	}
	byInode, counts := unsynced(log), map[string]int{}
	return counts, filepath.Walk(string(d), func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		changes := byInode[info.Sys().(*syscall.Stat_t).Ino]
		if len(changes) == 0 {
			return nil
		}
		counts[strings.TrimPrefix(path, string(d)+"/")] = len(changes)
		return undo(path, info.Size(), changes, partly)
	})
}

// unsynced returns the changes in an undo log that no sync covers, by inode and in order.
func unsynced(log []byte) map[uint64][]change {
	byInode := map[uint64][]change{}
	for rest := log; ; {
		var r record
		n, err := binary.Decode(rest, binary.BigEndian, &r)
		if err != nil || int64(len(rest)-n) < r.Length {
			return byInode // the change of an incomplete record was never made
		}
		if r.Kind == synced {
			byInode[r.Inode] = slices.DeleteFunc(byInode[r.Inode], func(c change) bool { return c.position < r.Offset })
		} else {
			byInode[r.Inode] = append(byInode[r.Inode], change{r, int64(len(log) - len(rest)), rest[n:][:r.Length]})
		}
		rest = rest[n:][r.Length:]
	}
}

// undo takes the size and each page of a file back to a moment of their own.
func undo(path string, size int64, changes []change, partly *rand.Rand) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	keptBySize, keptByPage := chooseKept(changes, partly)
	for i, c := range slices.Backward(changes) {
		if i >= keptBySize {
			size = c.Size
		}
		for at, rest := c.Offset, c.previous; len(rest) > 0; {
			n := min(int64(len(rest)), pageSize-at%pageSize)
			if i >= keptByPage(at/pageSize) {
				if _, err := f.WriteAt(rest[:n], at); err != nil {
					return err
				}
			}
			at, rest = at+n, rest[n:]
		}
	}
	return f.Truncate(size)
}

// chooseKept decides how many of a file's changes have reached its size, and each of its pages. A truncation reaches all or none.
func chooseKept(changes []change, partly *rand.Rand) (bySize int, byPage func(page int64) int) {
	if partly == nil {
		return 0, func(int64) int { return 0 }
	}
	bySize = partly.IntN(len(changes) + 1)
	least, most := bySize, bySize
	for least > 0 && changes[least-1].Kind != shortened {
		least--
	}
	for most < len(changes) && changes[most].Kind != shortened {
		most++
	}
	chosen := map[int64]int{}
	return bySize, func(page int64) int {
		if _, known := chosen[page]; !known {
			chosen[page] = least + partly.IntN(most-least+1)
		}
		return chosen[page]
	}
}
