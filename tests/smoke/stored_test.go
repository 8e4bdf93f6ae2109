package smoke

import (
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// The fixtures have format 5, and were written by qdrouterd of release 17d9b453. Its file had the queue archive and a template for jobs.
// The other queues, the topic and its subscriptions were created by requests. Each address got the durable message NAME-early, and two got
// a large one. After the journal had been flushed, each got NAME-late. Then the router was killed, or it was stopped with a message that
// lacked the durable flag.
func TestDataOfRelease17d9b453OpensWhole(t *testing.T) {
	for _, fixture := range []string{"stopped", "killed"} {
		t.Run(fixture, func(t *testing.T) {
			t.Parallel()
			store := Section("broker", Attributes{"name": "broker", "dataDir": unpackStore(t, "17d9b453/"+fixture)})
			r := Standalone(t, store, QueueSection("archive"), Section("queueTemplate", Attributes{"prefix": "jobs"}))
			Start(r)
			r.Process.Terminate(t) // the second start reads the store as this release has left it
			Start(r)

			agent := r.Agent(t)
			agent.Await("queue", "strict", Attributes{"countReleases": "always", "maxDeliveryAttempts": 1})
			agent.Await("topic", "prices", Attributes{"countReleases": "never"})
			agent.Await("queue", "outbox", Attributes{"forwardTo": "inbox", "msgDepth": 3})
			agent.MustCreate("queue", "inbox", nil)
			agent.MustCreate("queue", "shop-prices", nil)

			small := func(name string) []string { return []string{name + "-early", name + "-late"} }
			withLarge := func(name string) []string {
				return []string{name + "-early", strings.Repeat(name+"-large ", 25_000), name + "-late"}
			}
			want := map[string][]string{
				"strict": small("strict"), "jobs.1": small("jobs.1"), "prices::audit": withLarge("prices"),
				"archive": small("relay"), "inbox": withLarge("outbox"), "shop-prices": withLarge("prices"), // these are forwarded
			}
			if fixture == "stopped" {
				want["strict"] = []string{"strict-early", "unflagged", "strict-late"}
			}
			for address, bodies := range want {
				l := r.Connect(t).Receiver(address)
				l.Grant(len(bodies))
				l.Expect(bodies...)
				l.ExpectOnly()
			}
		})
	}
}

// unpackStore returns a data directory with the files of one of the store's fixtures.
func unpackStore(t *testing.T, fixture string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"queues.db", "journal.0", "journal.1"} {
		packed, err := gzip.NewReader(strings.NewReader(rig.ReadFile(t, filepath.Join("broker/store/testdata", fixture, name+".gz"))))
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(packed)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
