package broker_test

import (
	"os"
	"path/filepath"
	"testing"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
)

func (f *testCluster) awaitResync(id string) {
	f.t.Helper()
	until(f.t, "the quarantine at "+id, func() bool { return cluster.HasLog(filepath.Join(f.all[id].dir, "_cluster.bak.0001")) })
	f.awaitHealthy()
}

// n3 is restored from a backup and forms a majority with n2, which was down. The store of n1 then has entries that the cluster
// has replaced, and must not cost the messages that were accepted afterwards.
func TestStoreThatContradictsTheClusterIsReplaced(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.sendOne(newLedger(), 1)
		f.awaitEqualDigests()
		f.stop("n3")
		backup := t.TempDir()
		if err := os.CopyFS(backup, os.DirFS(f.all["n3"].dir)); err != nil {
			t.Fatal(err)
		}
		f.stop("n2")
		f.start("n3")
		for range 20 {
			f.sendOne(newLedger(), 1)
		}
		lost := f.all["n1"].Status()
		until(t, "the lost entries in the store", func() bool {
			notes := f.all["n1"].Status().Notes
			return len(notes) > 0 && notes[len(notes)-1].Index > lost.Last
		})
		term := f.all["n1"].Status().Term
		f.stop("n3")
		f.stop("n1")
		f.all["n3"].dir = backup
		f.start("n2", "n3")
		until(t, "a term that n1 has not seen", func() bool {
			s := f.all["n2"].Status()
			f.all["n2"].Transfer(map[string]string{"n2": "n3", "n3": "n2"}[s.Leader])
			return s.Term > term+1 && s.Leader != ""
		})
		f.sendOne(newLedger(), 1)
		f.start("n1")
		f.awaitResync("n1")
		until(t, "n1 leading", func() bool { f.all["n1"].Transfer("n1"); return f.all["n1"].Status().State == cluster.Active })
		until(t, "the two messages of the majority", func() bool { return f.depth() == 2 })
	})
}

func TestMemberWithDamagedPagesResynchronizes(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, victim := range []string{"stopped member", "follower", "leader"} {
		t.Run(victim, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T) {
				f := newTestCluster(t, 3)
				f.start()
				l := newLedger()
				f.storeEverywhere(l, 5, 2000)
				m := f.all[f.awaitHealthy()]
				if victim != "leader" {
					m = f.all[f.otherMember(m.id)]
				}
				if victim == "stopped member" {
					f.stop(m.id)
				}
				file, err := os.OpenFile(filepath.Join(m.dir, "queues.db"), os.O_WRONLY, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer file.Close()
				if _, err := file.WriteAt(make([]byte, 1<<20), 8192); err != nil { // all pages after the two headers
					t.Fatal(err)
				}
				if victim == "stopped member" {
					f.start(m.id)
				}
				f.awaitResync(m.id)
				until(t, "its leadership", func() bool { m.Transfer(m.id); return m.Status().State == cluster.Active })
				f.startLoad(l, 0, 1)()
			})
		})
	}
}
