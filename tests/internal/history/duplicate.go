package history

import (
	"slices"
	"time"
)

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
		failed := slices.ContainsFunc(c.faultsBetween(from, to), func(f *Fault) bool { return !f.Orderly && (f.has(MemoryLost, r.route()) || f.LosesTail) })
		if c.Clustered && (r.From.Of.Kind == Queue || r.From.Durable) {
			failed = false
		}
		var kind Kind
		switch {
		case earlierCommit != nil && c.consumed(r):
			kind = CommittedTwice
		case c.fromFormerSite(before, r):
			kind = FormerSiteServed
		case c.mayHaveWaited(s, before, r):
			continue
		case c.storedAcknowledgement(before) && r.Arrived > before.Finished+storeLag:
			kind = AcknowledgementLost
		case !r.Redelivered && !c.mayBeFirst(r, before):
			kind = UnmarkedDuplicate
		case before.Txn != nil || before.Crashed || before.Refusal == Modified || failed:
			continue
		case !c.wasCutOff(from, to, before, r):
			kind = NeedlessDuplicate
		case c.onlyStopped(firstToArrive(before, r), from, to):
			kind = StopRepeats
		default:
			continue
		}
		c.add(kind, from, to, s.ID, s)
	}
}

// firstToArrive returns the receipt whose consumer held the message when the broker took it back. That consumer may process it last, from
// its prefetch.
func firstToArrive(a, b *Receipt) *Receipt {
	if b.Arrived < a.Arrived {
		return b
	}
	return a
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
	return r.Txn == nil && r.Finished > 0 && r.Refusal != Modified && c.keptLinks(r.route(), r.Arrived, r.Finished+storeLag)
}

// onlyStopped reports whether nothing but the orderly stop of its own router has cut a consumer off between two times. A stop need not wait
// longer than stopPatience for a message that is being processed.
func (c *checker) onlyStopped(r *Receipt, from, to Time) bool {
	faults := slices.DeleteFunc(c.faultsBetween(from, to), func(f *Fault) bool { return !f.has(Interrupted, r.route()) })
	return len(faults) == 1 && faults[0].Orderly && faults[0].has(RouterLost, r.route()) &&
		(r.Finished > 0 || faults[0].Struck < faults[0].Start+stopPatience)
}

// stopPatience is the least time that SIGTERM leaves a consumer (CFG A28a).
const stopPatience = 4 * time.Second
