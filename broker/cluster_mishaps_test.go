package broker_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"qdrouter/broker/cluster"
)

// A member that cannot install a received snapshot fails, and installs it at its next start.
func TestSnapshotThatCannotBeInstalled(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 2)
		obstacle := filepath.Join(f.all["n2"].dir, "snapshot.json.new")
		if err := os.MkdirAll(filepath.Join(obstacle, "content"), 0o700); err != nil { // an empty directory would be removed
			t.Fatal(err)
		}
		f.start()
		f.awaitState("n2", cluster.Failed)
		f.stop("n2")
		os.RemoveAll(obstacle)
		f.start("n2")
		f.sendOne(newLedger(), 1)
		f.awaitEqualDigests()
	})
}

// A member with a full disk does not count towards the quorum that must remain after a removal.
func TestRemoveBesideAFullDisk(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.awaitEqualDigests()
		m := f.all["n3"]
		m.injectAt(stepLog, func() error { return syscall.ENOSPC })
		until(t, "a follower with a full disk", func() bool {
			s := m.Status()
			return (s.Full && s.State == cluster.Ready) || s.State == cluster.Failed // an election meanwhile makes it fail
		})
		until(t, "the refusal", func() bool {
			err := f.all["n1"].As("").Remove("n2")
			return err != nil && strings.Contains(err.Error(), "1 of 2")
		})
		if s := f.all["n1"].Status(); len(s.Members) != 3 {
			t.Errorf("the members are %v", s.Members)
		}
	})
}

// Adding a member that does not answer fails with that reason.
func TestAddOfASilentMember(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		silent, err := listen(t)
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		f := newTestCluster(t, 1)
		f.start()
		until(t, "the reason", func() bool {
			err := f.all["n1"].As("").Add("n2", silent.Addr().String())
			return err != nil && strings.Contains(err.Error(), "n2 must be running at")
		})
	})
}

// Leadership is not transferred to a non-voter.
func TestTransferToAMemberThatCatchesUp(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 2)
		f.known = f.peers[:1]
		f.start("n1")
		f.awaitState("n1", cluster.Active)
		f.mu.Lock()
		f.cut[[2]string{"n1", "n2"}] = true // n2 can ask to join, but receives no entries
		f.mu.Unlock()
		f.known = f.peers
		f.start("n2")
		until(t, "the refusal", func() bool {
			err := f.all["n1"].Transfer("n2")
			return err != nil && strings.Contains(err.Error(), "before it has caught up")
		})
	})
}
