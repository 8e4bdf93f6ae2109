// Package diskio wraps the file operations whose system calls differ between Linux and macOS.
package diskio

import (
	"errors"
	"os"
	"syscall"
)

// SyncData returns when the data of f, and the metadata needed to read it, would survive a power failure.
func SyncData(f *os.File) error { return syncData(f) }

// Reserve gives f disk space for the bytes from start to end, without changing its length. It fails on file systems that cannot
// preallocate.
func Reserve(f *os.File, start, end int64) error {
	return retryInterrupted(func() error { return reserve(f, start, end) })
}

// Allocate is [Preallocate] for the first size bytes of a file, and also gives the file that length.
func Allocate(f *os.File, size int64) error {
	if err := Preallocate(f.Name(), 0, size); err != nil {
		return err
	}
	return f.Truncate(size)
}

// CreateUnnamed creates a file with mode 0600 in dir, which disappears when it is closed unless [Link] has given it a name. It
// fails on macOS and on some Linux file systems.
func CreateUnnamed(dir string) (*os.File, error) { return createUnnamed(dir) }

// Link gives a file from [CreateUnnamed] a name.
func Link(f *os.File, path string) error { return link(f, path) }

func retryInterrupted(call func() error) error {
	for {
		if err := call(); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}
