package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

func TestRepeatedRefusalIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const refusal = "member n1 belongs to another cluster"
	var answer atomic.Value
	answer.Store(fmt.Sprintf(`{"Error":%q}`, refusal))
	var lines atomic.Int64
	o := optionsWithPeer(t, t.TempDir(), scriptedPeer(t, &answer))
	o.Logf = func(format string, args ...any) {
		if strings.Contains(fmt.Sprintf(format, args...), refusal) {
			lines.Add(1)
		}
	}
	m := startMember(t, o)
	defer m.Close()
	for range 20 {
		m.pollPeers()
	}
	if lines.Load() != 1 || !strings.Contains(m.Status().Why, refusal) || m.Others()[0].Why != refusal {
		t.Errorf("%d log lines, own reason %q, reason of n1 %q; want one line and the refusal in both reasons", lines.Load(), m.Status().Why, m.Others()[0].Why)
	}
}

func TestIdleConnectionsDoNotLockMembersOut(t *testing.T) {
	t.Parallel()
	m := startMember(t, optionsWithPeer(t, t.TempDir(), listenLocally(t).Addr().String()))
	defer m.Close()
	for range maxHandshakes + 10 {
		c, err := net.Dial("tcp", m.address())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	if got := exchange(t, m, `{"Name":"c","Member":"n1","Want":"status"}`); !strings.Contains(got, `"Status"`) {
		t.Errorf("a member got %q, want a status", got)
	}
	m.handshakes.mu.Lock()
	defer m.handshakes.mu.Unlock()
	if n := len(m.handshakes.conns); n >= maxHandshakes {
		t.Errorf("%d connections are waiting", n)
	}
}

// After the peer has closed its connections, as in a restart, a request for a vote still reaches it.
func TestVoteSurvivesDeadPooledConnections(t *testing.T) {
	t.Parallel()
	m := startIdleLeader(t)
	own := &raftConns{m: m, open: map[net.Conn]struct{}{}}
	peer := m.newRedialer(raft.NewNetworkTransport(own.newLayer(), maxPool, handshakeTimeout, io.Discard))
	defer peer.Close()
	defer own.closeAll()
	request := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	for i := range 3 {
		if err := peer.RequestVote("n2", raft.ServerAddress(m.address()), request, new(raft.RequestVoteResponse)); err != nil {
			t.Errorf("request %d: %v", i, err)
		}
		m.raftConns.closeAll()
	}
}

// startIdleLeader starts a cluster of one member that runs no broker, and waits until it is the leader.
func startIdleLeader(t *testing.T) *Member {
	t.Helper()
	o := optionsWithPeer(t, t.TempDir(), "")
	o.Members = o.Members[1:]
	o.Lead = func(ctx context.Context, term *Term) {
		<-ctx.Done()
		term.Close()
	}
	m := startMember(t, o)
	t.Cleanup(func() { m.Close() })
	eventually(t, "a leader", func() bool { return m.Status().State == Active })
	return m
}

func TestRemoveOfANonMemberFails(t *testing.T) {
	t.Parallel()
	m := startIdleLeader(t)
	if err := m.As("").Remove("n9"); !strings.Contains(fmt.Sprint(err), "nothing was removed") {
		t.Errorf("got %v", err)
	}
}

// startBesideScriptedPeer starts a member n2 that has founded a cluster with n9, and has no leader because n9 does not vote.
func startBesideScriptedPeer(t *testing.T, answer *atomic.Value) *Member {
	t.Helper()
	answer.Store(`{"Status":{"Member":"n9","State":"STARTING"}}`) // the lowest id founds the cluster
	o := optionsWithPeer(t, t.TempDir(), scriptedPeer(t, answer))
	o.Members[0].ID = "n9"
	m := startMember(t, o)
	t.Cleanup(func() { m.Close() })
	eventually(t, "Raft", func() bool { return m.Status().Logged })
	return m
}

func TestAMemberOfAnotherClusterIsNoPeer(t *testing.T) {
	t.Parallel()
	var answer atomic.Value
	m := startBesideScriptedPeer(t, &answer)
	answer.Store(`{"Status":{"Member":"n9","Cluster":"theirs","State":"ACTIVE","Intact":true,"Compacting":true}}`)
	if got := m.pollPeers(); len(got) != 0 {
		t.Errorf("it has the peer %+v", got[0])
	}
	eventually(t, "the turn to compact", func() bool { _, ok := m.compaction.take(); return ok })
}

// A refusal without a commit index may come from another cluster, so only the status shows it.
func TestOnlyAConfirmedRefusalStopsAMember(t *testing.T) {
	t.Parallel()
	var answer atomic.Value
	m := startBesideScriptedPeer(t, &answer)
	answer.Store(`{"Error":"unknown","Unlisted":true}`)
	eventually(t, "the state", func() bool { return m.Status().State == Removed })
	monitor := serviceMonitor{m: m, wasRemoved: true}
	if monitor.check(nil); m.failure() != nil {
		t.Errorf("the member has stopped: %v", m.failure())
	}
	answer.Store(`{"Error":"unknown","Unlisted":true,"Committed":5}`)
	eventually(t, "the end of Raft", func() bool { return !m.Status().Logged })
}

// Only a member's own cluster can tell it that it was removed.
func TestARefusalOfAnotherClusterIsNoRemoval(t *testing.T) {
	t.Parallel()
	o := optionsWithPeer(t, t.TempDir(), "")
	o.Members = o.Members[1:]
	o.Authorize = func(context.Context, net.Conn, string) error {
		return errors.New("the certificate is for another host")
	}
	o.Lead = func(ctx context.Context, term *Term) {
		<-ctx.Done()
		term.Close()
	}
	m := startMember(t, o)
	defer m.Close()
	eventually(t, "a commit", func() bool { s := m.Status(); return s.State == Active && s.Committed > 0 })
	for cluster, want := range map[[2]string]bool{{"c", m.clusterID()}: true, {"c", "other"}: false, {"d", m.clusterID()}: false} {
		var r reply
		noError(t, json.Unmarshal([]byte(exchange(t, m, fmt.Sprintf(`{"Name":%q,"Cluster":%q,"Member":"n1","Want":"status"}`, cluster[0], cluster[1]))), &r))
		refusals := peerErrors{byMember: map[string]error{
			"n2": refusal{why: r.Error, unlisted: r.Unlisted, committed: r.Committed}, "older": refusal{unlisted: true},
		}}
		if _, removed := refusals.findRemoval(); removed != want || r.Unlisted != want {
			t.Errorf("a caller of the cluster %q gets %+v", cluster, r)
		}
	}
}
