package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// A member without a leader reports why, and can be recovered only if no peer is in service or has later entries.
func TestWithoutALeader(t *testing.T) {
	all := []string{"n1", "n2", "n3", "n4", "n5"}
	if checkRecoverable(&Status{State: Stalled}, nil) == nil {
		t.Error("a member without data counts as recoverable")
	}
	for _, tt := range []struct {
		name                string
		others              []*Status
		state, why, refusal string
	}{
		{"alone", nil, Stalled, "reached; start the stopped members or reconnect them; only if they are permanently lost, run qdcluster --recover, which can lose accepted messages", "<nil>"},
		{"two of five", []*Status{{Member: "n2", Cluster: "A", State: Stalled, Votes: true, Applied: 7}}, Stalled, "--recover", "<nil>"},
		{"next to an empty member", []*Status{{Member: "n2", State: Starting}, {Member: "n3", State: Starting}}, Stalled, "--recover", "<nil>"},
		{"a peer has more entries", []*Status{{Member: "n2", Cluster: "A", State: Stalled, Applied: 8}}, Stalled, "--recover", "n2 has more"},
		{"a peer has more entries in its log", []*Status{{Member: "n2", Cluster: "A", State: Stalled, Last: 8}}, Stalled, "--recover", "n2 has later"},
		{"a peer has fewer entries of a later term", []*Status{{Member: "n2", Cluster: "A", State: Stalled, Last: 6, LastTerm: 1}}, Stalled, "--recover", "n2 has later"},
		{"a majority is up", []*Status{{Cluster: "A", State: Stalled, Votes: true}, {Cluster: "A", State: Stopped}}, Stalled, "no majority", "3 of 5"},
		{"cut off from the leader", []*Status{{Member: "n2", Cluster: "A", State: Ready, Leader: "n3", Votes: true, Members: all}}, Stalled, "no contact with n3", "is still working"},
		{"removed", []*Status{{Member: "n2", Cluster: "A", State: Active, Votes: true, Members: all[1:]}}, Removed, "--add n1 at the router of n2", "is still working"},
		{"another was recovered", []*Status{{Member: "n2", Cluster: "B", State: Active}}, Stalled, "--add n1 at the router of n2", "is still working"},
	} {
		self := &Status{Member: "n1", Cluster: "A", State: Stalled, Last: 7, Members: all}
		if state, why := diagnoseLeaderless(self, tt.others, nil); state != tt.state || !strings.Contains(why, tt.why) {
			t.Errorf("%s: it is %s: %s, want %s: %s", tt.name, state, why, tt.state, tt.why)
		}
		if err := checkRecoverable(self, tt.others); !strings.Contains(fmt.Sprint(err), tt.refusal) {
			t.Errorf("%s: checkRecoverable returned %v, want %s", tt.name, err, tt.refusal)
		}
	}
}

// A store that is older than the snapshot lacks entries that Raft would not apply again.
func TestStoreOlderThanItsSnapshot(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	m.fsm.mark = mark{Cluster: "A", Index: 7}
	at, _ := m.fsm.Snapshot()
	to, _ := snapshotStore{m.fsm}.Create(1, 9, 1, raft.Configuration{}, 1, nil)
	if err := errors.Join(at.Persist(to), to.Close(), m.checkConsistency()); err != nil {
		t.Error(err)
	}
	m.fsm.mark.Index = 6
	if first, _ := m.firstUnapplied(); first != 7 || m.checkConsistency() == nil {
		t.Errorf("the first unapplied entry is %d, want 7; the consistency check returns %v, want an error", first, m.checkConsistency())
	}
}

// A placeholder entry from GetLog is never stored.
func TestPlaceholderIsNotStored(t *testing.T) {
	w := &guardedLog{m: new(Member)}
	if err := w.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand}); err == nil {
		t.Error("StoreLog accepted a placeholder entry")
	}
}
