package broker_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/testkit/testsize"
)

// corruptText changes one bit of a text in the store of a stopped member.
func (f *testCluster) corruptText(id, text string) {
	f.t.Helper()
	path := filepath.Join(f.all[id].dir, "queues.db")
	data, _ := os.ReadFile(path)
	wrong := []byte(text)
	wrong[0] ^= 1
	mustSucceed(f.t, os.WriteFile(path, bytes.ReplaceAll(data, []byte(text), wrong), 0o600))
}

// newIncompleteCluster returns three stopped members with one message, which some have quarantined while the others were down.
func newIncompleteCluster(t *testing.T, damaged ...string) *testCluster {
	f := newTestCluster(t, 3)
	f.start()
	f.put(&amqp.Message{Body: "find-me!" + strings.Repeat("y", 3000)})
	q, _ := f.leader().Queue("q")
	q.Definition.Lifetime = queue.WithoutLinksOrMessages // a leader that lacks the message must not delete the queue
	mustSucceed(t, f.leader().UpdateFor("", q.Definition))
	f.awaitEqualDigests()
	for id := range f.all {
		f.stop(id)
	}
	for _, id := range damaged {
		f.corruptText(id, "find-me!")
	}
	f.start(damaged...)
	for _, id := range damaged {
		until(t, id+" to quarantine the message", func() bool {
			f.all[id].Transfer(id)
			return f.all[id].StoreStats().Damaged > 0
		})
	}
	for _, id := range damaged {
		f.stop(id)
	}
	return f
}

func (f *testCluster) awaitIntact() {
	f.t.Helper()
	until(f.t, "three intact members", func() bool {
		return !slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(id string) bool { s := f.all[id].Status(); return !s.Intact || !s.InSync() })
	})
}

func (f *testCluster) wantMessageBack() {
	f.t.Helper()
	if f.awaitIntact(); f.depth() != 1 {
		f.t.Errorf("the queue has %d messages", f.depth())
	}
}

func TestMembersRememberThatTheyLackAMessage(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newIncompleteCluster(t, "n1", "n2")
		for id, want := range map[string]bool{"n1": true, "n3": false} {
			if r, err := cluster.Inspect(f.all[id].dir); err != nil || strings.Contains(r.String(), "incomplete") != want {
				t.Errorf("the report on %s is %v, %v", id, r, err)
			}
		}
		f.start("n1", "n2")
		if f.all["n1"].Status().Intact || f.all["n2"].Status().Intact {
			t.Fatal("a member counts as intact after a restart")
		}
		if f.depth() != 0 {
			t.Fatal("the leader has the message")
		}
		if err := f.leader().Delete("q", true, false); !strings.Contains(fmt.Sprint(err), "cannot tell") {
			t.Errorf("a deletion with ifEmpty gives %v", err)
		}
		if err := f.all["n1"].Backup(t.Context(), backupfile.Header{}, io.Discard); !strings.Contains(fmt.Sprint(err), "has quarantined") {
			t.Errorf("a backup gives %v", err)
		}
		f.start("n3")
		f.wantMessageBack()
	})
}

// The intact member cannot take over yet, so the empty one gets its snapshot from an incomplete store.
func TestASnapshotOfAnIncompleteStoreIsIncomplete(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newIncompleteCluster(t, "n1", "n2")
		f.all["n2"].dir = t.TempDir()
		f.all["n3"].full.Store(true)
		f.start("n1", "n3") // only n1 has the latest entries
		f.awaitState("n1", cluster.Active)
		f.start("n2")
		f.awaitState("n2", cluster.Ready)
		f.stop("n3")
		f.stop("n2")
		f.start("n2")
		if f.all["n2"].Status().Intact {
			t.Fatal("the receiver of the snapshot counts as intact")
		}
		f.all["n3"].full.Store(false)
		f.start("n3")
		f.wantMessageBack()
	})
}

func TestAnIncompleteLeaderWithAFullDiskHandsOver(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newIncompleteCluster(t, "n1", "n2")
		f.all["n1"].full.Store(true)
		f.start("n1", "n2")
		until(t, "n1 to be elected", func() bool {
			f.all["n1"].Transfer("n1")
			return f.hasLogged("its disk is nearly full, and that of n2 is not")
		})
		f.awaitState("n2", cluster.Active)
	})
}

func TestAClusterWhoseMembersAllLackAMessage(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newIncompleteCluster(t, "n1", "n2")
		f.corruptText("n3", "find-me!")
		f.start()
		f.awaitIntact()
		if !f.hasLogged("quarantined messages are lost") {
			t.Error("the loss is not logged")
		}
	})
}

func TestADetachedStoreIsTheReference(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := newIncompleteCluster(t, "n1", "n2").all["n1"].dir
		before, err := cluster.MarkClean(dir)
		mustSucceed(t, err)
		if after, err := cluster.Inspect(dir); err != nil || !before.Incomplete || after.Incomplete {
			t.Errorf("the store was incomplete: %v, and is now: %v, %v", before.Incomplete, after.Incomplete, err)
		}
	})
}

// A member that still counted as damaged could not replace one that is damaged later.
func TestMembersAreIntactOnceTheirCorruptMessageIsGone(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		half := strings.Repeat("y", 1<<20) // no leader reads a message of this size when it starts
		f.put(&amqp.Message{Body: half + "find-me!" + half})
		f.awaitEqualDigests()
		for id := range f.all {
			f.stop(id)
		}
		for id := range f.all {
			f.corruptText(id, "find-me!")
		}
		f.start()
		if leader := f.awaitHealthy(); f.depth() != 1 || f.all[leader].Status().Intact {
			t.Fatalf("the leader has the status %+v", f.all[leader].Status())
		}
		if err := f.leader().Delete("q", true, false); !strings.Contains(fmt.Sprint(err), "has 1 message") {
			t.Errorf("a leader that lacks no message answers %v", err)
		}
		mustSucceed(t, f.leader().Delete("q", false, false))
		f.awaitIntact()
	})
}
