// Package diskio has the file operations that the stores share, on Linux and macOS. It alone decides which errors are temporary; see
// [IsTemporary].
package diskio

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// SyncData returns when the data of f, and the metadata needed to read it, would survive a power failure.
func SyncData(f *os.File) error { return SyncFailed(syncData(f)) }

// Sync is SyncData for all metadata. For a directory, it makes the names in it durable.
func Sync(f *os.File) error { return SyncFailed(f.Sync()) }

// SyncDir makes the names in a directory durable. It needs a file descriptor, so a caller that cannot repeat it should keep the
// directory open and call [Sync].
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(Sync(d), d.Close())
}

// Allocate is [Preallocate] for the first size bytes of a file, and also gives the file that length.
func Allocate(f *os.File, size int64) error {
	if err := Preallocate(f, 0, size); err != nil {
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

// MakeDir creates dir and its missing parents, and makes their names durable.
func MakeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(filepath.Clean(dir))
	if err := MakeDir(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return SyncDir(parent)
}
