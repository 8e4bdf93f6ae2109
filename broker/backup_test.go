package broker_test

import (
	"io"
	"path/filepath"
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/testkit/testsize"
)

// takeBackup backs a broker up, and returns a dataDir restored from that.
func takeBackup(t *testing.T, b *broker.Broker) (dir string) {
	t.Helper()
	path, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	mustSucceed(t, backupfile.Save(path, false, func(w io.Writer) error { return b.Backup(t.Context(), backupfile.Header{}, w) }))
	_, _, err := store.Restore(path, dir)
	mustSucceed(t, err)
	return dir
}

// Whichever site is restored, the bridge stops at the next event instead of continuing with replicas that differ.
func TestABridgeNoticesARestoredSite(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, restored := range []string{"source", "replica"} {
		t.Run(restored, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				source, replica, addr, _, l := twoSites(t, broker.Options{Dir: t.TempDir()}, broker.Options{Dir: t.TempDir()})
				fillEach(t, addr, "queue-a", 1, 3)
				caughtUp(t, source, replica)
				sourceDir, replicaDir := takeBackup(t, source), takeBackup(t, replica)
				fillEach(t, addr, "queue-a", 4, 6)
				caughtUp(t, source, replica)
				disconnectBridge(t, source, l)

				want := int64(7)
				if restored == "source" {
					source, addr = start(t, broker.Options{Dir: sourceDir})
					want = 4
				} else {
					replica, _ = start(t, broker.Options{Dir: replicaDir})
				}
				fillEach(t, addr, "queue-a", 7, 7)
				bridgePathTo(t, replica, addr)
				until(t, "the gap", func() bool { return bridgeState(replica).State == broker.BridgeGap })
				mustSucceed(t, replica.ResumeBridge("bridge"))
				equal(t, source, replica, "queue-a")
				if got := depth(replica, "queue-a"); got != want {
					t.Errorf("the replica has %d messages, want %d", got, want)
				}
			})
		})
	}
}
