// Package raftrpc answers the requests of a [raft.NetworkTransport]. That transport's own server
// reads a request only when it has answered the previous one, so each costs a follower a sync. This
// one reads ahead, and merges the appends that wait (QUEUE 13.1).
//
// A request is one byte for its type and a MessagePack value, which the bytes of a snapshot may
// follow. An answer is two values: the text of an error or "", and the response.
package raftrpc

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// commands makes an empty request, by its type on the wire.
var commands = [...]func() any{
	func() any { return new(raft.AppendEntriesRequest) },
	func() any { return new(raft.RequestVoteRequest) },
	func() any { return new(raft.InstallSnapshotRequest) },
	func() any { return new(raft.TimeoutNowRequest) },
	func() any { return new(raft.RequestPreVoteRequest) },
}

// maxMerged is the size in bytes from which no further AppendEntries requests are merged into a
// call.
const maxMerged = 4 << 20

// A call is one Raft request, or several consecutive AppendEntries requests merged so that they
// share a sync. Each of them gets the same answer.
type call struct {
	rpc      raft.RPC
	requests int
	size     int
}

// Serve passes the requests of a connection to handle, one at a time and without a RespChan, until
// the connection ends. It closes c.
//
// The connection may be idle between requests, but a pause within one may last only for timeout.
// Raft does nothing else while it reads a snapshot, so it would never vote to replace a leader that
// stalls while sending one.
func Serve(c net.Conn, timeout time.Duration, handle func(raft.RPC) raft.RPCResponse) (readErr error) {
	waiting := make(chan *call, 1)
	go func() {
		defer close(waiting)
		readErr = readCalls(&timedReader{conn: c, timeout: timeout}, waiting)
	}()
	defer c.Close()
	out := bufio.NewWriter(c)
	encoder := codec.NewEncoder(out, new(codec.MsgpackHandle))
	open := true
	for next := range waiting {
		open = open && writeAnswers(encoder, handle(next.rpc), next.requests) == nil && out.Flush() == nil
		if !open {
			c.Close()
		}
	}
	return readErr
}

func writeAnswers(encoder *codec.Encoder, answer raft.RPCResponse, count int) error {
	text := ""
	if answer.Error != nil {
		text = answer.Error.Error()
	}
	for range count {
		if err := cmp.Or(encoder.Encode(text), encoder.Encode(answer.Response)); err != nil {
			return err
		}
	}
	return nil
}

// readCalls is the only sender on waiting. It returns nil if the connection ends between two
// requests, or after the start of a snapshot, which is the last request of its connection.
func readCalls(source *timedReader, waiting chan *call) error {
	in := bufio.NewReaderSize(source, 256<<10)
	decoder := codec.NewDecoder(in, new(codec.MsgpackHandle))
	for {
		source.midRequest = false
		kind, err := in.ReadByte()
		if err != nil {
			return nil
		}
		if int(kind) >= len(commands) {
			return fmt.Errorf("unknown type %d", kind)
		}
		source.midRequest = true
		next := &call{rpc: raft.RPC{Command: commands[kind]()}, requests: 1}
		if err := decoder.Decode(next.rpc.Command); err != nil {
			return err
		}
		switch req := next.rpc.Command.(type) {
		case *raft.InstallSnapshotRequest:
			next.rpc.Reader = io.LimitReader(in, req.Size)
			waiting <- next
			return nil
		case *raft.AppendEntriesRequest:
			next.size = Size(req.Entries...)
		}
		select {
		case earlier := <-waiting:
			merged := earlier.merge(next)
			waiting <- earlier
			if merged {
				continue
			}
		default:
		}
		waiting <- next
	}
}

// merge adds next to c if their leader could have sent both as one request, and reports whether it
// did.
func (c *call) merge(next *call) bool {
	a, _ := c.rpc.Command.(*raft.AppendEntriesRequest)
	b, _ := next.rpc.Command.(*raft.AppendEntriesRequest)
	if a == nil || b == nil || a.Term != b.Term || c.size >= maxMerged {
		return false
	}
	lastTerm := a.PrevLogTerm
	if n := len(a.Entries); n > 0 {
		lastTerm = a.Entries[n-1].Term
	}
	if b.PrevLogEntry != LastIndex(a) || b.PrevLogTerm != lastTerm {
		return false
	}
	a.Entries, a.LeaderCommitIndex = append(a.Entries, b.Entries...), max(a.LeaderCommitIndex, b.LeaderCommitIndex)
	c.requests += next.requests
	c.size += next.size
	return true
}

// LastIndex returns the index up to which a follower that accepts req has the leader's log.
func LastIndex(req *raft.AppendEntriesRequest) uint64 {
	return req.PrevLogEntry + uint64(len(req.Entries))
}

// IsHeartbeat reports whether req is only a leader's heartbeat: it has no entries, no previous
// entry and no commit index.
func IsHeartbeat(req *raft.AppendEntriesRequest) bool {
	return LastIndex(req) == 0 && req.LeaderCommitIndex == 0
}

// Size returns about how many bytes entries take in a request.
func Size(entries ...*raft.Log) (size int) {
	const overhead = 64
	for _, l := range entries {
		size += overhead + len(l.Data)
	}
	return size
}

// A timedReader limits the pauses within a request.
type timedReader struct {
	conn       net.Conn
	timeout    time.Duration
	midRequest bool
}

// Read implements io.Reader.
func (r *timedReader) Read(b []byte) (int, error) {
	if r.midRequest {
		r.conn.SetReadDeadline(time.Now().Add(r.timeout))
		defer r.conn.SetReadDeadline(time.Time{})
	}
	n, err := r.conn.Read(b)
	if err != nil {
		r.conn.Close() // Raft would otherwise wait a second time for the rest of a snapshot
	}
	return n, err
}
