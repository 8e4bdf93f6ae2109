package cluster

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's heartbeats do not carry the leader's commit index, so a follower that receives nothing
// else cannot tell that it is behind. It therefore samples that index from the leader's status.
const (
	sampleEvery    = time.Second
	sampleLifetime = 5 * time.Second
)

// catchUp decides whether a follower has caught up. A follower must first reach the latest sample.
// From then on it may lag by one sample, because under load it is never exactly level with the
// leader.
type catchUp struct {
	mu      sync.Mutex
	goal    uint64    // the index that the follower must have applied
	latest  uint64    // the leader's commit index at the latest sample
	sampled time.Time // when latest was sampled; zero = never
}

// needsSample reports whether it is time to sample the leader's commit index again. The interval is
// the same for a follower that is behind, because each sample moves the goal, and a slow disk would
// never reach a goal that moved more often.
func (c *catchUp) needsSample(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.sampled) >= sampleEvery
}

// sample records committed, the leader's commit index, and sets the follower's next goal. applied
// is the last index that the follower has applied. If the follower has caught up, the goal is the
// previous sample; otherwise it is committed.
func (c *catchUp) sample(committed, applied uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reachedLocked(applied, now) {
		c.goal = c.latest
	} else {
		c.goal = committed
	}
	c.latest, c.sampled = committed, now
}

// reset forgets the samples of the leader's commit index, after contact with the leader was lost.
func (c *catchUp) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sampled = time.Time{}
}

// reached reports whether a follower that has applied this index has caught up. It is false without
// a sample newer than sampleLifetime.
func (c *catchUp) reached(applied uint64, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reachedLocked(applied, now)
}

func (c *catchUp) reachedLocked(applied uint64, now time.Time) bool {
	return now.Sub(c.sampled) < sampleLifetime && applied >= c.goal
}

// trackLeader polls the leader's commit index, by which a follower tells whether it has caught up.
// It does so as soon as this member has a leader, and then every sampleEvery.
func (m *Member) trackLeader() {
	tick := time.NewTicker(m.opt.ElectionTimeout / 4)
	defer tick.Stop()
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
		self := m.Status()
		if !self.inService() {
			m.catchUp.reset()
			continue
		}
		if !m.catchUp.needsSample(time.Now()) {
			continue
		}
		leader := &self
		if self.State != Active {
			var err error
			if leader, err = m.statusOf(m.peerOf(raft.ServerID(self.Leader), raft.ServerAddress(self.LeaderAt))); err != nil {
				continue
			}
		}
		if leader.State == Active && leader.Committed > 0 { // Committed is 0 until a restarted leader has committed its first entry
			m.catchUp.sample(max(leader.Committed, leader.Applied), self.Applied, time.Now())
		}
	}
}
