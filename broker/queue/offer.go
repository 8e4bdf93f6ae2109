package queue

import (
	"math"
	"slices"
)

// MostOffered bounds how many messages are examined at once for offers, which record in the store
// that a message is about to be delivered.
const MostOffered = 2048

// Offers reports whether the queue stores each delivery before the consumer gets the message, with
// an [Offer] operation. From then on, the store has the message as possibly delivered, which is the
// correct state if another cluster member has to take over (AMQP 1.0 part 3 §3.2.1). A [Redeliver]
// withdraws the offer.
func (q *Queue) Offers() bool {
	return q.state.Offers && q.Definition.Durable && q.Definition.Role == Live && !q.gone && q.Definition.Forward.To == ""
}

// offer appends the Offer of message s to b and marks its entry e as offered, unless an offer was
// already proposed. An Offer records in the store that the message is about to be delivered.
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
	count := min(e.deliveryCount, math.MaxUint32-1) + 1
	return append(b, Op{Kind: Offer, Queue: q.ID, Seq: s, DeliveryCount: count, Suspect: e.suspect(), Annotations: q.annotationsOf(s)})
}

// pruneOffers removes from q.offers, the messages recorded as about to be delivered, those that a
// consumer has acquired or that are no longer due for delivery.
func (q *Queue) pruneOffers() {
	q.offers = slices.DeleteFunc(q.offers, func(s Seq) bool {
		b, i := q.index.find(s)
		return b == nil || b.entries[i].state&(offering|acquired|dequeuing) != offering
	})
	slices.Sort(q.offers)
	q.offers = slices.Compact(q.offers)
}

// Unclaimed returns the messages that were offered (recorded as about to be delivered) and that no
// consumer has acquired, and forgets them. It returns nil if the queue no longer uses offers. It
// omits messages that may have been delivered earlier: they stay marked in any case, and must
// remain available for a consumer that resumes its lost link.
func (q *Queue) Unclaimed() []Seq {
	q.pruneOffers()
	seqs := q.offers
	q.offers = nil
	if !q.Offers() {
		return nil
	}
	return slices.DeleteFunc(seqs, func(s Seq) bool {
		b, i := q.index.find(s)
		return b.entries[i].suspect() > 0
	})
}

// OfferComing appends offers, which store that a message is about to be delivered, for messages
// whose Enqueue is not applied yet, as far as credit remains after the older messages. While
// consumers keep up, one commit thus covers both the enqueue and the offer. It offers nothing while
// there are message groups, because the credit may be that of a consumer which cannot have the
// message.
func (q *Queue) OfferComing(b []Op, credit int) []Op {
	if q.HasGroups() {
		return b
	}
	beyond := max(0, q.count-q.stats.Scheduled-(q.stats.Acquired-q.settling)-int64(credit))
	for s := q.Last() - Seq(beyond); credit > 0; s, credit = s-1, credit-1 {
		blk, i := q.index.find(s)
		if blk == nil || blk.entries[i].state&(enqueuing|dequeuing|offering) != enqueuing {
			break
		}
		if blk.entries[i].state&delayed == 0 {
			b = q.offer(b, &blk.entries[i], s)
		}
	}
	return b
}

// Awaits reports whether the last Next found a message that must be offered (stored as about to be
// delivered) first, and whether that offer is already proposed.
func (c *Consumer) Awaits() (awaits, proposed bool) { return c.awaited != 0, c.proposed }

// Offer appends to b the offers (stored notices of an imminent delivery) of the next count messages
// that c may take, without advancing c. It may stop early: after examining MostOffered messages, at
// a payload that it needs and that is not in memory, or when the work budget for skipping messages
// is used up. It always offers the message that the last Next has found.
func (c *Consumer) Offer(b []Op, count int) []Op {
	q, ahead := c.queue, &cursors{}
	if c.cursors != nil {
		for p, k := range c.cursors { // a prefix of a heap is a heap
			ahead[p] = cursor{next: k.next, revisit: slices.Clone(k.revisit[:min(len(k.revisit), MostOffered)])}
		}
	}
	if blk, i := q.index.find(c.awaited); blk != nil && blk.entries[i].available() {
		b = q.offer(b, &blk.entries[i], c.awaited)
	}
	for looked := 0; count > 0 && looked < MostOffered; looked++ {
		s, priority, result := c.candidate(ahead)
		if result == paused && c.cursors == nil {
			c.resetCursors() // Next will then pass the other groups' messages, once
		}
		if result != found {
			break
		}
		blk, i := q.index.find(s)
		if (c.Match != nil || q.HasGroups()) && blk.lacksPayload(i) {
			break
		}
		refusing := c.refusingGroup(q.readGroup(blk, i))
		ahead[priority].markSeen(s, refusing)
		if refusing == nil && c.matches(blk, i, s) {
			b = q.offer(b, &blk.entries[i], s)
			count--
		} else {
			q.state.skipped++
		}
		if c.Match != nil && q.state.Tired() {
			break
		}
	}
	return b
}
