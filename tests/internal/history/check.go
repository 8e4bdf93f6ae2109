package history

import (
	"fmt"
	"slices"
	"time"
)

const (
	// storeLag bounds the time in which a healthy network stores a change, and replicates it to the other site.
	storeLag = 2 * time.Second
	// fencingLag bounds the time in which a site that returns hands its queues over.
	fencingLag = 10 * time.Second
	// ReconnectLag is how long after a fault's end its links may still be down: a connector's pause, and the routing protocol.
	ReconnectLag = 7 * time.Second
	// uplinkPatience bounds the time in which an edge router leaves a silent uplink, and gets the directory from another.
	uplinkPatience = 10 * time.Second
	// nodeGrace is how long a client may be cut off and keep a non-durable subscription, allowing for the time to reconnect.
	nodeGrace = 45 * time.Second
	// hostPatience is how long a broker may be away until a temporary queue moves to another one, allowing for the same.
	hostPatience = 30 * time.Second
)

// A checker holds the indexes of one check.
type checker struct {
	*History
	found     []Violation
	byID      map[string]*Send
	sendsTo   map[*Destination][]*Send
	sendsIn   map[*Transaction][]*Send
	receiptOf map[*Send][]*Receipt
}

// Check returns the violations in the history. The applications must have ended.
func (h *History) Check() []Violation {
	c := &checker{History: h, found: slices.Clone(h.violations), byID: map[string]*Send{}, sendsTo: map[*Destination][]*Send{},
		sendsIn: map[*Transaction][]*Send{}, receiptOf: map[*Send][]*Receipt{}}
	for _, s := range h.sends {
		c.byID[s.ID] = s
		c.sendsTo[s.To] = append(c.sendsTo[s.To], s)
		c.sendsIn[s.Txn] = append(c.sendsIn[s.Txn], s)
	}
	receiptsFrom := map[*Reader][]*Receipt{}
	for _, r := range h.receipts {
		s := c.byID[r.ID]
		if s == nil || s.To != r.From.Of {
			c.add(ForeignMessage, r.Arrived, r.Arrived, r.String())
			continue
		}
		c.receiptOf[s] = append(c.receiptOf[s], r)
		receiptsFrom[r.From] = append(receiptsFrom[r.From], r)
	}
	for _, s := range h.sends {
		c.checkSend(s)
	}
	c.checkRollbacks()
	c.checkPlacements()
	for _, r := range h.readers {
		receipts := receiptsFrom[r]
		c.checkLosses(r, receipts)
		if r.Of.Kind == Routed {
			continue
		}
		stored := slices.DeleteFunc(slices.Clone(receipts), func(r *Receipt) bool { return c.exempt(c.byID[r.ID]) })
		c.checkDuplicates(stored)
		c.checkOrder(r, stored)
		c.checkExclusion(r, stored)
		if !r.Of.Sharded {
			c.checkLateness(r, stored)
		}
	}
	for i := range c.found {
		v := &c.found[i]
		v.Faults = h.faultsBetween(v.from, v.to)
	}
	return c.found
}

// add records a violation whose cause lies between two times, with the events of the messages that it concerns.
func (c *checker) add(kind Kind, from, to Time, text string, messages ...*Send) {
	v := Violation{Kind: kind, Text: text, from: from, to: to}
	for _, s := range messages {
		v.Events = append(v.Events, s.String())
		for _, r := range c.receiptOf[s] {
			v.Events = append(v.Events, r.String())
		}
	}
	c.found = append(c.found, v)
}

// bypassed reports whether a message reached a consumer without passing its broker.
func (c *checker) bypassed(s *Send) bool {
	return s.To.Kind != Routed && slices.ContainsFunc(c.receiptOf[s], func(r *Receipt) bool { return r.Direct })
}

// exempt reports whether a message is left out of the checks of order and repetition. A bypass is reported once, as such. Replication
// between sites is asynchronous, so the other site may learn late of a send, and never of an acknowledgement.
func (c *checker) exempt(s *Send) bool {
	return c.bypassed(s) || c.inLostTail(s.Sent, s.settled()) ||
		slices.ContainsFunc(c.receiptOf[s], func(r *Receipt) bool { return c.inLostTail(r.Started, r.acknowledged()) })
}

// inLostTail reports whether a period overlaps the last moments before the loss of a site, whose changes the other site may lack.
func (c *checker) inLostTail(from, to Time) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool { return f.LosesTail && from <= f.Start && f.Start-storeLag <= to })
}

// atSiteReturn reports whether a period overlaps the return of a site that was lost, when it has not yet learned of the promotion.
func (c *checker) atSiteReturn(from, to Time) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool { return f.LosesTail && from <= f.End+fencingLag && f.End <= to })
}

// wasCutOff reports whether the router of one of the consumers was stopped, or had no path to a broker, between two times. The broker then
// gives that consumer's messages to others.
func (c *checker) wasCutOff(from, to Time, receipts ...*Receipt) bool {
	return slices.ContainsFunc(c.faultsBetween(from, to), func(f *Fault) bool {
		return slices.ContainsFunc(receipts, func(r *Receipt) bool { return slices.Contains(f.CutOff, r.Router) })
	})
}

// missedCreation reports whether the sender's router was cut off when the destination was created, and may take it for an ordinary address.
// That includes a broker which had just restarted then, if the router has had no time to reconnect before the send or the next stop.
func (c *checker) missedCreation(s *Send) bool {
	created := s.To.Created
	faults := c.faultsBetween(created, s.Sent)
	return created > 0 && slices.ContainsFunc(faults, func(f *Fault) bool {
		stopsAgain := func(next *Fault) bool {
			return next.StopsBroker && f.End <= next.Start && next.Start < f.End+ReconnectLag
		}
		isReconnecting := !c.Clustered && s.Router != f.Where && f.End <= s.Sent && s.Sent < f.End+ReconnectLag
		if s.To.Unconfirmed && slices.Contains(f.Behind, s.Router) && s.Sent < f.Start+uplinkPatience {
			return true
		}
		return slices.Contains(f.CutOff, s.Router) || (f.StopsBroker && f.Start < created && (isReconnecting || slices.ContainsFunc(faults, stopsAgain)))
	})
}

// cutOffSinceCreation reports whether one fault has cut off the sender's router from before the destination's creation until the send.
// An edge router then forwards the message like any other, and reports the loss of its uplink with the outcome modified.
func (c *checker) cutOffSinceCreation(s *Send) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool {
		return f.Start < s.To.Created && s.Sent <= f.End && slices.Contains(f.CutOff, s.Router)
	})
}

// mayLoseVolatile reports whether a temporary queue or a non-durable subscription may have lost its messages between two times: its broker
// has lost its memory, or it was apart from its client for too long.
func (c *checker) mayLoseVolatile(r *Reader, from, to Time) bool {
	patience := nodeGrace
	if r.Of.Kind == Temporary && c.SeveralBrokers {
		patience = hostPatience
	}
	if slices.ContainsFunc(c.faultsBetween(from, to), func(f *Fault) bool { return f.LosesMemory }) {
		return true
	}
	var apart, counted Time
	for _, f := range c.faultsBetween(c.cutOffSince(r.Router, from), to) {
		if slices.Contains(f.CutOff, r.Router) || (f.StopsBroker && r.Of.Kind == Temporary) {
			apart, counted = apart+max(0, f.End-max(f.Start, counted)), max(counted, f.End)
		}
	}
	return apart > patience
}

// cutOffSince returns the start of the outage that a router is in at a time, or that time. A fault continues the outage of one that has
// ended too recently for the router to reconnect.
func (c *checker) cutOffSince(router string, at Time) Time {
	since := at
	for _, f := range slices.Backward(c.faults) {
		if f.Start < since && f.End+ReconnectLag > since && slices.Contains(f.CutOff, router) {
			since = f.Start
		}
	}
	return since
}

// settled returns when the application learned the result of a send, or when it sent the message if it never did.
func (s *Send) settled() Time {
	if s.Txn != nil {
		return max(s.Sent, s.Txn.Ended)
	}
	return max(s.Sent, s.Answered)
}

// result returns what the application was told about a message.
func (s *Send) result() Result {
	if s.Txn != nil {
		return s.Txn.Result
	}
	return s.Result
}

// confirmed reports whether the application was told that the message is stored.
func (s *Send) confirmed() bool { return s.result() == Accepted || s.result() == Committed }

// acknowledged returns when the consumer had finished with a message.
func (r *Receipt) acknowledged() Time {
	if r.Txn != nil {
		return max(r.Started, r.Txn.Ended)
	}
	return max(r.Started, r.Finished)
}

// tookEffect reports whether a transaction is known to have been committed: its application was told so, or one of its messages arrived.
func (c *checker) tookEffect(x *Transaction) bool {
	return x.Result == Committed || slices.ContainsFunc(c.sendsIn[x], func(s *Send) bool { return len(c.receiptOf[s]) > 0 })
}

// consumed reports whether a receipt counts: it is outside a transaction, or in one that took effect.
func (c *checker) consumed(r *Receipt) bool { return r.Txn == nil || c.tookEffect(r.Txn) }

// checkSend checks the rules that concern one message alone.
func (c *checker) checkSend(s *Send) {
	needsFault := s.Result == InDoubt || (s.Result == Rejected && s.To.Kind != Temporary)
	if needsFault && len(c.faultsBetween(s.Sent, s.Answered)) == 0 {
		c.add(NeedlessRejection, s.Sent, s.Answered, s.ID, s)
	}
	receipts := c.receiptOf[s]
	if len(receipts) == 0 {
		return
	}
	first := receipts[0]
	switch {
	case c.bypassed(s):
		if s.To.Kind == Queue {
			c.add(QueueBypassed, s.Sent, first.Arrived, s.ID, s)
		}
	case s.To.Kind == Routed:
	case slices.Contains([]Result{Rejected, Released, RolledBack, Aborted}, s.result()):
		c.add(RefusedDelivered, s.Sent, s.settled(), s.ID, s)
	case first.Arrived < s.Sent+s.Delay-time.Millisecond: // delivery times are whole milliseconds
		c.add(Early, s.Sent, first.Arrived, fmt.Sprintf("%s has a delay of %v", s.ID, s.Delay), s)
	}
}

// checkRollbacks checks that only a transaction that was open during a fault fails, or one whose consumer has lost its messages.
func (c *checker) checkRollbacks() {
	first := map[*Transaction]*Receipt{}
	for _, r := range c.receipts {
		if first[r.Txn] == nil {
			first[r.Txn] = r
		}
	}
	for _, x := range c.txns {
		if x.Result != RolledBack || len(c.faultsBetween(x.Began, x.Ended)) > 0 {
			continue
		}
		from := x.Began
		if r := first[x]; r != nil {
			if from = min(from, r.Arrived); c.wasCutOff(from, x.Ended, r) {
				continue
			}
		}
		c.add(NeedlessRollback, from, x.Ended, x.String())
	}
}

// checkPlacements checks that all messages of a group were found in one shard.
func (c *checker) checkPlacements() {
	type group struct {
		of *Destination
		id string
	}
	first := map[group]placement{}
	for _, p := range c.placements {
		s := c.byID[p.id]
		if other, seen := first[group{s.To, s.Group}]; !seen {
			first[group{s.To, s.Group}] = p
		} else if s.Group != "" && other.shard != p.shard {
			c.add(SplitGroup, s.Sent, s.settled(), fmt.Sprintf("%s is at %s, and %s at %s", other.id, other.shard, p.id, p.shard), c.byID[other.id], s)
		}
	}
}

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
		passed := latest != nil && !r.Of.Sharded && s.settled() < latest.Sent
		if got[s] || s.Sent < r.Confirmed || !(r.Emptied || passed) {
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
		if (kind == SubscriberGap || kind == TemporaryEmptied) && c.mayLoseVolatile(r, from, to) {
			continue
		}
		c.add(kind, from, to, fmt.Sprintf("%s, confirmed at %s, did not get %s", r.Name, clock(r.Confirmed), s.ID), s)
	}
}

// lostBy returns a time by which a reader had lost s: when it first got a message that was sent after s was stored. Shards keep no
// order, so s may have waited until the end.
func (c *checker) lostBy(s *Send, receipts []*Receipt) Time {
	for _, r := range receipts {
		if !s.To.Sharded && c.byID[r.ID].Sent > s.settled() {
			return r.Arrived
		}
	}
	return c.Now()
}

// lossKind classifies a message that a reader did not get. owed is false if the sender had no reason to think that it was stored.
// backed is when a broker first showed that it has the reader.
func (c *checker) lossKind(r *Reader, s *Send, backed Time) (kind Kind, owed bool) {
	partial := s.Txn != nil && s.Txn.Result == Unknown && c.tookEffect(s.Txn)
	unaccepted := slices.Contains([]Result{Released, Modified, NoError}, s.result())
	switch {
	case r.Of.Kind == Routed:
		return AcceptedLost, s.confirmed()
	case !s.confirmed() && !partial && !unaccepted:
		return "", false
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
	case partial:
		return PartialTransaction, true
	}
	return AcceptedLost, true
}

// checkDuplicates checks each repeated processing of a message from one reader.
func (c *checker) checkDuplicates(receipts []*Receipt) {
	previous := map[string]*Receipt{}
	committed := map[string]*Receipt{}
	for _, r := range receipts {
		s, before, earlierCommit := c.byID[r.ID], previous[r.ID], committed[r.ID]
		previous[r.ID] = r
		if r.Txn != nil && c.tookEffect(r.Txn) {
			committed[r.ID] = r
		}
		if before == nil {
			continue
		}
		from, to := min(before.Arrived, r.Arrived), max(before.Arrived, r.Arrived)
		failed := slices.ContainsFunc(c.faultsBetween(from, to), func(f *Fault) bool { return !f.Orderly && (f.LosesMemory || f.LosesTail) })
		if c.Clustered && (r.From.Of.Kind == Queue || r.From.Durable) {
			failed = false
		}
		var kind Kind
		switch {
		case earlierCommit != nil && c.consumed(r):
			kind = CommittedTwice
		case c.fromFormerSite(before, r):
			kind = FormerSiteServed
		case c.storedAcknowledgement(before) && r.Arrived > before.Finished+storeLag:
			kind = AcknowledgementLost
		case !r.Redelivered && !c.mayBeFirst(r, before):
			kind = UnmarkedDuplicate
		case before.Txn == nil && !before.Crashed && !failed && !c.wasCutOff(from, to, before, r):
			kind = NeedlessDuplicate
		default:
			continue
		}
		c.add(kind, from, to, s.ID, s)
	}
}

// mayBeFirst reports whether r may be the first delivery of its message, although a marked one was processed before it. It has then waited
// in a prefetch, or was on its way when its consumer was cut off.
func (c *checker) mayBeFirst(r, before *Receipt) bool {
	another := slices.ContainsFunc(c.receiptOf[c.byID[r.ID]], func(o *Receipt) bool { return o != r && o.From == r.From && !o.Redelivered })
	return !another && (r.Arrived < before.Arrived || c.wasCutOff(before.Arrived, before.Arrived, r))
}

// fromFormerSite reports whether a message that was consumed during the loss of a site, and no other fault, arrived again at its return.
func (c *checker) fromFormerSite(before, again *Receipt) bool {
	stored := before.acknowledged() + storeLag
	faults := c.faultsBetween(before.Arrived, stored)
	if len(faults) != 1 || !faults[0].LosesTail || before.Finished == 0 || !c.consumed(before) {
		return false
	}
	loss := faults[0]
	return loss.Start+storeLag < before.Arrived && stored < again.Arrived && loss.End <= again.Arrived && again.Arrived <= loss.End+fencingLag
}

// storedAcknowledgement reports whether nothing could keep a receipt's acknowledgement from being stored.
func (c *checker) storedAcknowledgement(r *Receipt) bool {
	return r.Txn == nil && r.Finished > 0 && len(c.faultsBetween(r.Arrived, r.Finished+storeLag)) == 0
}

// checkOrder checks that the stored messages of one producer are first processed in the order of their sending: all of them if the
// reader is ordered and has no shards, and otherwise those of one group.
func (c *checker) checkOrder(reader *Reader, receipts []*Receipt) {
	type stream struct{ producer, group string }
	newest := map[stream]*Receipt{}
	seen := map[*Send]bool{}
	for _, r := range receipts {
		s := c.byID[r.ID]
		if seen[s] || !s.confirmed() || s.Delay > 0 || (s.Group == "" && (!reader.Ordered || reader.Of.Sharded)) {
			continue
		}
		seen[s] = true
		key := stream{s.Producer, s.Group}
		if ahead := newest[key]; ahead != nil && c.byID[ahead.ID].order > s.order {
			if ahead.Consumer == r.Consumer || !c.wasCutOff(r.Arrived, ahead.Arrived, r) {
				c.add(OutOfOrder, s.Sent, r.Started, fmt.Sprintf("%s after %s at %s", s.ID, ahead.ID, reader.Name), s, c.byID[ahead.ID])
			}
			continue
		}
		newest[key] = r
	}
}

// checkLateness checks that, without a fault, no message overtakes a delayed one that was stored before it and was due before it.
func (c *checker) checkLateness(reader *Reader, receipts []*Receipt) {
	if !reader.Ordered {
		return
	}
	var ahead []*Send
	for _, r := range receipts {
		s := c.byID[r.ID]
		if s.Delay == 0 || !s.confirmed() || c.receiptOf[s][0] != r {
			continue
		}
		i := slices.IndexFunc(ahead, func(t *Send) bool { return s.settled() < t.Sent && s.settled()+s.Delay < t.Sent+t.Delay })
		if i >= 0 && len(c.faultsBetween(s.Sent, r.Arrived)) == 0 {
			c.add(Late, s.Sent, r.Arrived, fmt.Sprintf("%s has a delay of %v, and %s of %v", s.ID, s.Delay, ahead[i].ID, ahead[i].Delay), s, ahead[i])
		}
		ahead = append(ahead, s)
	}
}

// checkExclusion checks that one consumer at a time processes the messages of a group, or of a queue with a single active consumer. A
// consumer whose link ended during the processing, or that was cut off, cannot be excluded.
func (c *checker) checkExclusion(reader *Reader, receipts []*Receipt) {
	active := map[string]*Receipt{} // by group
	for _, r := range receipts {
		s := c.byID[r.ID]
		group := s.Group
		if reader.Of.Exclusive && !reader.Of.Sharded {
			group = "all"
		}
		if group == "" {
			continue
		}
		other := active[group]
		if other != nil && other.Consumer != r.Consumer && r.Started < other.Finished && r.Finished > 0 &&
			!c.wasCutOff(min(other.Arrived, r.Arrived), r.Started, other, r) {
			c.add(TwoConsumers, min(other.Arrived, r.Arrived), r.Started, fmt.Sprintf("%s and %s at %s", other.Consumer, r.Consumer, reader.Name), c.byID[other.ID], s)
		}
		if other == nil || r.Finished > other.Finished {
			active[group] = r
		}
	}
}
