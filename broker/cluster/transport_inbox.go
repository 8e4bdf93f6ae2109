package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftrpc"
)

// An inbox receives the Raft RPCs of the other members and passes them to one Raft node. It answers
// heartbeats itself, and refuses requests that the node must not see, such as for a vote while the
// member is catching up.
type inbox struct {
	m          *Member
	ctx        context.Context // ends with the node
	log        logReader
	requests   chan raft.RPC
	heartbeats chan raft.RPC // holds a heartbeat that is already answered, until Raft takes it
}

// newInbox serves the incoming Raft connections until ctx ends.
func (m *Member) newInbox(ctx context.Context) *inbox {
	in := &inbox{m, ctx, m.segments.Load(), make(chan raft.RPC), make(chan raft.RPC, 1)}
	m.serving.Go(func() { forEach(ctx, in.heartbeats, func(rpc raft.RPC) { in.askRaft(rpc) }) })
	m.serving.Go(func() {
		forEach(ctx, m.raftConns.accepted, func(c net.Conn) { m.serving.Go(func() { in.serve(m.raftConns.track(c)) }) })
	})
	return in
}

// forEach calls f with each value from c, until ctx ends.
func forEach[T any](ctx context.Context, c <-chan T, f func(T)) {
	for {
		select {
		case <-ctx.Done():
			return
		case v := <-c:
			f(v)
		}
	}
}

func (in *inbox) serve(c net.Conn) {
	defer context.AfterFunc(in.ctx, func() { c.Close() })()
	err := raftrpc.Serve(c, in.m.opt.Watchdog, in.answer)
	if err != nil && !in.m.muted.Load() {
		in.m.logThrottled("request", "cannot read a request from %s: %v", c.RemoteAddr(), err)
	}
}

func (in *inbox) answer(rpc raft.RPC) raft.RPCResponse {
	if resp := in.answerHeartbeat(rpc); resp != nil {
		return raft.RPCResponse{Response: resp}
	}
	if err := in.m.checkRequest(in.log, rpc); err != nil {
		return raft.RPCResponse{Error: err}
	}
	return in.askRaft(rpc)
}

func (in *inbox) askRaft(rpc raft.RPC) raft.RPCResponse {
	answers := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answers
	select {
	case in.requests <- rpc:
	case <-in.ctx.Done():
	}
	select {
	case answer := <-answers:
		return answer
	case <-in.ctx.Done():
		return raft.RPCResponse{Error: raft.ErrTransportShutdown}
	}
}

// answerHeartbeat returns the answer to a heartbeat of the current term, and nil for any other
// request. The leader's lease then does not depend on this member's disk, which Raft's main
// goroutine may be waiting for. Raft gets the heartbeat afterwards, to restart its election timer.
func (in *inbox) answerHeartbeat(rpc raft.RPC) *raft.AppendEntriesResponse {
	req, _ := rpc.Command.(*raft.AppendEntriesRequest)
	node := in.m.raft.Load()
	if req == nil || !raftrpc.IsHeartbeat(req) || node == nil || node.State() != raft.Follower || node.CurrentTerm() != req.Term {
		return nil
	}
	select {
	case in.heartbeats <- rpc:
	default:
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(in.m.opt.Member), Addr: []byte(in.m.address())}
	return &raft.AppendEntriesResponse{RPCHeader: header, Term: req.Term, LastLog: node.LastIndex(), Success: true}
}

// SetHeartbeatHandler implements raft.Transport, and ignores Raft's handler. The handler would
// change the term and the state outside Raft's main goroutine, which lets a deposed leader append
// entries in its successor's term (hashicorp/raft issue 695).
func (transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Consumer implements raft.Transport.
func (t transport) Consumer() <-chan raft.RPC { return t.inbox.requests }

// checkRequest returns an error if Raft must not see a request: an election request while this
// member is still catching up after joining, or entries that contradict the stored ones. The latter
// also takes the member out of service.
func (m *Member) checkRequest(log logReader, rpc raft.RPC) error {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest, *raft.TimeoutNowRequest:
		return m.checkMayVote()
	}
	err := checkOverlap(log, rpc)
	if err != nil {
		m.fail(err)
	}
	return err
}

// checkOverlap returns an error if a request has an entry with the index and term of a stored one,
// but other contents. A member that was restored from a backup has forgotten its vote, so a term
// can have had two leaders. Raft would take both entries as equal.
func checkOverlap(log logReader, rpc raft.RPC) error {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok {
		return nil
	}
	for _, l := range req.Entries {
		var own raft.Log
		if log.GetLog(l.Index, &own) != nil || own.Term != l.Term || isPlaceholder(l) {
			return nil
		}
		if own.Type != l.Type || !bytes.Equal(own.Data, l.Data) {
			return fmt.Errorf("%w: the leader has another entry %d of term %d", errDiverged, l.Index, l.Term)
		}
	}
	return nil
}
