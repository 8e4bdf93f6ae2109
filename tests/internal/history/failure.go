package history

import (
	"slices"
	"strings"
)

// This file checks the failures and waits that applications have seen.

// checkOutcome checks that a send has failed or waited only for a reason.
func (c *checker) checkOutcome(s *Send) {
	if (s.Result == InDoubt || s.Result == Rejected) && !c.mayReject(s) {
		c.add(NeedlessRejection, s.Sent, s.Answered, s.ID, s)
	} else if from := s.Sent - s.Blocked; c.stalled(s.route(), from, s.Sent) || c.stalled(s.route(), c.inWindowFrom(s), s.Answered) {
		c.add(c.stallKind(), from, s.settled(), s.ID, s)
	}
}

func (c *checker) stallKind() Kind {
	if c.Flooded {
		return Starved
	}
	return Stalled
}

// mayReject implements the table "When a send fails".
func (c *checker) mayReject(s *Send) bool {
	on := s.route()
	switch {
	case c.Flooded && strings.Contains(s.Reason, "messageMemory did not allow it to wait"):
		return c.affected(Interrupted, on, s.Sent, s.Answered)
	case c.waitedInVain(on, s.Sent, s.Answered, sendPatience):
		return s.Result == InDoubt || s.To.Kind == Temporary || strings.Contains(s.Reason, "qd:queue-unavailable")
	case s.To.Kind == Temporary:
		gone := s.To.CreatorLeft <= s.Answered || c.affected(Offline|MemoryLost, route{s.To.CreatorRouter, s.To}, s.Sent, s.Answered)
		if s.Result == Rejected {
			return gone
		}
		return c.affected(Offline|MemoryLost, on, s.Sent, s.Answered) || (gone && !c.keptLinks(on, s.Sent, s.Answered))
	case s.Result == InDoubt: // another broker has replaced the one that could tell
		return c.affected(Replaced, on, s.Sent, s.Answered) || (s.To.Sharded && c.affected(Offline, on, s.Sent, s.Answered))
	}
	return false
}

// checkCommits checks that each commit has failed or waited only for a reason.
func (c *checker) checkCommits() {
	acknowledged := map[*Transaction]*Receipt{}
	for _, r := range slices.Backward(c.receipts) {
		acknowledged[r.Txn] = r
	}
	for _, x := range c.txns {
		switch {
		case x.Result == RolledBack && !c.mayRollBack(x, acknowledged[x]):
			c.add(NeedlessRollback, x.Began, x.Ended, x.String())
		case x.Result == InDoubt && !c.mayDoubt(x):
			c.add(NeedlessDoubt, x.Began, x.Ended, x.String())
		case c.stalled(x.route(), x.Began, x.Ended):
			c.add(c.stallKind(), x.Began, x.Ended, x.String())
		}
	}
}

// mayRollBack reports whether a commit may fail. r is the first message that it acknowledges, or nil.
func (c *checker) mayRollBack(x *Transaction, r *Receipt) bool {
	on := x.route()
	switch {
	case x.With.Pauses && strings.Contains(x.Reason, "is full"):
		return true
	case !c.keptLinks(on, x.Began, x.Ended), c.waitedInVain(on, x.Began, x.Ended, commitPatience):
		return true
	case strings.Contains(x.Reason, "may have overtaken") && c.mayLackCredit(x):
		return true
	}
	return r != nil && c.wasCutOff(r.Arrived, x.Ended, r) // its consumer has lost the message
}

// mayLackCredit reports whether a router may fail a commit because the sender had no credit (QUEUE 5.10). It holds a commit that has
// overtaken a message until that message follows, and gives up only after commitPatience; stalled judges that wait.
func (c *checker) mayLackCredit(x *Transaction) bool {
	hasOvertaken := slices.ContainsFunc(c.sendsIn[x], func(s *Send) bool { return s.Overtaken })
	wasHeldInVain := hasOvertaken && x.Ended-x.Discharged >= commitPatience
	beganInOutage := c.worksFrom(x.route(), x.Began) > x.Began
	return x.MayBuffer && (x.OutOfCredit || beganInOutage || wasHeldInVain)
}

// mayDoubt reports whether no broker may have been able to tell the result of a commit.
func (c *checker) mayDoubt(x *Transaction) bool {
	on := x.route()
	forgot := func(f *Fault) bool { return f.has(MemoryLost, on) && !c.Clustered }
	return c.waitedInVain(on, x.Began, x.Ended, commitPatience) || slices.ContainsFunc(c.linkLosses(on, x.Began, x.Ended), forgot)
}
