package cluster

import (
	"errors"
	"slices"
	"time"

	"qdrouter/internal/files/diskio"
	"qdrouter/internal/timing"
)

// A removal is the failure of a member that the cluster no longer lists. Raft does not tell a
// member that was removed while it was down, and such a member would stand for election forever.
type removal struct {
	why       string
	committed uint64 // commit index of the member that reported the removal; 0 = not known
}

func (r removal) Error() string { return r.why }

// findRemoval returns the evidence, if there is any, that self is no longer a member. A peer that
// follows the same leader may just be behind.
func findRemoval(self *Status, others []*Status) (r removal, found bool) {
	for _, s := range others {
		if s.inService() && s.Votes && s.sameCluster(self) && (self.Leader == "" || s.Leader != self.Leader) && s.Leader != self.Member &&
			!slices.Contains(s.Members, self.Member) {
			return removal{"it was removed from the cluster; to add it again, run " + addCommand(self.Member) + " at the router of " + s.Member, s.Committed}, true
		}
	}
	return r, false
}

// isStillMember reports whether self is known to still belong to the cluster: another voter is the
// leader or follows one, and no peer has evidence of self's removal. Silent peers prove nothing.
func isStillMember(self *Status, others []*Status) bool {
	_, removed := findRemoval(self, others)
	return !removed && slices.ContainsFunc(others, func(s *Status) bool { return s.inService() && s.Votes })
}

// isRefutedBy reports whether a peer still lists self as a member, although its log is at least as
// advanced as that of the member that reported r. The removal was then never committed.
func (r removal) isRefutedBy(self *Status, others []*Status) bool {
	return slices.ContainsFunc(others, func(s *Status) bool {
		return s.State != Silent && s.sameCluster(self) && slices.Contains(s.Members, self.Member) &&
			s.Last >= r.committed && (r.committed > 0 || s.inService())
	})
}

func (s *Status) sameCluster(other *Status) bool {
	return s.Cluster == other.Cluster || s.Cluster == "" || other.Cluster == ""
}

// mayResume reports whether a member with this failure may return to service by itself with the
// data that it has. That applies to a temporary disk error, and to a reported removal, which may
// prove false.
func mayResume(failure error) bool {
	return diskio.IsTemporary(failure) || errors.As(failure, new(removal))
}

// maxResumePause is the longest pause between two attempts to resume after a temporary error. Each
// reads the whole store.
const maxResumePause = 15 * time.Second

// A serviceMonitor takes a removed member out of service, and resumes a member whose failure has
// passed. Only monitorPeers uses it.
type serviceMonitor struct {
	m          *Member
	wasRemoved bool // the previous poll found evidence that the member was removed
	pause      time.Duration
	resumed    time.Time
}

// check takes this member out of service if two consecutive polls of its peers show that it was
// removed. It resumes the member if the removal proves false or, after a backoff, if its failure is
// temporary.
func (v *serviceMonitor) check(answers []*Status) {
	self, failure := v.m.Status(), v.m.failure()
	r, removed := findRemoval(&self, answers)
	if !removed && self.State == Removed { // its peers refuse to talk to it
		r, removed = v.m.peerErrors.findRemoval()
	}
	if removed = removed && self.Logged; removed && v.wasRemoved {
		v.m.fail(r)
	}
	v.wasRemoved = removed
	if r, ok := errors.AsType[removal](failure); ok && r.isRefutedBy(&self, answers) {
		v.m.resume()
	}
	if since := time.Since(v.resumed); diskio.IsTemporary(failure) && since >= v.pause {
		v.pause = timing.Backoff{First: pollInterval, Max: maxResumePause}.Next(v.pause)
		if since > 4*maxResumePause {
			v.pause = pollInterval
		}
		v.m.resume()
		v.resumed = time.Now()
	}
}

// resume closes and opens the member's data and starts Raft, as a restart of its router would.
func (m *Member) resume() {
	m.runOffline(func() error {
		if !mayResume(m.failure()) {
			return nil
		}
		if err := m.closeData(); err != nil && !diskio.IsTemporary(err) {
			m.replaceFailure(err)
			m.opt.Logf("member %s cannot resume: %v", m.opt.Member, err)
		} else if err := m.openData(); err != nil {
			m.fail(err)
		} else {
			m.opt.Logf("member %s resumes", m.opt.Member)
		}
		return nil
	})
}

func (m *Member) replaceFailure(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failed = err
}
