package cluster

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
)

// A quorumSpace limits the messages that a leader admits to those that a majority of the members
// can store. The leader's own disk is not a sufficient limit: if the followers fill up first, no
// entry commits, not even the dequeues that would free space.
//
// Members report their capacity only once a second, so the limit is a position in the stream of
// appended bytes rather than a flag.
type quorumSpace struct {
	appended atomic.Int64 // bytes that this process has appended to its Raft log
	pending  atomic.Int64 // message bytes that the leader has admitted and not committed yet
	limit    atomic.Int64 // value of appended at which the followers of the best majority run out of capacity
	full     atomic.Bool  // every majority includes a follower that reports a full disk
}

// remaining returns how many more bytes of messages a majority can store.
func (q *quorumSpace) remaining() int64 { return q.limit.Load() - q.appended.Load() - q.pending.Load() }

// unlimited is the free disk capacity assumed for a member whose release does not report one. Sums
// with it do not overflow.
const unlimited = math.MaxInt64 / 2

// update computes how much more a majority can store (limit and full) from the disk capacities that
// the other members report; both stay unchanged if no working voter has answered. members is the
// number of voters, including this one. unapplied returns the bytes in the log after an index.
func (q *quorumSpace) update(others []*Status, members int, unapplied func(index uint64) int64) {
	needed := members / 2 // followers that make a majority with the leader
	if needed == 0 {
		q.limit.Store(unlimited)
		q.full.Store(false)
		return
	}
	appended := q.appended.Load()
	var capacities []int64
	notFull := 0
	for _, s := range others {
		if !s.Votes || s.State == Failed || s.State == Stopped {
			continue
		}
		capacity := int64(unlimited)
		if s.Capacity != nil {
			capacity = *s.Capacity - unapplied(s.Applied)
		}
		if s.Full {
			capacity = min(capacity, 0)
		} else {
			notFull++
		}
		capacities = append(capacities, capacity)
	}
	if len(capacities) == 0 {
		return // no new information, so the previous limit stays
	}
	slices.Sort(capacities)
	needed = min(needed, len(capacities))
	q.limit.Store(appended + capacities[len(capacities)-needed])
	q.full.Store(notFull < needed)
}

const whyFollowersFull = "senders are paused because too few members have disk space: consume messages or free disk space on the full members"

// updateQuorumSpace recomputes how many more bytes a majority of the members can store, from the
// statuses that they have just reported. Followers do so too, because they may be elected.
func (m *Member) updateQuorumSpace(others []*Status) {
	node, segments := m.raft.Load(), m.segments.Load()
	if node == nil || segments == nil {
		return
	}
	wasFull := m.space.full.Load()
	m.space.update(others, countVoters(node), segments.SizeAfter)
	if m.space.full.Load() && !wasFull && node.State() == raft.Leader {
		m.opt.Logf("member %s: %s", m.opt.Member, whyFollowersFull)
	}
}

// transferIfDiskFull hands leadership to a member with free space when this leader's disk is nearly
// full. It waits for the transfer and ignores a failure.
func (m *Member) transferIfDiskFull(node *raft.Raft) {
	if node.State() != raft.Leader || !m.fsm.store.Load().Full() {
		return
	}
	for _, s := range m.Members() {
		if s.State == Ready && !s.Full && s.Damage <= m.fsm.damageLevel() && m.isReplicatingTo(raft.ServerID(s.Member)) {
			m.opt.Logf("member %s: its disk is nearly full, and that of %s is not", m.opt.Member, s.Member)
			m.handOver(node, raft.ServerID(s.Member))
			return
		}
	}
}

// outOfSpaceLimit is how long a follower may be unable to write before it considers a resync.
const outOfSpaceLimit = 5 * time.Second

// resyncFreesSpace reports whether a follower that cannot write should replace its data by a
// snapshot. The dequeues that would free its disk are behind the entries that it cannot store, so
// it would otherwise wait until the leader has trimmed its log. The other members must be a healthy
// majority, and a copy of the leader's store must fit comfortably.
func resyncFreesSpace(own store.Stats, others []*Status, members int) bool {
	healthy, fits := 0, false
	for _, s := range others {
		if s.InSync() && !s.Full {
			healthy++
		}
		if s.State == Active && s.Capacity != nil {
			fits = own.Size+own.Free >= 2*s.LiveBytes+own.Reserve
		}
	}
	return fits && healthy > members/2
}

// logReserveFile occupies disk space that the Raft log takes over when another program has filled
// the disk, so that the log can still record dequeues. The file has no content, and exists only
// while the member takes part in the cluster.
const logReserveFile = "log.reserve"

const maxLogReserve = 16 << 20

func (m *Member) logReservePath() string { return filepath.Join(m.opt.Dir, logReserveFile) }

// releaseLogReserve deletes the file that reserves disk space for the Raft log, and reports whether
// there was one.
func (m *Member) releaseLogReserve() bool {
	defer m.hasLogReserve.Store(false)
	return os.Remove(m.logReservePath()) == nil
}

// restoreLogReserve creates the file that reserves disk space for the Raft log, if it is missing
// and the disk has space to spare.
func (m *Member) restoreLogReserve(disk store.Stats) {
	if disk.Free < disk.Reserve/2 || m.hasLogReserve.Swap(true) {
		return
	}
	f, err := os.OpenFile(m.logReservePath(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(diskio.Allocate(f, min(disk.Reserve/8, maxLogReserve)), f.Close())
	}
	if err != nil {
		m.releaseLogReserve() // the next pass tries again
	}
}

// cannotWrite reports whether the disk is so full that the Raft log or the store could not take the
// last entries.
func (m *Member) cannotWrite() bool {
	opened := m.fsm.store.Load()
	return m.logOutOfSpace.Load() || (opened != nil && opened.WaitsForSpace())
}

// followerWaitsForSpace reports whether this member is a follower whose store lacks disk space.
// Unlike a member with a hanging disk it stays in contact with the others, which it needs for a
// resync.
func (m *Member) followerWaitsForSpace() bool {
	node, opened := m.raft.Load(), m.fsm.store.Load()
	return node != nil && node.State() == raft.Follower && opened != nil && opened.WaitsForSpace()
}
