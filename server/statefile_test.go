package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLargeFileWithoutTheHeaderIsNotRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "R.directory")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 16<<20); err != nil {
		t.Fatal(err)
	}
	if content, err := readStateFile(path); err == nil || !strings.Contains(err.Error(), "not a state file") {
		t.Errorf("%d bytes were read, and the error is %v", len(content), err)
	}
}
