package diskio

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// syncData needs F_FULLFSYNC, because fsync and fdatasync of macOS leave the data in the drive's cache. File.Sync issues it.
func syncData(f *os.File) error { return f.Sync() }

// reserve allocates from the physical end of the file, the only position that F_PREALLOCATE supports for files.
func reserve(f *os.File, _, end int64) error {
	var info unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &info); err != nil {
		return err
	}
	missing := end - info.Blocks*512
	if missing <= 0 {
		return nil
	}
	return unix.FcntlFstore(f.Fd(), unix.F_PREALLOCATE, &unix.Fstore_t{Flags: unix.F_ALLOCATEALL, Posmode: unix.F_PEOFPOSMODE, Length: missing})
}

func createUnnamed(string) (*os.File, error) { return nil, errors.ErrUnsupported }

func link(*os.File, string) error { return errors.ErrUnsupported }

func freeBytes(fs *syscall.Statfs_t) int64 { return int64(fs.Bavail) * int64(fs.Bsize) }

// IsOnRootMount is needed only in the container image, which runs on Linux.
func IsOnRootMount(string) bool { return false }
