package cluster

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A recordingPipeline keeps the commit indexes of its requests, and never answers.
type recordingPipeline struct{ commits []uint64 }

func (p *recordingPipeline) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.commits = append(p.commits, req.LeaderCommitIndex)
	return nil, nil
}

func (*recordingPipeline) Consumer() <-chan raft.AppendFuture { return nil }
func (*recordingPipeline) Close() error                       { return nil }

func TestFollowerIsToldOfCommitsAtIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &recordingPipeline{}
		p := newPipeline(inner, Peer{}, func(*raft.AppendEntriesRequest) {}, nil)
		defer p.Close()
		for commit := range uint64(5) {
			p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: 1 + commit, Entries: []*raft.Log{{}}}, nil)
			time.Sleep(commitInterval / 2)
		}
		for range 3 { // the leader is idle, and has committed the last entry
			p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: 6}, nil)
			time.Sleep(commitInterval)
		}
		if want := []uint64{1, 1, 3, 3, 5, 6}; !slices.Equal(inner.commits, want) {
			t.Errorf("the follower was sent the commit indexes %v, want %v", inner.commits, want)
		}
	})
}
