package broker_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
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

func (f *testCluster) wantIntactWith(messages int64) {
	f.t.Helper()
	until(f.t, "three intact members", func() bool {
		return !slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(id string) bool { s := f.all[id].Status(); return !s.Intact || !s.InSync() })
	})
	if got := f.depth(); got != messages {
		f.t.Errorf("the queue has %d messages, want %d", got, messages)
	}
}

func TestMembersRememberThatTheyLackAMessage(t *testing.T) {
	t.Parallel()
	f := newIncompleteCluster(t, "n1", "n2")
	f.start("n1", "n2")
	if f.all["n1"].Status().Intact || f.all["n2"].Status().Intact {
		t.Fatal("a member counts as intact after a restart")
	}
	f.awaitState("n1", cluster.Active, cluster.Ready)
	f.start("n3")
	f.wantIntactWith(1)
}

// The intact member cannot take over yet, so the empty one gets its snapshot from an incomplete store.
func TestASnapshotOfAnIncompleteStoreIsIncomplete(t *testing.T) {
	t.Parallel()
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
	f.wantIntactWith(1)
}

func TestAnIncompleteLeaderWithAFullDiskHandsOver(t *testing.T) {
	t.Parallel()
	f := newIncompleteCluster(t, "n1", "n2")
	f.all["n1"].full.Store(true)
	f.start("n1", "n2")
	until(t, "n1 to be elected", func() bool {
		f.all["n1"].Transfer("n1")
		return f.hasLogged("its disk is nearly full, and that of n2 is not")
	})
	f.awaitState("n2", cluster.Active)
}

func TestAClusterWhoseMembersAllLackAMessage(t *testing.T) {
	t.Parallel()
	f := newIncompleteCluster(t, "n1", "n2")
	f.corruptText("n3", "find-me!")
	f.start()
	f.wantIntactWith(0)
	if !f.hasLogged("are given up") {
		t.Error("the loss is not logged")
	}
}
