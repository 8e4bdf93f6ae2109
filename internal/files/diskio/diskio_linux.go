package diskio

import (
	"cmp"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func syncData(f *os.File) error {
	return os.NewSyscallError("fdatasync", retryInterrupted(func() error { return unix.Fdatasync(int(f.Fd())) }))
}

func reserve(f *os.File, start, end int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, start, end-start)
}

func createUnnamed(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
}

func link(f *os.File, path string) error {
	return unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", f.Fd()), unix.AT_FDCWD, path, unix.AT_SYMLINK_FOLLOW)
}

// freeBytes counts in fragments. Bsize is only the preferred size of a write, which is 256 times as large on virtiofs.
func freeBytes(fs *syscall.Statfs_t) int64 {
	return int64(fs.Bavail) * int64(cmp.Or(fs.Frsize, fs.Bsize))
}

// IsOnRootMount reports whether an existing path is on the mount of "/". Kernels before 5.8 report no
// mount ids, so the devices are compared too.
func IsOnRootMount(path string) bool {
	var root, other unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, "/", 0, unix.STATX_MNT_ID, &root) != nil || unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &other) != nil {
		return true
	}
	return root.Mnt_id == other.Mnt_id && root.Dev_major == other.Dev_major && root.Dev_minor == other.Dev_minor
}
