package history

import (
	"fmt"
	"slices"
)

// checkLosses checks that a reader got every message that it is owed. An abandoned reader is owed only the messages that were
// stored before the last one that it got was sent. A message that a returning site has stored goes ahead of older ones, and does not count.
func (c *checker) checkLosses(r *Reader, receipts []*Receipt) {
	got := map[*Send]bool{}
	var latest *Send
	backed := r.Backed
	if r.Unbacked {
		backed = never
	}
	for _, receipt := range receipts {
		s := c.byID[receipt.ID]
		got[s] = got[s] || c.consumed(receipt)
		if !receipt.Direct {
			backed = min(backed, receipt.Arrived)
		}
		if !receipt.Direct && !c.atSiteReturn(s.Sent, s.settled()) && (latest == nil || s.Sent > latest.Sent) {
			latest = s
		}
	}
	for _, s := range c.sendsTo[r.Of] {
		passed := latest != nil && !r.Of.Sharded && c.storedBy(s) < latest.Sent
		if got[s] || !r.selects(s) || c.discarded(s) || s.Sent < r.Confirmed || !(r.Emptied || passed) {
			continue
		}
		kind, owed := c.lossKind(r, s, backed)
		if !owed {
			continue
		}
		from, to := s.Sent, s.settled()
		switch kind {
		case SubscriptionNotMade, ShardMissed:
			from = r.Confirmed
			to = max(r.Confirmed, r.Backed)
		case SubscriberGap, TemporaryEmptied, AcceptedLost:
			to = max(to, c.lostBy(s, receipts))
		}
		volatile, until := kind == SubscriberGap || kind == TemporaryEmptied, to
		if kind == PlannedPresettledLoss || s.Overtaken { // it may have been stored, and then lost as an accepted message would be
			volatile, until = r.Of.Kind == Temporary || (r.Of.Kind == Topic && !r.Durable), c.lostBy(s, receipts)
		}
		if volatile && c.mayLoseVolatile(r, from, until) {
			continue
		}
		c.add(kind, from, to, fmt.Sprintf("%s, confirmed at %s, did not get %s", r.Name, clock(r.Confirmed), s.ID), s)
	}
}

// storedBy returns a time by which a message was stored, if it ever was.
func (c *checker) storedBy(s *Send) Time {
	if s.result() == Presettled {
		return c.worksFrom(s.route(), s.Sent) + storeLag
	}
	if x := s.Txn; x != nil && (x.Result == Unknown || x.Result == InDoubt) {
		return max(s.settled(), c.worksFrom(s.route(), x.Discharged)+storeLag)
	}
	return s.settled()
}

// lostBy returns a time by which a reader had lost s: when it first got a message that was sent after s was stored. Shards keep no
// order, so s may have waited until the end.
func (c *checker) lostBy(s *Send, receipts []*Receipt) Time {
	for _, r := range receipts {
		if !s.To.Sharded && c.byID[r.ID].Sent > c.storedBy(s) {
			return r.Arrived
		}
	}
	return c.Now()
}

// lossKind classifies a message that a reader did not get. owed is false if the sender had no reason to think that it was stored.
// backed is when a broker first showed that it has the reader.
func (c *checker) lossKind(r *Reader, s *Send, backed Time) (kind Kind, owed bool) {
	partial := s.Txn != nil && (s.Txn.Result == Unknown || s.Txn.Result == InDoubt) && c.tookEffect(s.Txn)
	unaccepted := slices.Contains([]Result{Released, Modified, NoError}, s.result())
	presettled := s.result() == Presettled
	if presettled && r.Of.Kind != Routed && len(c.receiptOf[s]) == 0 {
		if kind, owed, explained := c.presettledLoss(s); explained {
			return kind, owed
		}
	}
	switch {
	case r.Of.Kind == Routed:
		return AcceptedLost, s.confirmed()
	case !s.confirmed() && !partial && !unaccepted && !presettled:
		return "", false
	case s.Overtaken && len(c.receiptOf[s]) == 0: // a message that another reader got was part of the commit
		return c.overtakingKind(s.Txn), true
	case s.result() == Released && c.missedCreation(s), s.result() == Modified && c.cutOffSinceCreation(s):
		return "", false
	case c.bypassed(s):
		return TopicBypassed, r.Of.Kind == Topic
	case s.Sent < backed:
		return SubscriptionNotMade, true
	case s.result() == Released || s.result() == Modified:
		return UnacceptedLost, true
	case r.Of.Kind == Temporary:
		return TemporaryEmptied, true
	case r.Of.Kind == Topic && !r.Durable:
		return SubscriberGap, true
	case unaccepted && len(c.receiptOf[s]) == 0 && len(c.faultsBetween(s.Sent, s.Answered)) > 0:
		return UnacceptedLost, true
	case r.Of.Kind == Topic && r.Of.Sharded:
		return ShardMissed, true
	case r.Of.Kind == Topic && c.atSiteReturn(s.Sent, s.settled()):
		return FormerSiteServed, true
	case presettled:
		return PresettledLost, true
	case partial:
		return PartialTransaction, true
	}
	return AcceptedLost, true
}

// presettledLoss is lossKind for a presettled message that a fault may have taken. It is lost in flight, with its own router, or after
// waiting there for too long. explained is false if no fault can have done so.
func (c *checker) presettledLoss(s *Send) (kind Kind, owed, explained bool) {
	on := s.route()
	leaves := c.worksFrom(on, s.Sent)
	for _, r := range c.receipts { // it had left when a later message of its sender arrived
		if later := c.byID[r.ID]; later != nil && !s.To.Sharded && later.Producer == s.Producer && later.order > s.order {
			leaves = min(leaves, r.Arrived)
		}
	}
	waited := leaves - s.Sent
	causes := c.linkLosses(on, s.Sent, leaves+storeLag)
	if s.To.Pauses { // it may still be at its router during any later fault
		for _, f := range c.faultsBetween(s.Sent, never) {
			if f.has(RouterLost, on) {
				causes = append(causes, f)
			}
			waited = max(waited, c.worksFrom(on, f.Start)-f.Start)
		}
	}
	if (waited >= sendPatience && !onlyAStopExplains(s, causes)) || c.isReportedLost(s, causes) {
		return "", false, true
	}
	return PlannedPresettledLoss, allOrderly(causes), len(causes) > 0
}

// overtakingKind classifies a commit that has succeeded ahead of a message. The router must notice that if an outage has taken the credit,
// unless a part of the transaction was sent, or the sites were changing.
func (c *checker) overtakingKind(x *Transaction) Kind {
	partSent := slices.ContainsFunc(c.sendsIn[x], func(s *Send) bool { return !s.Overtaken })
	if x.CreditRevoked && !x.With.Pauses && !partSent && !c.affected(Replaced, x.route(), x.Began, x.Ended) {
		return PartialTransaction
	}
	return CommitOvertakes
}
