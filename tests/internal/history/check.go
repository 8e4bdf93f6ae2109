package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A checker holds the indexes of one check.
type checker struct {
	reportedBy map[*Send]*Fault // the stop among whose reported losses a message is counted
	*History
	found     []Violation
	byID      map[string]*Send
	sendsTo   map[*Destination][]*Send
	sendsIn   map[*Transaction][]*Send
	receiptOf map[*Send][]*Receipt
}

// Check returns the violations in the history. The applications must have ended.
func (h *History) Check() []Violation {
	slices.SortStableFunc(h.faults, func(a, b *Fault) int { return cmp.Compare(a.Start, b.Start) })
	found := h.check()
	for i, v := range found {
		found[i].Faults = faultsBetween(h.faults, v.from, v.to)
	}
	return found
}

// check returns the violations that the faults do not excuse.
func (h *History) check() []Violation {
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
		if !r.From.selects(s) {
			c.add(NotSelected, r.Arrived, r.Arrived, r.String(), s)
		}
		c.receiptOf[s] = append(c.receiptOf[s], r)
		receiptsFrom[r.From] = append(receiptsFrom[r.From], r)
	}
	for _, s := range h.sends {
		c.checkSend(s)
	}
	c.checkCommits()
	c.checkPlacements()
	for _, r := range h.readers {
		receipts := receiptsFrom[r]
		if r.Discards == nil {
			c.checkLosses(r, receipts)
		}
		if r.Of.Kind == Routed {
			c.checkRoutedOrder(r, receipts)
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

// consumed reports whether a receipt counts: it accepts its message outside a transaction, or in one that took effect.
func (c *checker) consumed(r *Receipt) bool {
	return r.Refusal == Unknown && (r.Txn == nil || c.tookEffect(r.Txn))
}

func (r *Reader) selects(s *Send) bool { return r.Colour == "" || r.Colour == s.Colour }

// checkSend checks the rules that concern one message alone.
func (c *checker) checkSend(s *Send) {
	c.checkOutcome(s)
	if !c.exempt(s) {
		c.checkDiscards(s)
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
