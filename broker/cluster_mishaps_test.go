package broker_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"qdrouter/broker/cluster"
)

// A member does not go on beside a copy that it has got and could not put in place. It does that at its next start.
func TestCopyThatIsNotPutInPlace(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 2)
	obstacle := filepath.Join(f.all["n2"].dir, "snapshot.json.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	f.start()
	f.state("n2", cluster.Failed)
	f.stop("n2")
	os.Remove(obstacle)
	f.start("n2")
	f.sendOne(newLedger(), 1)
	f.agree()
}

// A member that stores nothing does not stand in for one that is to be removed.
func TestRemoveBesideAFullDisk(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	f.start()
	f.agree()
	m := f.all["n3"]
	m.at(stepLog, func() error { return syscall.ENOSPC })
	until(t, "a follower without room", func() bool {
		s := m.Status()
		return s.Full && s.State == cluster.Ready || s.State == cluster.Failed // by an election meanwhile
	})
	until(t, "the refusal", func() bool {
		err := f.all["n1"].Remove("n2")
		return err != nil && strings.Contains(err.Error(), "1 of 2")
	})
	if s := f.all["n1"].Status(); len(s.Members) != 3 {
		t.Errorf("the members are %v", s.Members)
	}
}

// Who adds a member that says nothing hears that this is the reason.
func TestAddOfASilentMember(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	f := newFleet(t, 1)
	f.start()
	until(t, "the reason", func() bool {
		err := f.all["n1"].Add("n2", silent.Addr().String())
		return err != nil && strings.Contains(err.Error(), "n2 has to run at")
	})
}

// The lead is not given up for a member that has no vote yet.
func TestTransferToAMemberThatCatchesUp(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 2)
	f.known = f.peers[:1]
	f.start("n1")
	f.state("n1", cluster.Active)
	f.mu.Lock()
	f.cut[[2]string{"n1", "n2"}] = true // it can ask to join, and gets nothing
	f.mu.Unlock()
	f.known = f.peers
	f.start("n2")
	until(t, "the refusal", func() bool {
		err := f.all["n1"].Transfer("n2")
		return err != nil && strings.Contains(err.Error(), "before it has caught up")
	})
}
