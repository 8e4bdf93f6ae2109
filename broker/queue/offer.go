package queue

import (
	"math"
	"slices"
)

// MostOffered is how many messages are looked at for offers at once.
const MostOffered = 2048

// Offers reports whether consumers get a message only when its [Offer] is applied. A store has it as if the delivery had failed
// from then on: that is what has happened if somebody else has to go on from there (AMQP 1.0 part 3 §3.2.1). A [Redeliver]
// takes the offer back.
func (q *Queue) Offers() bool {
	return q.state.Offers && q.Definition.Durable && q.Definition.Role == Live && !q.gone
}

// offer appends the Offer of a message, unless there has been one.
func (q *Queue) offer(b []Op, e *entry, s Seq) []Op {
	if e.state&offering != 0 {
		return b
	}
	if len(q.offers) == cap(q.offers) {
		q.pruneOffers()
		q.offers = slices.Grow(q.offers, max(64, len(q.offers)))
	}
	q.offers = append(q.offers, s)
	e.state |= offering
	return append(b, Op{Kind: Offer, Queue: q.ID, Seq: s, DeliveryCount: min(e.failed, math.MaxUint32-1) + 1, Annotations: q.annotations[s]})
}

// pruneOffers forgets the offers that a consumer has taken up, or that were taken back.
func (q *Queue) pruneOffers() {
	q.offers = slices.DeleteFunc(q.offers, func(s Seq) bool {
		b, i := q.index.find(s)
		return b == nil || b.entries[i].state&(offering|acquired|leaving) != offering
	})
	slices.Sort(q.offers)
	q.offers = slices.Compact(q.offers)
}

// Unclaimed returns the messages that were offered and that no consumer has acquired, and forgets them.
func (q *Queue) Unclaimed() []Seq {
	q.pruneOffers()
	seqs := q.offers
	if q.offers = nil; !q.Offers() {
		return nil
	}
	return seqs
}

// OfferComing appends the offers of messages that are still to be stored, as far as credit is left for them behind those that
// wait. So one commit does for both while consumers keep up.
func (q *Queue) OfferComing(b []Op, credit int) []Op {
	beyond := max(0, q.count-(q.stats.Acquired-q.settling)-int64(credit))
	for s := q.Last() - Seq(beyond); credit > 0; s, credit = s-1, credit-1 {
		blk, i := q.index.find(s)
		if blk == nil || blk.entries[i].state&(coming|leaving|offering) != coming {
			break
		}
		b = q.offer(b, &blk.entries[i], s)
	}
	return b
}

// Awaits reports whether the last Next found a message that c cannot have before it is offered, and whether that is proposed.
func (c *Consumer) Awaits() (awaits, proposed bool) { return c.awaits, c.proposed }

// Offer appends the offers of so many messages as c is to have next.
func (c *Consumer) Offer(b []Op, count int) []Op {
	q, ahead := c.queue, *c
	ahead.cursors = &[priorities]cursor{}
	if c.cursors != nil {
		for p, k := range c.cursors { // the front of a heap is one
			ahead.cursors[p] = cursor{k.at, slices.Clone(k.again[:min(len(k.again), MostOffered)])}
		}
	}
	for looked := 0; count > 0 && looked < MostOffered; looked++ {
		s, priority, ok := ahead.candidate()
		if !ok {
			break
		}
		blk, i := q.index.find(s)
		if c.Match != nil && blk.payload(i) == nil && blk.entries[i].size > 0 {
			break
		}
		ahead.cursors[priority].pass(s)
		if c.takes(blk, i, s) {
			b = q.offer(b, &blk.entries[i], s)
			count--
		} else {
			q.state.passed++
		}
		if c.Match != nil && q.state.Tired() {
			break
		}
	}
	return b
}
