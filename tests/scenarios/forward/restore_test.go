package forward

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.10: a backup has a backlog. The link forwards that and a later message, and then the site is restored.
func TestRestoredSourceRepeatsNoBacklog(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		n := start(t, []string{outbox}, orders)
		n.put(0, 1)
		n.awaitOutbox(0)
		unblock := t.Network.Block(n.source.Uplink)
		n.put(1, 10)
		time.Sleep(time.Second)
		process, backup := n.source.Host().Process.(*SimProcess), filepath.Join(t.Scratch, "backup")
		b := process.Broker("broker")
		must(backupfile.Save(backup, false, func(w io.Writer) error { return b.Backup(t.Context(), backupfile.Header{}, w) }))
		unblock()
		n.put(10, 11)
		n.awaitOutbox(0)
		source := n.source.Host()
		source.Process.Terminate(t)
		found, _ := filepath.Glob(process.Data + "/*/queues.db")
		dir := filepath.Dir(append(found, process.Data+"/queues.db")[0])
		must(os.RemoveAll(dir))
		_, _, err := store.Restore(backup, dir)
		must(err)
		Start(source)
		time.Sleep(time.Minute)
		n.expect(Numbers(0, 11)...)
	})
}
