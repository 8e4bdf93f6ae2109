package cluster

import (
	"errors"
	"io"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// maxPool is how many idle connections the transport keeps to each member.
const maxPool = 3

// A redialer is raft's transport, with two corrections for members that restart:
//
//   - Pooled connections to the former process are dead. Raft would count each as a failed call, and so lose elections.
//   - Raft doubles its pause after each failed replication, up to 10 s, and does not shorten it when the member is back.
type redialer struct {
	*raft.NetworkTransport
	m             *Member
	lastHeartbeat sync.Map // raft.ServerID to the time.Time of its last answer to a heartbeat
}

func (m *Member) newRedialer(t *raft.NetworkTransport) *redialer {
	return &redialer{NetworkTransport: t, m: m}
}

func isDisconnect(err error) bool {
	if wrapper, ok := err.(interface{ Cause() error }); ok { // raft's decoder has no Unwrap
		err = wrapper.Cause()
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// retryOnDisconnect runs call, and repeats it up to maxPool times while it fails with a disconnect. That uses up the dead pooled
// connections. Raft's calls are idempotent.
func retryOnDisconnect(call func() error) error {
	err := call()
	for i := 0; i < maxPool && isDisconnect(err); i++ {
		err = call()
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *redialer) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return retryOnDisconnect(func() error { return t.NetworkTransport.RequestVote(id, to, req, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (t *redialer) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return retryOnDisconnect(func() error { return t.NetworkTransport.RequestPreVote(id, to, req, resp) })
}

// TimeoutNow implements raft.Transport.
func (t *redialer) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return retryOnDisconnect(func() error { return t.NetworkTransport.TimeoutNow(id, to, req, resp) })
}

// AppendEntries implements raft.Transport. A failed replication returns only when the member answers heartbeats again, so raft counts
// one failure for the whole absence.
func (t *redialer) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := retryOnDisconnect(func() error { return t.NetworkTransport.AppendEntries(id, to, req, resp) })
	heartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
	switch {
	case heartbeat && err == nil:
		t.lastHeartbeat.Store(id, time.Now())
	case !heartbeat && err != nil:
		t.awaitHeartbeat(id, req.Term)
	}
	return err
}

// InstallSnapshot implements raft.Transport. It cannot be repeated here, because it consumes the snapshot.
func (t *redialer) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.NetworkTransport.InstallSnapshot(id, to, req, resp, data)
	if err != nil {
		t.awaitHeartbeat(id, req.Term)
	}
	return err
}

// awaitHeartbeat returns when a member has answered a heartbeat, or when this one no longer replicates to it in that term.
func (t *redialer) awaitHeartbeat(id raft.ServerID, term uint64) {
	for failed := time.Now(); ; time.Sleep(t.m.opt.ElectionTimeout / 10) {
		node := t.m.raft.Load()
		if node == nil || t.IsShutdown() || node.State() != raft.Leader || node.CurrentTerm() != term {
			return
		}
		if !slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id }) {
			t.lastHeartbeat.Delete(id)
			return
		}
		if at, ok := t.lastHeartbeat.Load(id); ok && at.(time.Time).After(failed) {
			return
		}
	}
}
