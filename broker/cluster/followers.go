package cluster

import (
	"sync"
	"time"

	"qdrouter/broker/internal/raftrpc"

	"github.com/hashicorp/raft"
)

// followers tracks the progress of a leader's replication to each other member, because the Raft
// library does not expose that progress.
type followers struct {
	mu   sync.Mutex
	byID map[raft.ServerID]*follower
}

type follower struct {
	answered time.Time // when the follower last answered a request; zero = the last request failed
	stored   uint64    // the last entry that it has confirmed
	storedAt time.Time
	refusing bool // it has answered that it cannot store entries

	receiving bool   // a snapshot is being sent to it
	position  uint64 // the last entry that it has, while it catches up from a snapshot; otherwise 0
	size      int64  // size in bytes of the last snapshot sent to the follower
}

// noteStored records that a follower has accepted a request. It has caught up when it has all
// committed entries.
func (f *follower) noteStored(req *raft.AppendEntriesRequest) {
	last := raftrpc.LastIndex(req)
	if len(req.Entries) > 0 {
		f.stored, f.storedAt, f.refusing = last, time.Now(), false
	}
	switch {
	case f.position == 0 || last == 0: // last is 0 for a heartbeat
	case last >= req.LeaderCommitIndex:
		f.position = 0
	default:
		f.position = max(f.position, last)
	}
}

// update changes the record of a member.
func (all *followers) update(id raft.ServerID, change func(*follower)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byID[id] == nil {
		if all.byID == nil {
			all.byID = map[raft.ServerID]*follower{}
		}
		all.byID[id] = new(follower)
	}
	change(all.byID[id])
}

// get returns a copy of the record of a member.
func (all *followers) get(id raft.ServerID) follower {
	all.mu.Lock()
	defer all.mu.Unlock()
	if f := all.byID[id]; f != nil {
		return *f
	}
	return follower{}
}

// reset forgets all members.
func (all *followers) reset() {
	all.mu.Lock()
	defer all.mu.Unlock()
	clear(all.byID)
}

func (all *followers) forget(id raft.ServerID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.byID, id)
}

// mayStillStore reports whether a leader should keep waiting for a follower that lacks entries up
// to last: it is receiving a snapshot, or it answers and the time for one request has not yet
// passed without progress. since is when the wait began.
func (f follower) mayStillStore(last uint64, since time.Time) bool {
	patience := rpcTimeout + time.Second
	return f.receiving || (!f.answered.IsZero() && !f.refusing && f.stored < last && min(time.Since(since), time.Since(f.storedAt)) < patience)
}
