package diskio

import (
	"os"
	"syscall"

	"qdrouter/internal/base/tuning"
)

// FreeBytes returns the space that an unprivileged user can still use on the file system of path.
func FreeBytes(path string) (int64, error) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(path, &fs)
	return freeBytes(&fs), err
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

// Preallocate gives f disk space for the byte range from start to end, without changing its length. It fails only if space is
// lacking. It does nothing on file systems that cannot preallocate.
func Preallocate(f *os.File, start, end int64) error {
	if !tuning.Preallocate {
		return nil
	}
	missing := end - start
	if info, err := f.Stat(); err == nil {
		missing = end - max(start, Allocated(info))
	}
	if missing <= 0 {
		return nil
	}
	var fs syscall.Statfs_t
	if syscall.Fstatfs(int(f.Fd()), &fs) == nil && freeBytes(&fs) < missing {
		// A failed fallocate may keep the blocks that it got, and so leave none for other files.
		return &os.PathError{Op: "allocate", Path: f.Name(), Err: syscall.ENOSPC}
	}
	if err := retryInterrupted(func() error { return reserve(f, start, end) }); IsNoSpace(err) {
		return &os.PathError{Op: "allocate", Path: f.Name(), Err: err}
	}
	return nil // any other fault of the disk shows in the write
}

// SizeOfDisk returns the size in bytes of the file system of path.
func SizeOfDisk(path string) (int64, error) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(path, &fs)
	fs.Bavail = fs.Blocks
	return freeBytes(&fs), err
}
