package store

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"qdrouter/broker/queue"
)

// unpack returns a data directory with the files of a fixture in testdata.
func unpack(t *testing.T, fixture string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"queues.db", "journal.0", "journal.1"} {
		packed, err := os.ReadFile(filepath.Join("testdata", fixture, name+".gz"))
		if err != nil {
			t.Fatal(err)
		}
		r, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// The fixtures were written by qdrouterd of release 7557758. It received early-0 to early-5 and early-large, of which
// the first was accepted and the second rejected. After the journal had been flushed it received late-0 and
// late-large, early-2 was accepted, and a delivery of early-3 failed. Then it was stopped, or killed with these last
// changes in the journal only. The body of each message repeats its name.
func TestDataOfRelease7557758OpensWhole(t *testing.T) {
	want := []string{
		"queue dead",
		"early-1: priority 4, failed 0, expires false",
		"queue orders",
		"duplicate id", "duplicate id", "duplicate id",
		"early-3: priority 4, failed 1, expires false",
		"early-4: priority 4, failed 0, expires false",
		"early-5: priority 4, failed 0, expires false",
		"early-large: priority 4, failed 0, expires true",
		"late-0: priority 1, failed 0, expires false",
		"late-large: priority 4, failed 0, expires false",
	}
	for _, fixture := range []string{"7557758/stopped", "7557758/killed"} {
		t.Run(fixture, func(t *testing.T) {
			dir := unpack(t, fixture)
			for range 2 { // the second time, as this release has left it
				s := open(t, dir, Options{Memory: 1 << 20})
				if got := describeFixture(t, s); !slices.Equal(got, want) {
					t.Errorf("got  %q\nwant %q", got, want)
				}
				if n := s.Stats().Damaged; n > 0 {
					t.Errorf("%d records count as damaged", n)
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func describeFixture(t *testing.T, s *Store) []string {
	queues := map[string][]string{}
	var name string
	err := s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			switch m, d := op.Message, op.Definition; op.Kind {
			case queue.Declare:
				name = d.Name
				queues[name] = []string{"queue " + name}
				if name == "orders" && (d.MaxCount != 1234 || d.Priorities != 10 || d.DuplicateWindow != 100 ||
					d.DeadLetterAddress != "dead" || d.MaxDeliveryAttempts != 5) {
					t.Errorf("the definition is %+v", *d)
				}
			case queue.Remember:
				queues[name] = append(queues[name], "duplicate id")
			case queue.Enqueue:
				id, size := regexp.MustCompile(`(early|late)-(\d|large)`).Find(m.Payload), 100
				if bytes.HasSuffix(id, []byte("large")) {
					size = 300_000
				}
				if !bytes.HasSuffix(m.Payload, bytes.Repeat(id, size)[:size]) {
					t.Errorf("the body of %s has changed", id)
				}
				queues[name] = append(queues[name],
					fmt.Sprintf("%s: priority %d, failed %d, expires %v", id, m.Priority, m.DeliveryCount, m.Expires != 0))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(queues["dead"], queues["orders"])
}
