package safefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestReadTakesOnlyRegularFilesWithinTheLimit(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(
		os.WriteFile(at("full"), []byte("12345678"), 0o600), os.WriteFile(at("long"), []byte("123456789"), 0o600),
		syscall.Mkfifo(at("pipe"), 0o600), os.Symlink("full", at("link")), os.Symlink("pipe", at("link to pipe")),
	); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ path, want, err string }{
		{path: at("full"), want: "12345678"},
		{path: at("link"), want: "12345678"},
		{path: os.DevNull},
		{path: at("long"), err: "is larger than the limit of 8 bytes"},
		{path: at("pipe"), err: "is a pipe, not a regular file"},
		{path: at("link to pipe"), err: "is a pipe, not a regular file"},
		{path: "/dev/zero", err: "is a device, not a regular file"},
		{path: dir, err: "is a directory"},
		{path: at("missing"), err: "no such file or directory"},
	} {
		data, err := Read(tt.path, 8)
		got := ""
		if pathErr := new(fs.PathError); errors.As(err, &pathErr) && pathErr.Path == tt.path {
			got = pathErr.Err.Error()
		}
		if string(data) != tt.want || got != tt.err || (err == nil) != (tt.err == "") {
			t.Errorf("Read(%s) = %q, %v; want %q, %q", tt.path, data, err, tt.want, tt.err)
		}
	}
}

func TestReadArgumentTakesAPipeWithinTheLimit(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	written := make(chan error)
	go func() { written <- os.WriteFile(pipe, []byte("secret"), 0o600) }()
	data, err := ReadArgument(pipe, 8)
	if err := errors.Join(err, <-written); err != nil || string(data) != "secret" {
		t.Errorf("pipe: %q, %v", data, err)
	}
	if _, err := ReadArgument("/dev/zero", 8); err == nil || !strings.Contains(err.Error(), "limit of 8 bytes") {
		t.Errorf("endless file: %v", err)
	}
}
