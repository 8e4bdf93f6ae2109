package cluster

import (
	"slices"
	"sync"
	"time"
)

// pollPeers returns the statuses of the other members that answer.
func (m *Member) pollPeers() []*Status { return m.ofOwnCluster(m.pollAddresses()) }

// ofOwnCluster returns a copy of all without the statuses of members that belong to a different
// cluster with the same name.
func (m *Member) ofOwnCluster(all []*Status) []*Status {
	self := &Status{Cluster: m.clusterID()}
	return slices.DeleteFunc(slices.Clone(all), func(s *Status) bool { return !s.sameCluster(self) })
}

// pollAddresses requests the status at the addresses of all other members in parallel, whatever
// cluster's data is there. It omits the members that do not answer, and records their errors.
func (m *Member) pollAddresses() (list []*Status) {
	var mu sync.Mutex
	var asking sync.WaitGroup
	failures := map[string]error{}
	for _, p := range m.peers() {
		if p.ID == m.opt.Member {
			continue
		}
		asking.Go(func() {
			s, err := m.statusOf(p)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[p.ID] = err
				return
			}
			list = append(list, s)
		})
	}
	asking.Wait()
	m.recordPeerErrors(failures)
	return list
}

// Probe requests the status of whichever member is at address. It returns an error unless a member
// answers within a second.
func (m *Member) Probe(address string) error {
	_, err := m.statusOf(Peer{Address: address})
	return err
}

// pollInterval is how often a member requests the status of its peers.
const pollInterval = time.Second

// monitorPeers polls the peers until the member closes. It keeps their last statuses, tracks
// protocol versions, disk capacity and membership, and starts a resync when this member's data has
// diverged, is damaged or has filled its disk.
func (m *Member) monitorPeers() {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	lastWritable, lastIndex, service := time.Now(), uint64(0), serviceMonitor{m: m}
	for {
		claimed := m.compaction.isClaimed()
		all := m.pollAddresses()
		answers := m.ofOwnCluster(all)
		m.compaction.update(m.opt.Member, claimed, answers)
		m.learnVersions(all)
		m.updateQuorumSpace(answers)
		if !m.cannotWrite() || !new(m.Status()).inService() {
			lastWritable = time.Now()
		} else if time.Since(lastWritable) > outOfSpaceLimit && resyncFreesSpace(m.fsm.store.Load().Stats(), answers, len(m.peers())) {
			m.fail(errNoSpaceForSnapshot)
		}
		m.rememberStatuses(all)
		if m.failure() == nil && divergesFromMajority(m.fsm.recentDigests(), answers, len(m.peers())) {
			m.opt.Logf("member %s: its store differs from that of the majority", m.opt.Member)
			m.fail(errStoreDiffers)
		}
		m.reviewDamage(answers)
		m.reviewClock()
		lastIndex = m.probeSlowDisks(answers, lastIndex)
		service.check(answers)
		if needsResync(m.failure()) && isStillMember(new(m.Status()), answers) { // The member's data may be the only copy, so it resyncs only if a quorum commits without it.
			m.As("").Add(m.opt.Member, "") // after an error, the next poll tries again
		}
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// rememberStatuses keeps the answers of a poll. A member that has not answered keeps its previous
// status, in the state Silent.
func (m *Member) rememberStatuses(answers []*Status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, was := range m.peerStatuses {
		if !slices.ContainsFunc(answers, func(s *Status) bool { return s.Member == was.Member }) {
			gone := *was
			gone.State, gone.Why, gone.Rejoining = Silent, "", false
			answers = append(answers, &gone)
		}
	}
	m.peerStatuses = answers
}

// answeringPeers returns the statuses of the members that have answered the last poll.
func (m *Member) answeringPeers() []*Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(m.ofOwnCluster(m.peerStatuses), func(s *Status) bool { return s.State == Silent })
}

// divergesFromMajority reports whether a majority of all members agree on a digest that differs
// from this member's digest at the same log index.
func divergesFromMajority(own []storeDigest, others []*Status, members int) bool {
	for _, n := range own {
		count := map[uint64]int{}
		for _, s := range others {
			for _, theirs := range s.Notes {
				if theirs.Index == n.Index {
					count[theirs.Digest]++
				}
			}
		}
		for digest, times := range count {
			if digest != n.Digest && times > max(1, members/2) { // at least two must agree, because members may be 1 on a removed member
				return true
			}
		}
	}
	return false
}
