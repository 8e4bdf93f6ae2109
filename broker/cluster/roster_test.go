package cluster

import (
	"errors"
	"slices"
	"testing"

	"qdrouter/broker/store"
)

// QUEUE 13.7
func TestListIsReplacedBeforeTheBootstrap(t *testing.T) {
	t.Parallel()
	absent := listenLocally(t)
	absent.Close()
	o := optionsWithPeer(t, t.TempDir(), absent.Addr().String())
	m := startMember(t, o)
	defer m.Close()
	if err := m.SetListed([]Peer{{"n2", "elsewhere:1"}}, 0); !errors.Is(err, ErrOwnAddress) || !slices.Equal(m.peers(), o.Members) {
		t.Errorf("a new own address gives the error %v and the members %v", err, m.peers())
	}
	noError(t, m.SetListed(o.Members[1:], 0))
	eventually(t, "a cluster of the new list", func() bool { return slices.Equal(m.Status().Members, []string{"n2"}) })
}

// QUEUE 13.7
func TestStoppedMemberKeepsItsRaftConfiguration(t *testing.T) {
	t.Parallel()
	s := startSolo(t, t.TempDir(), store.Options{})
	s.term(t)
	members := s.peers()
	noError(t, s.SetListed(append(s.Listed(), Peer{"other", "127.0.0.1:1"}), 0))
	if address, _ := s.ServerAddr("other"); address != "127.0.0.1:1" || !slices.Equal(s.peers(), members) {
		t.Errorf("the listed router has the address %q, and the members are %v, want %v", address, s.peers(), members)
	}
	noError(t, s.Stop(s.opt.Member))
	if state := s.Status().State; state != Stopped || !slices.Equal(s.peers(), members) {
		t.Errorf("the member is %s, and the members are %v, want %v", state, s.peers(), members)
	}
}
