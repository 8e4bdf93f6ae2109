package cluster

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// plainStreams connects Raft's transports without a handshake.
type plainStreams struct{ net.Listener }

func (plainStreams) Dial(target raft.ServerAddress, limit time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", parseRaftTarget(target).Address, limit)
}

// transportTo returns a leader's transport, and that of a follower whose requests the test answers.
func transportTo(t *testing.T) (transport, *raft.NetworkTransport) {
	var ends [2]*raft.NetworkTransport
	for i := range ends {
		ends[i] = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: plainStreams{listenLocally(t)},
			MaxRPCsInFlight: pipelineDepth, Timeout: time.Minute, Logger: hclog.NewNullLogger()})
		t.Cleanup(func() { ends[i].Close() })
	}
	return transport{redialer: new(Member).newRedialer(ends[0]), syncer: newLogSyncer(nil)}, ends[1]
}

func requestAfter(index uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: index, Entries: []*raft.Log{{Index: index + 1, Term: 1}}}
}

func TestPipelineSendsAheadAndEndsAtARefusal(t *testing.T) {
	t.Parallel()
	leader, follower := transportTo(t)
	p, err := leader.AppendEntriesPipeline("B", follower.LocalAddr())
	noError(t, err)
	defer p.Close()
	send := func(index uint64) error {
		_, err := p.AppendEntries(requestAfter(index), new(raft.AppendEntriesResponse))
		return err
	}
	for index := range uint64(maxInFlight) {
		noError(t, send(index))
	}
	rpc := <-follower.Consumer()
	rpc.Respond(&raft.AppendEntriesResponse{Term: 1}, nil)
	if (<-p.Consumer()).Response().Success {
		t.Error("the refusal is reported as success")
	}
	for send(maxInFlight) == nil { // Raft reads no more answers; this must fail instead of blocking
	}
}

// During a transfer of leadership, Raft repeats a request without news until the follower has answered an earlier one.
func TestRepeatedRequestsDoNotSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipeline{sent: time.Now()}
		const roundTrip = 50 * time.Millisecond
		for requests := 0; time.Since(p.sent) < roundTrip; requests++ {
			if requests == 1000 {
				t.Fatalf("%d requests in %v", requests, time.Since(p.sent))
			}
			_, err := p.AppendEntries(new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse))
			noError(t, err)
		}
	})
}

func TestOnlyALogMismatchMakesRaftStepBack(t *testing.T) {
	t.Parallel()
	leader, follower := transportTo(t)
	for _, tt := range []struct {
		name   string
		answer raft.AppendEntriesResponse
		want   error
	}{
		{"full disk", raft.AppendEntriesResponse{Term: 1, LastLog: 7}, errNotStored},
		{"mismatch", raft.AppendEntriesResponse{Term: 1, LastLog: 7, NoRetryBackoff: true}, nil},
		{"later term", raft.AppendEntriesResponse{Term: 2, LastLog: 7}, nil},
	} {
		go func() {
			rpc := <-follower.Consumer()
			rpc.Respond(&tt.answer, nil)
		}()
		if err := leader.AppendEntries("B", follower.LocalAddr(), requestAfter(7), new(raft.AppendEntriesResponse)); err != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestSecondLeaderOfATermIsNoticed(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	noError(t, m.segments.Load().StoreLog(&raft.Log{Index: 2, Term: 3, Data: []byte("ours")}))
	leader, network := transportTo(t)
	follower, address := serveRaft(t, m, network)
	send := func(term uint64, data string) error {
		req := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, Entries: []*raft.Log{{Index: 2, Term: term, Data: []byte(data)}}}
		return leader.NetworkTransport.AppendEntries("B", address, req, new(raft.AppendEntriesResponse))
	}
	go func() {
		for range 2 {
			rpc := <-follower.Consumer()
			rpc.Respond(new(raft.AppendEntriesResponse), nil)
		}
	}()
	noError(t, errors.Join(send(3, "ours"), send(4, "of a later term")))
	if err := send(3, "theirs"); err == nil || !errors.Is(m.failure(), errDiverged) {
		t.Errorf("the answer is %v, and the member's failure %v", err, m.failure())
	}
}
