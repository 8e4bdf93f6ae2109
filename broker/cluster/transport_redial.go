package cluster

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"qdrouter/broker/internal/raftrpc"

	"github.com/hashicorp/raft"
)

// maxPool is how many idle connections the transport keeps to each member.
const maxPool = 3

// A redialer is raft's transport, with two corrections for members that restart:
//
//   - Pooled connections to the former process are dead. Raft would count each as a failed call,
//     and so lose elections.
//   - Raft doubles its pause after each failed replication, up to 10 s, and does not shorten it
//     when the member is back.
type redialer struct {
	*raft.NetworkTransport
	m *Member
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

// retryOnDisconnect runs call, and repeats it up to maxPool times while it fails with a disconnect.
// That uses up the dead pooled connections. Raft's calls are idempotent.
func retryOnDisconnect(call func() error) error {
	err := call()
	for i := 0; i < maxPool && isDisconnect(err); i++ {
		err = call()
	}
	return err
}

// callMember makes one of Raft's calls, and returns an error if another member than id has
// answered.
func callMember[Request any, Response raft.WithRPCHeader](t *redialer, call func(raft.ServerID, raft.ServerAddress, Request, Response) error,
	id raft.ServerID, to raft.ServerAddress, req Request, resp Response) error {
	p := t.m.peerOf(id, to)
	if err := retryOnDisconnect(func() error { return call(id, p.raftTarget(), req, resp) }); err != nil {
		return err
	}
	err := p.checkIs(string(resp.GetRPCHeader().ID))
	if err != nil {
		t.CloseStreams() // the connection to the wrong member is back in the pool, so empty the pool
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *redialer) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return callMember(t, t.NetworkTransport.RequestVote, id, to, req, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (t *redialer) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return callMember(t, t.NetworkTransport.RequestPreVote, id, to, req, resp)
}

// TimeoutNow implements raft.Transport.
func (t *redialer) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return callMember(t, t.NetworkTransport.TimeoutNow, id, to, req, resp)
}

// AppendEntries implements raft.Transport. A failed replication returns only when the member
// answers heartbeats again, so raft counts one failure for the whole absence.
func (t *redialer) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := callMember(t, t.NetworkTransport.AppendEntries, id, to, req, resp)
	t.m.followers.update(id, func(f *follower) {
		if f.answered = time.Now(); err != nil {
			f.answered = time.Time{}
		} else if resp.Success {
			f.noteStored(req)
		}
	})
	if err != nil && !raftrpc.IsHeartbeat(req) {
		t.awaitHeartbeat(id, req.Term)
	}
	return err
}

// InstallSnapshot implements raft.Transport. It cannot be repeated here, because it consumes the
// snapshot.
func (t *redialer) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	t.m.logThrottled(fmt.Sprint("snapshot ", id, req.LastLogIndex), "sending a snapshot of %d MiB to member %s", req.Size>>20, id)
	t.m.followers.update(id, func(f *follower) { f.receiving, f.position, f.size = true, req.LastLogIndex, req.Size })
	err := t.NetworkTransport.InstallSnapshot(id, t.m.peerOf(id, to).raftTarget(), req, resp, data)
	t.m.followers.update(id, func(f *follower) {
		if f.receiving = false; err != nil || !resp.Success {
			f.position = 0
		} else {
			f.stored, f.storedAt, f.refusing = req.LastLogIndex, time.Now(), false
		}
	})
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			file.Close() // the copy would otherwise occupy the disk until the follower is back
		}
		t.awaitHeartbeat(id, req.Term)
	}
	return err
}

// awaitHeartbeat returns when a member has answered a heartbeat, or when this one no longer
// replicates to it in that term. Apart from replication, Raft needs the calling goroutine only to
// transfer the leadership to that member, so such a transfer ends the wait too.
func (t *redialer) awaitHeartbeat(id raft.ServerID, term uint64) {
	for failed := time.Now(); ; time.Sleep(t.m.opt.ElectionTimeout / 10) {
		node := t.m.raft.Load()
		if node == nil || t.IsShutdown() || node.State() != raft.Leader || node.CurrentTerm() != term {
			return
		}
		if !slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id }) {
			t.m.followers.forget(id)
			return
		}
		successor := t.m.successor.Load()
		if t.m.followers.get(id).answered.After(failed) || (successor != nil && (*successor == id || *successor == "")) {
			return
		}
	}
}
