package history

import "slices"

// This file checks that an orderly stop has counted every presettled message that is lost with it (CFG A28b).

// onlyAStopExplains reports whether the sender's router has been stopped in order, and no other fault can have lost s. A router keeps
// such a message through an outage of any length, unless its queue is temporary.
func onlyAStopExplains(s *Send, causes []*Fault) bool {
	return s.To.Kind != Temporary && allOrderly(causes) && slices.ContainsFunc(causes, func(f *Fault) bool { return f.has(RouterLost, s.route()) })
}

// isReportedLost reports whether a stop of the sender's router may have counted s in its log. Each stop excuses as many messages as it
// has reported, and only if another fault has kept it from storing them. A message that was lost with an earlier process of the router
// is not in the count of a later one.
func (c *checker) isReportedLost(s *Send, causes []*Fault) bool {
	for _, f := range causes {
		if c.reportedBy[s] != nil || !f.has(RouterLost, s.route()) || len(c.faultsBetween(f.Start, f.Struck)) < 2 {
			continue
		}
		if slices.ContainsFunc(causes, func(g *Fault) bool { return g.has(RouterLost, s.route()) && s.Sent < g.Start && g.Start < f.Start }) {
			continue
		}
		excused := 0
		for other, stop := range c.reportedBy {
			if stop == f && other.To.Kind != Temporary { // the queue may have ended with the message
				excused++
			}
		}
		if excused < f.ReportedLost {
			if c.reportedBy == nil {
				c.reportedBy = map[*Send]*Fault{}
			}
			c.reportedBy[s] = f
		}
	}
	return c.reportedBy[s] != nil
}
