package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
)

// QUEUE 13.7
func TestNewListCannotBootstrapACluster(t *testing.T) {
	t.Parallel()
	absent := listenLocally(t)
	absent.Close()
	o := optionsWithPeer(t, t.TempDir(), absent.Addr().String())
	m := startMember(t, o)
	defer m.Close()
	if _, err := m.PrepareListed(o.Members[1:], 0); err == nil || !slices.Equal(m.peers(), o.Members) {
		t.Errorf("a list with only the member itself gives the error %v and the members %v", err, m.peers())
	}
}

// QUEUE 13.7: A, B and D are running. B has moved since it joined, and the list lacks D.
func TestNewListKeepsTheAddressesOfRunningMembers(t *testing.T) {
	servers := []raft.Server{{ID: "A", Address: "a:1"}, {ID: "B", Address: "old:1"}, {ID: "C", Address: "c:1"}, {ID: "D", Address: "d:1"}}
	a, b, c := Peer{"A", "a:1"}, Peer{"B", "b:1"}, Peer{"C", "c:1"}
	for _, tt := range []struct {
		name    string
		next    []Peer
		refusal string
	}{
		{"a new member", []Peer{a, b, c, {"E", "e:1"}}, ""},
		{"a member that has joined", []Peer{a, b, c, {"D", "d:1"}}, ""},
		{"a silent member moves", []Peer{a, b, {"C", "new:1"}}, ""},
		{"a silent member is left out", []Peer{a, b}, ""},
		{"a wrong address", []Peer{a, {"B", "b:2"}, c}, "running member B from b:1 to b:2"},
		{"a wrong address for a member that has joined", []Peer{a, b, c, {"D", "d:2"}}, "running member D from d:1 to d:2"},
		{"only the outdated address of the log remains", []Peer{a, c}, "running member B from b:1 to old:1"},
	} {
		err := newMemberList([]Peer{a, b, c}, 0).checkAddresses(newMemberList(tt.next, 0), servers, []string{"A", "B", "D"})
		if (err == nil) != (tt.refusal == "") || !strings.Contains(fmt.Sprint(err), tt.refusal) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.refusal)
		}
	}
}

// QUEUE 13.7
func TestStoppedMemberKeepsItsRaftConfiguration(t *testing.T) {
	t.Parallel()
	s := startSolo(t, t.TempDir(), store.Options{})
	s.term(t)
	members := s.peers()
	commit, err := s.PrepareListed(append(s.Listed(), Peer{"other", "127.0.0.1:1"}), 0)
	noError(t, err)
	commit()
	if address, _ := s.ServerAddr("other"); address != "127.0.0.1:1" || !slices.Equal(s.peers(), members) {
		t.Errorf("the listed router has the address %q, and the members are %v, want %v", address, s.peers(), members)
	}
	noError(t, s.As("").Stop(s.opt.Member))
	if state := s.Status().State; state != Stopped || !slices.Equal(s.peers(), members) {
		t.Errorf("the member is %s, and the members are %v, want %v", state, s.peers(), members)
	}
}
