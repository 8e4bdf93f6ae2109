package history

import (
	"fmt"
	"slices"
)

// checkOrder checks that the stored messages of one producer are first accepted in the order of their sending: all of them if the
// reader is ordered and has no shards, and otherwise those of one group.
func (c *checker) checkOrder(reader *Reader, receipts []*Receipt) {
	type stream struct{ producer, group string }
	newest := map[stream]*Receipt{}
	seen := map[*Send]bool{}
	for _, r := range receipts {
		s := c.byID[r.ID]
		if seen[s] || r.Refusal != Unknown || !c.keepsOrder(s) || s.Delay > 0 || (s.Group == "" && (!reader.Ordered || reader.Of.Sharded)) {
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

// checkRoutedOrder checks that each consumer of a plain address gets the messages of one sender's link in order, unless a fault may
// have changed their path (RT F60a).
func (c *checker) checkRoutedOrder(reader *Reader, receipts []*Receipt) {
	type stream struct {
		producer, consumer, router string
		link                       int
	}
	newest := map[stream]*Send{}
	for _, r := range receipts {
		s := c.byID[r.ID]
		if s.Link == 0 {
			continue
		}
		mayReroute := func(f *Fault) bool {
			isHealthy := f.BusyTrip > 0 && len(f.Effects) == 0
			return !isHealthy && f.Start <= r.Arrived && f.End >= s.Sent-Recovery
		}
		key := stream{s.Producer, r.Consumer, r.Router, s.Link}
		if ahead := newest[key]; ahead == nil || ahead.order < s.order {
			newest[key] = s
		} else if !slices.ContainsFunc(c.faults, mayReroute) {
			c.add(OutOfOrder, s.Sent, r.Started, fmt.Sprintf("%s after %s at %s", s.ID, ahead.ID, reader.Name), s, ahead)
		}
	}
}

// keepsOrder reports whether a message must precede the later ones of its producer. One without an outcome may arrive late, over a link
// that was given up.
func (c *checker) keepsOrder(s *Send) bool {
	if s.result() == Presettled {
		return c.keptLinks(s.route(), s.Sent, c.storedBy(s))
	}
	return s.confirmed()
}

// checkLateness checks that, on a path that works, no message overtakes a delayed one that was stored before it and was due before it.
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
		if i >= 0 && !c.affected(Interrupted, r.route(), s.Sent, r.Arrived) {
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
