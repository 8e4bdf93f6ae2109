package diskio

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestSpaceIsAllocated(t *testing.T) {
	const size = 1 << 20
	for _, tt := range []struct {
		name     string
		allocate func(*os.File) error
		length   int64
	}{
		{"Preallocate", func(f *os.File) error { return Preallocate(f, 0, size) }, 0},
		{"Allocate", func(f *os.File) error { return Allocate(f, size) }, size},
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := tt.allocate(f); errors.Is(err, errors.ErrUnsupported) {
			t.Skip("this file system cannot preallocate")
		} else if err = errors.Join(err, SyncData(f)); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		info, err := f.Stat()
		if err != nil {
			t.Fatal(err)
		}
		if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used < size || info.Size() != tt.length {
			t.Errorf("%s: length %d on %d bytes of disk, want %d on at least %d", tt.name, info.Size(), used, tt.length, size)
		}
	}
}

func TestErrorsAreClassified(t *testing.T) {
	full := &os.PathError{Op: "write", Err: syscall.ENOSPC}
	for _, tt := range []struct {
		err                error
		temporary, noSpace bool
	}{
		{nil, false, false},
		{full, true, true},
		{fmt.Errorf("file resize error: %v", full), true, true},
		{fmt.Errorf("log: %w", syscall.EMFILE), true, false},
		{errors.Join(syscall.ENFILE, syscall.ENOMEM, full), true, false},
		{syscall.EIO, false, false},
		{errors.Join(full, syscall.EIO), false, false},
		{fmt.Errorf("log: %w", SyncFailed(full)), false, false},
		{errors.Join(full, SyncFailed(full)), false, false},
	} {
		if IsTemporary(tt.err) != tt.temporary || IsNoSpace(tt.err) != tt.noSpace {
			t.Errorf("%v: temporary %v, no space %v", tt.err, IsTemporary(tt.err), IsNoSpace(tt.err))
		}
	}
}
