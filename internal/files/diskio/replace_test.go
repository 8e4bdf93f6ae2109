package diskio

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestReplace(t *testing.T) {
	for _, tt := range []struct {
		durable, like bool
		mode          fs.FileMode
		files         int // path.new is left by a crash, or with Like belongs to the user
	}{{false, false, 0o600, 1}, {true, false, 0o600, 1}, {false, true, 0o640, 2}} {
		dir := t.TempDir()
		path, o := filepath.Join(dir, "f"), ReplaceOptions{Durable: tt.durable}
		if err := errors.Join(os.WriteFile(path, []byte("previous"), 0o600), os.Chmod(path, 0o640), os.WriteFile(path+".new", []byte("another"), 0o644)); err != nil {
			t.Fatal(err)
		}
		if tt.like {
			o.Like, _ = os.Stat(path)
		}
		if err := Replace(path, []byte("next"), o); err != nil {
			t.Fatal(err)
		}
		content, _ := os.ReadFile(path)
		info, _ := os.Stat(path)
		if files, _ := os.ReadDir(dir); string(content) != "next" || info.Mode() != tt.mode || len(files) != tt.files {
			t.Errorf("%+v: the file has %q and mode %v, and the directory %v", tt, content, info.Mode(), files)
		}
	}
}

func TestFailedReplaceLeavesNoTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "directory")
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	err := Replace(path, nil, ReplaceOptions{})
	if files, _ := os.ReadDir(dir); err == nil || len(files) != 1 {
		t.Errorf("got %v and %v, want an error and only the directory", err, files)
	}
}
