package diskio

import (
	"os"
	"strings"
	"syscall"
)

// IsNoSpace reports whether err means that the disk or a quota is full. It compares text, because bbolt passes on only the text of
// some errors.
func IsNoSpace(err error) bool {
	return err != nil && (strings.Contains(err.Error(), syscall.ENOSPC.Error()) || strings.Contains(err.Error(), syscall.EDQUOT.Error()))
}

// FreeBytes returns the space that an unprivileged user can still use on the file system of path.
func FreeBytes(path string) (int64, error) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(path, &fs)
	return int64(fs.Bavail) * int64(fs.Bsize), err
}

// Allocated returns the disk space that a file occupies, which differs from its length.
func Allocated(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }

// AllocatedAt returns the bytes of disk space that the file at path occupies, or 0 if it cannot be examined.
func AllocatedAt(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return Allocated(info)
}

// Preallocate gives the file at path disk space for the byte range from start to end, without changing its length. It fails only if
// space is lacking or the file cannot be opened. It does nothing on file systems that cannot preallocate.
func Preallocate(path string, start, end int64) error {
	missing := end - max(start, AllocatedAt(path))
	if missing <= 0 {
		return nil
	}
	if available, err := FreeBytes(path); err == nil && available < missing {
		// A failed fallocate may keep the blocks that it got, and so leave none for other files.
		return &os.PathError{Op: "allocate", Path: path, Err: syscall.ENOSPC}
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := Reserve(f, start, end); IsNoSpace(err) {
		return &os.PathError{Op: "allocate", Path: path, Err: err}
	}
	return nil // any other fault of the disk shows in the write
}
