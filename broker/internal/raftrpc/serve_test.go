package raftrpc

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// pipes connects Raft's own client to Serve.
type pipes struct {
	net.Listener
	ctx    context.Context
	handle func(raft.RPC) raft.RPCResponse
}

func (p pipes) Accept() (net.Conn, error) { <-p.ctx.Done(); return nil, net.ErrClosed }
func (pipes) Close() error                { return nil }

func (p pipes) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	client, server := net.Pipe()
	go Serve(server, time.Second, p.handle)
	return client, nil
}

// appendAfter returns a request with one entry of term 1.
func appendAfter(previous, term uint64, size int) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: term, PrevLogEntry: previous, PrevLogTerm: 1, LeaderCommitIndex: previous,
		Entries: []*raft.Log{{Index: previous + 1, Term: 1, Data: make([]byte, size)}}}
}

func TestWaitingRequestsAreMerged(t *testing.T) {
	otherLog := appendAfter(3, 1, 1)
	otherLog.PrevLogTerm = 2
	for name, tt := range map[string]struct {
		second, third *raft.AppendEntriesRequest
		want          string // previous entry, last entry and commit index of each request after the first
	}{
		"consecutive":   {appendAfter(2, 1, 1), appendAfter(3, 1, 1), "[2-4:3]"},
		"only a commit": {appendAfter(2, 1, 1), &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 3, PrevLogTerm: 1, LeaderCommitIndex: 3}, "[2-3:3]"},
		"a gap":         {appendAfter(2, 1, 1), appendAfter(4, 1, 1), "[2-3:2 4-5:4]"},
		"another term":  {appendAfter(2, 1, 1), appendAfter(3, 2, 1), "[2-3:2 3-4:3]"},
		"another log":   {appendAfter(2, 1, 1), otherLog, "[2-3:2 3-4:3]"},
		"large":         {appendAfter(2, 1, maxMerged), appendAfter(3, 1, 1), "[2-3:2 3-4:3]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got []string
				client := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{MaxRPCsInFlight: 8, Stream: pipes{ctx: t.Context(),
					handle: func(rpc raft.RPC) raft.RPCResponse {
						req := rpc.Command.(*raft.AppendEntriesRequest)
						got = append(got, fmt.Sprintf("%d-%d:%d", req.PrevLogEntry, LastIndex(req), req.LeaderCommitIndex))
						time.Sleep(time.Minute)
						return raft.RPCResponse{Response: &raft.AppendEntriesResponse{LastLog: LastIndex(req)}}
					}}})
				defer client.Close()
				pipeline, _ := client.AppendEntriesPipeline("B", "B")
				defer pipeline.Close()
				for _, req := range []*raft.AppendEntriesRequest{appendAfter(1, 1, 1), tt.second, tt.third} {
					pipeline.AppendEntries(req, new(raft.AppendEntriesResponse))
					synctest.Wait()
				}
				for i := range 3 {
					if f := <-pipeline.Consumer(); f.Error() != nil || f.Response().LastLog < LastIndex(f.Request()) {
						t.Errorf("answer %d is %+v, %v", i, f.Response(), f.Error())
					}
				}
				if fmt.Sprint(got[1:]) != tt.want {
					t.Errorf("Raft got %v, want %s", got[1:], tt.want)
				}
			})
		})
	}
}

func TestBadRequestEndsTheConnection(t *testing.T) {
	for name, input := range map[string][]byte{"unknown type": {99}, "malformed": {0, 0xc1}, "stalled": {0}} {
		synctest.Test(t, func(t *testing.T) {
			client, server := net.Pipe()
			go client.Write(input)
			if Serve(server, time.Second, nil) == nil {
				t.Errorf("%s: no error", name)
			}
		})
	}
}
