package smalldisk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestAFilledDiskRefusesWrites(t *testing.T) {
	if !Enter(t) {
		return
	}
	disk := New(t, 1<<20)
	write := func() error { return os.WriteFile(filepath.Join(disk.Dir, "file"), []byte("x"), 0o600) }
	disk.Fill(0)
	if err := write(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("on the full disk: got %v, want ENOSPC", err)
	}
	disk.Release()
	if err := write(); err != nil {
		t.Errorf("after Release: %v", err)
	}
}
