package backupfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"qdrouter/internal/files/format"
)

func sample(t testing.TB) []byte {
	var file bytes.Buffer
	w := NewWriter(&file, Header{Router: "A", Broker: "b1", StoreVersion: 1})
	w.Bucket([]byte("bucket"), 7)
	if err := errors.Join(w.Record([]byte("key"), []byte("value")), w.Finish(Summary{Queues: 1, Messages: 2})); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func read(file []byte) error {
	_, _, err := Read(bytes.NewReader(file), Visitor{})
	return err
}

func TestOnlyAnExactFileIsAccepted(t *testing.T) {
	file := sample(t)
	if h, s, err := Read(bytes.NewReader(file), Visitor{}); err != nil || h.Broker != "b1" || s.Messages != 2 {
		t.Fatalf("got %+v, %+v, %v", h, s, err)
	}
	for i := range file {
		if err := read(file[:i]); !errors.Is(err, errIncomplete) {
			t.Errorf("the first %d bytes give %v, want %v", i, err, errIncomplete)
		}
		changed := slices.Clone(file)
		changed[i] ^= 1
		if read(changed) == nil {
			t.Errorf("a change of byte %d is not detected", i)
		}
	}
	newer := slices.Clone(file)
	newer[len(magic)+3]++
	for want, file := range map[error][]byte{
		errDamaged: append(slices.Clone(file), 0), errNotBackup: []byte("router {\n}\n"), format.ErrNewer: newer,
	} {
		if err := read(file); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(sample(f))
	f.Fuzz(func(t *testing.T, file []byte) {
		if read(file) == nil && read(file[:len(file)-1]) == nil {
			t.Error("a truncated backup is accepted")
		}
	})
}

func TestSaveIsAtomicAndPrivate(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "backup")
	save := func(replace bool, content string, result error) error {
		return Save(path, replace, func(w io.Writer) error {
			io.WriteString(w, content)
			return result
		})
	}
	want := func(content string) {
		t.Helper()
		entries, _ := os.ReadDir(dir)
		got, _ := os.ReadFile(path)
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 || string(got) != content || len(entries) != 1 {
			t.Fatalf("the directory has %v, the file %q (%v); want one file of mode 0600 with %q", entries, got, err, content)
		}
	}
	if err := save(false, "first", nil); err != nil {
		t.Fatal(err)
	}
	if err := save(false, "second", nil); !errors.Is(err, fs.ErrExist) {
		t.Errorf("an existing file gives %v", err)
	}
	if err := save(true, "interrupted", io.ErrUnexpectedEOF); err != io.ErrUnexpectedEOF {
		t.Errorf("a failed write gives %v", err)
	}
	want("first")
	if err := save(true, "third", nil); err != nil {
		t.Fatal(err)
	}
	want("third")
	if err := Save(dir, true, nil); err == nil {
		t.Error("a directory is accepted as the file")
	}
}
