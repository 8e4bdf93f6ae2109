package logging

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLogFileHasNoWorldAccess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	f, err := openFile(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if mode := info.Mode().Perm(); mode&0o007 != 0 {
		t.Errorf("the log file has mode %o", mode)
	}
}
