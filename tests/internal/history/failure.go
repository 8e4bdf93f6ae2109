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
	} else if from := s.Sent - s.Blocked; c.stalled(s.route(), from, s.Sent) || c.stalled(s.route(), s.Sent, s.Answered) {
		c.add(c.stallKind(), from, s.settled(), s.ID, s)
	}
}

// stalled reports whether a wait for a queue or topic has lasted although its route had to work. Routers leave a path that is silent, but
// not one that is only slow, so a detour does not shorten that wait.
func (c *checker) stalled(on route, from, to Time) bool {
	if (on.to.Kind != Queue && on.to.Kind != Topic) || on.to.Pauses || to-from <= stallLimit {
		return false
	}
	due := c.worksFrom(on, from) + stallLimit
	for _, f := range c.faults {
		switch {
		case f.Start > due || f.End < from:
		case !f.has(Interrupted, on):
			due += tripsPerRequest * f.BusyTrip
		case f.BusyTrip > 0:
			due = max(due, f.End+stallLimit)
		default:
			due += delaysPerRequest * f.Delay
		}
	}
	return to > due
}

func (c *checker) stallKind() Kind {
	if c.Flooded {
		return Starved
	}
	return Stalled
}

// mayReject implements the table "When a send fails".
func (c *checker) mayReject(s *Send) bool {
	on, from := s.route(), s.Sent
	if s.To.Pauses {
		from = max(from, s.Answered-sendPatience-storeLag) // until then it may have waited for room
	}
	switch {
	case c.Flooded && strings.Contains(s.Reason, "messageMemory did not allow it to wait"):
		return c.affected(Interrupted, on, s.Sent, s.Answered)
	case c.waitedInVain(on, from, s.Answered, sendPatience):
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
	case x.With.Pauses && strings.Contains(x.Reason, "is full"), slices.ContainsFunc(c.sendsIn[x], func(s *Send) bool { return s.Overtaken }):
		return true
	case !c.keptLinks(on, x.Began, x.Ended), c.waitedInVain(on, x.Began, x.Ended, commitPatience):
		return true
	case x.MayBuffer && (x.OutOfCredit || c.worksFrom(on, x.Began) > x.Began) && strings.Contains(x.Reason, "may have overtaken"):
		return true
	}
	return r != nil && c.wasCutOff(r.Arrived, x.Ended, r) // its consumer has lost the message
}

// mayDoubt reports whether no broker may have been able to tell the result of a commit.
func (c *checker) mayDoubt(x *Transaction) bool {
	on := x.route()
	forgot := func(f *Fault) bool { return f.has(MemoryLost, on) && !c.Clustered }
	return c.waitedInVain(on, x.Began, x.Ended, commitPatience) || slices.ContainsFunc(c.linkLosses(on, x.Began, x.Ended), forgot)
}

// IsWorkedOff reports whether the senders of a destination, which may be nil, wait for consumers that have taken up a message in the last
// period. Without a broker, credit and outcomes come only as fast as those work.
func (h *History) IsWorkedOff(to *Destination, period Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since := h.Now() - period
	return to != nil && to.Kind == Routed && slices.ContainsFunc(h.receipts, func(r *Receipt) bool { return r.From.Of == to && r.Started > since })
}
