package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

func frameWith(k kind, content string) []byte {
	return finishFrame(append(beginFrame(nil, k, 1, 1), content...), 0)
}

// newerFrames are intact frames that only a later release could have written.
var newerFrames = map[string][]byte{
	"version":          appendVersion(nil, format.Queues+1),
	"operation":        frameWith('Z', ""),
	"message flag":     frameWith(frameMessage, "\x80\x04\x00\x00\x00"),
	"definition":       frameWith(frameDeclare, `{"Version":99,"Name":"q"}`),
	"definition field": frameWith(frameSet, `{"Name":"q","Colour":1}`),
	"broker's record":  frameWith(frameDeclare, `{"Name":"$qd.ledger","Role":5,"Feed":{"Queue":99}}`),
}

func TestCheckTellsNewerFromDamaged(t *testing.T) {
	for name, f := range newerFrames {
		if err := check(f); !errors.Is(err, errNewer) || errors.Is(err, ErrDamaged) {
			t.Errorf("newer %s: got %v", name, err)
		}
	}
	flipped := frameWith('Z', "")
	flipped[2] ^= 1
	for name, f := range map[string][]byte{
		"checksum": flipped, "length": frameWith(frameDequeue, "")[:5], "message": frameWith(frameMessage, ""),
		"definition": frameWith(frameDeclare, "{"), "flow": frameWith(frameFlow, "x"), "mark": frameWith(frameMark, "m"),
	} {
		if err := check(f); !errors.Is(err, ErrDamaged) || errors.Is(err, errNewer) {
			t.Errorf("damaged %s: got %v", name, err)
		}
	}
}

func TestUncheckedOperationsFailTheStoreWithoutEffect(t *testing.T) {
	for name, f := range newerFrames {
		dir := t.TempDir()
		s := open(t, dir, Options{})
		replicate(t, s, "before", declare(1, "q", true))
		done := make(chan error, 1)
		s.Replicate(append(AppendOps(nil, []queue.Op{enqueue(1, 1, durable("00000001"))}), f...), []byte("after"), func(err error) { done <- err })
		if err := <-done; !errors.Is(err, errNewer) {
			t.Errorf("%s: got %v, want ErrNewer", name, err)
		}
		s.Close()
		if got := modelOf(t, dir); got != "1:\n" {
			t.Errorf("%s: the store has %q", name, got)
		}
	}
}

func TestANewerJournalIsRefusedAndKept(t *testing.T) {
	for name, f := range newerFrames {
		dir := t.TempDir()
		s := open(t, dir, Options{})
		apply(t, s, declare(1, "q", true))
		crashed := copyDir(t, dir)
		s.Close()
		path := filepath.Join(crashed, "journal.0")
		journal, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		copy(journal[pageSize:], sealCommit(append(make([]byte, commitHeaderSize), f...), binary.BigEndian.Uint64(journal), 2, 1))
		if err := os.WriteFile(path, journal, 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := Open(crashed, Options{}); !errors.Is(err, errNewer) {
				t.Errorf("%s: got %v, want ErrNewer", name, err)
			}
		}
		if after, _ := os.ReadFile(path); !bytes.Equal(after, journal) {
			t.Errorf("%s: the journal has changed", name)
		}
	}
}

// An older release must refuse the directory by the version in the file, because it may misread newer journals.
func TestANewerCommitRaisesTheVersionOfTheFile(t *testing.T) {
	dir := t.TempDir()
	s := &Store{dir: dir, opt: Options{}.withDefaults(dir)}
	c, err := s.open()
	if err != nil {
		t.Fatal(err)
	}
	c.trackAppended(nil, appendVersion(nil, format.Queues+1))
	if err := errors.Join(c.commit([]batch{{ops: []queue.Op{declare(1, "q", true)}}}), s.closeFiles()); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, Options{}); !errors.Is(err, errNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}

func TestAFileWithANewerRecordIsRefusedAndKept(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true))
	s.Close()
	path, later := filepath.Join(dir, "queues.db"), &queue.Definition{Name: "$qd.ledger", Durable: true}
	later.MakeRecord(format.Records + 1)
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketQueues).Put(queueKey(2), frame(appendQueue(nil, 2, &queueRecord{Definition: later})).record())
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	before, _ := os.ReadFile(path)
	if _, err := Open(dir, Options{}); !errors.Is(err, errNewer) || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), later.Name) {
		t.Errorf("got %v, want ErrNewer with the record's name", err)
	}
	if after, _ := os.ReadFile(path); !bytes.Equal(after, before) {
		t.Error("the file has changed")
	}
}
