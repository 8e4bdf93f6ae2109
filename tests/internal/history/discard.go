package history

import (
	"fmt"
	"slices"
)

// This file checks failed deliveries, dead letters and expiry, by docs/reference/details/delivery-rules.md.

// discarded reports whether a message has arrived as a dead letter or as an expired one.
func (c *checker) discarded(s *Send) bool {
	return slices.ContainsFunc(c.receiptOf[s], func(r *Receipt) bool { return r.From.Discards != nil })
}

// refusals counts the deliveries of a message that its consumers have given an outcome.
func (c *checker) refusals(s *Send, outcome Result) (n int) {
	for _, r := range c.receiptOf[s] {
		if r.Refusal == outcome {
			n++
		}
	}
	return n
}

// discardReasons returns the reasons for which a message may have left its queue unprocessed by a time.
func (c *checker) discardReasons(s *Send, at Time) (reasons []string) {
	if c.refusals(s, Rejected) > 0 {
		reasons = append(reasons, "rejected")
	}
	if limit := s.To.MaxAttempts; limit > 0 && c.refusals(s, Modified)+c.lostConnections(s, at) >= limit {
		reasons = append(reasons, "delivery-limit")
	}
	if s.TTL > 0 && at >= s.Sent+s.TTL {
		reasons = append(reasons, "expired")
	}
	return reasons
}

// lostConnections counts the faults in which a running router may have lost a consumer that held the message. That is a failed delivery.
func (c *checker) lostConnections(s *Send, until Time) (n int) {
	for _, f := range c.faultsBetween(s.Sent, until) {
		if f.Struck == 0 && slices.ContainsFunc(c.receipts, func(r *Receipt) bool { return r.From.Of == s.To && f.has(RouterLost, r.route()) }) {
			n++
		}
	}
	return n
}

// mayHaveWaited reports whether a message that a consumer has refused may have waited for a full dead-letter queue until a fault, after
// which r has got it again.
func (c *checker) mayHaveWaited(s *Send, refused, r *Receipt) bool {
	overflows := slices.ContainsFunc(c.readers, func(letters *Reader) bool { return letters.Of == s.To && letters.Overflows })
	return overflows && refused.Refusal != Unknown && r.Redelivered && !c.keptLinks(r.route(), refused.Finished, r.Arrived)
}

// crossedBy returns when a message must have reached its consumer that has left its queue by a time. On a slow link it waits behind that
// consumer's earlier messages.
func (c *checker) crossedBy(on route, left Time) Time {
	for _, f := range c.faults {
		if f.slows(on) && f.Start <= left+storeLag {
			left = max(left, f.End)
		}
	}
	return left + storeLag
}

// checkDiscards checks that a message has left its queue for a true reason, and neither too early nor too late.
func (c *checker) checkDiscards(s *Send) {
	var movedTo *Reader
	var failed []*Receipt // those that must have counted
	for _, r := range c.receiptOf[s] {
		undisturbed := func(from, to Time) bool { return c.keptLinks(r.route(), from, to) }
		switch expiry := c.storedBy(s) + s.TTL; {
		case r.From.Discards != nil:
			if !slices.Contains(r.From.Discards, r.Discard) || (movedTo != nil && movedTo != r.From) || !slices.Contains(c.discardReasons(s, r.Arrived), r.Discard) {
				c.add(NeedlessDiscard, s.Sent, r.Arrived, s.ID, s)
			}
			movedTo = r.From
		case s.TTL > 0 && s.confirmed() && r.Arrived > c.crossedBy(r.route(), expiry) && undisturbed(r.Arrived-storeLag, r.Arrived):
			c.add(ExpiredDelivered, s.Sent, r.Arrived, s.ID, s)
		case s.To.MaxAttempts > 0 && len(failed) == s.To.MaxAttempts:
			if last := failed[len(failed)-1]; r.Arrived >= last.Arrived && !c.mayHaveWaited(s, last, r) { // an earlier copy may be processed later
				c.add(TooManyAttempts, s.Sent, r.Arrived, s.ID, s)
			}
		case len(failed) > 0 && r.Arrived < failed[len(failed)-1].Finished+s.To.RedeliveryDelay && undisturbed(r.Arrived, r.Started):
			c.add(Early, s.Sent, r.Arrived, fmt.Sprintf("%s has a redelivery delay of %v", s.ID, s.To.RedeliveryDelay), s)
		case r.Refusal == Modified && undisturbed(r.Arrived, r.Finished+storeLag):
			failed = append(failed, r)
		case r.Refusal == Unknown && c.storedAcknowledgement(r) && c.discarded(s):
			c.add(NeedlessDiscard, s.Sent, r.Finished, s.ID, s)
		}
	}
}
