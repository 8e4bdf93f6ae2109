package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/internal/timing"
)

// DetectProblems raises the problems of the cluster as this member sees it. servedElsewhere says
// that its router reaches another member's broker, which shows that there is a leader although this
// member hears from none.
func (m *Member) DetectProblems(servedElsewhere bool, raise problem.Raise) {
	judge(m.Name(), m.Status(), m.Others(), servedElsewhere || m.peerErrors.isUnlisted(), raise)
}

// judge raises the problems that the members' statuses show: no leader, a member that is down,
// clock skew, repeated elections or a slow disk. worksElsewhere says that the cluster has a leader,
// whether or not this member hears from it. A member outside such a cluster reports only its own
// state, because the others' silence says nothing about them (QUEUE 13.8).
func judge(name string, self Status, others []Status, worksElsewhere bool, raise problem.Raise) {
	subject := fmt.Sprintf("%s %.8s", name, self.Cluster) // two sites may give their clusters one name
	switch {
	case self.inService():
	case worksElsewhere || slices.ContainsFunc(others, func(s Status) bool { return s.inService() }):
		others = nil
	default:
		raise(problem.NoLeader.New(problem.Critical, subject, "The cluster %s has no leader, so its queues are unavailable: %s", name, self.Why))
	}
	for _, s := range append(others, self) {
		if (!s.inService() || s.Why != "") && !s.Rejoining {
			raise(problem.MemberDown.New(problem.Warning, subject+" "+s.Member+" "+s.State, "Member %s of the cluster %s is %s: %s",
				s.Member, name, s.State, cmp.Or(s.Why, "it does not answer")))
		}
	}
	member := fmt.Sprintf("member %s of the cluster %s", self.Member, name)
	if self.Skew.Abs() > timing.ClockTolerance {
		raise(problem.ClockSkew.New(problem.Warning, subject, "The clock of %s differs by %v from the median of the members' clocks", member, self.Skew.Round(time.Second)))
	}
	if self.Deposed > 1 {
		raise(problem.Elections.New(problem.Warning, subject, "The %s has lately lost the leadership %d times while it was running", member, self.Deposed))
	}
	if self.Slow {
		p := problem.SlowDisk.New(problem.Warning, subject, "The disk of %s takes %d ms for a sync, much longer than the others", member, self.SyncTime.Milliseconds())
		if self.State == Active {
			p.Severity, p.Text, p.Remedy = problem.Critical, p.Text+", and every send waits for it", "make another member the leader with qdcluster --transfer"
		}
		raise(p)
	}
}
