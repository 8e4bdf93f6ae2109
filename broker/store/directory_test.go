package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/broker/queue"
)

func copyFile(from, to, name string) error {
	data, err := os.ReadFile(filepath.Join(from, name))
	return errors.Join(err, os.WriteFile(filepath.Join(to, name), data, 0o600))
}

// killedStore returns a directory with message 1 in the file and message 2 in a journal, and an earlier state of it.
func killedStore(t *testing.T) (dir, earlier string) {
	live := t.TempDir()
	s := open(t, live, Options{})
	defer s.Close()
	earlier = copyDir(t, live)
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("00000001")))
	flush(t, s)
	apply(t, s, queue.Op{Kind: queue.Advance, Queue: 1, Seq: 1})
	flush(t, s)
	file := copyDir(t, live) // no flush runs now
	apply(t, s, enqueue(1, 2, durable("00000002")))
	dir = copyDir(t, live)
	if err := copyFile(file, dir, fileName); err != nil {
		t.Fatal(err)
	}
	return dir, earlier
}

func TestFilesThatDoNotFitTogetherAreRefused(t *testing.T) {
	killed, earlier := killedStore(t)
	foreign, _ := killedStore(t)
	remove := func(name string) func(string) error {
		return func(dir string) error { return os.Remove(filepath.Join(dir, name)) }
	}
	for _, c := range []struct {
		spoil func(dir string) error
		want  string
	}{
		{remove(fileName), "queues.db is missing"},
		{func(dir string) error { return os.Truncate(filepath.Join(dir, fileName), 0) }, "queues.db is empty"},
		{remove("journal.0"), "journal.0 is missing"},
		{remove("journal.1"), "journal.1 is missing"},
		{func(dir string) error { return copyFile(foreign, dir, "journal.1") }, "journal.1 belongs to another store"},
		{func(dir string) error { return copyFile(earlier, dir, fileName) }, "queues.db ends at commit 0, but the journals begin at commit 2"},
	} {
		dir := copyDir(t, killed)
		if err := c.spoil(dir); err != nil {
			t.Fatal(err)
		}
		for range 2 { // a refusal must not make the next start succeed
			if _, err := Open(dir, Options{}); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		}
		if err := errors.Join(copyFile(killed, dir, fileName), copyFile(killed, dir, "journal.0"), copyFile(killed, dir, "journal.1")); err != nil {
			t.Fatal(err)
		}
		if got, want := modelOf(t, dir), "1: 1=00000001/0 2=00000002/0\n"; got != want {
			t.Errorf("%s, then repaired: the store has %q, want %q", c.want, got, want)
		}
	}
}

func TestLostJournalsAreReportedUnlessTheStoreWasClosed(t *testing.T) {
	emptied, _ := killedStore(t)
	closed, old := copyDir(t, emptied), unpack(t, "7557758/killed")
	modelOf(t, closed)
	for _, name := range journalNames {
		err := errors.Join(os.Truncate(filepath.Join(emptied, name), 0), os.Remove(filepath.Join(closed, name)), os.Remove(filepath.Join(old, name)))
		if err != nil {
			t.Fatal(err)
		}
	}
	for dir, want := range map[string]string{emptied: "journal.0 is empty", old: "journal.0 is missing", closed: ""} {
		var log strings.Builder
		s, err := Open(dir, Options{Logf: func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }})
		if err != nil {
			t.Fatal(err)
		}
		s.Close()
		if got := log.String(); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("the log has %q, want %q", got, want)
		}
	}
}

func TestAnInstalledCopyIsPrivate(t *testing.T) {
	source, dir := open(t, t.TempDir(), Options{}), t.TempDir()
	defer source.Close()
	var copied bytes.Buffer
	_, err := source.Copy(&copied)
	path := filepath.Join(dir, "copy")
	if err := errors.Join(err, os.WriteFile(path, copied.Bytes(), 0o600), os.Chmod(path, 0o644), Install(dir, path)); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(filepath.Join(dir, fileName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v; want mode 0600", info, err)
	}
}

func TestADamagedPageDoesNotBlockClose(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	ops := append([]queue.Op{declare(1, "q", true)}, enqueues(1, 200, 500)...)
	ops[100] = enqueue(1, 100, durable("find-me!"))
	apply(t, s, ops...)
	flush(t, s)
	path := filepath.Join(dir, fileName)
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	start := int64(bytes.Index(data, []byte("find-me!")) &^ (pageSize - 1))
	for at := range int64(16) { // the page header
		corruptByte(t, path, start+at, 0, 0)
	}
	apply(t, s, dequeues(1, 200, 1)...)
	closed := make(chan error, 1)
	go func() { closed <- s.Close() }()
	await(t, "Close", func() bool { return len(closed) > 0 })
	if err := <-closed; !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}
