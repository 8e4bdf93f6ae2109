package store

import (
	"syscall"
	"testing"
)

// Between fork and exec, a child process has a duplicate of every descriptor.
func TestCloseUnlocksDespiteADuplicateDescriptor(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	duplicate, err := syscall.Dup(int(s.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(duplicate)
	if checkUnused(dir) == nil {
		t.Error("an open store is not locked")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := checkUnused(dir); err != nil {
		t.Error(err)
	}
}
