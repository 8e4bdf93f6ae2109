package broker

import "qdrouter/broker/queue"

// offerCredit returns the total credit of the ready consumers that neither browse nor have a selector, up to queue.MostOffered.
func (n *node) credit() (sum int) {
	for _, l := range n.hungry {
		if !l.gone && !l.consumer.Browse && l.consumer.Match == nil {
			sum += l.credit()
		}
	}
	return min(sum, queue.MostOffered)
}

func (l *outLink) credit() int { return int(min(l.e.Credit(), queue.MostOffered)) }

// proposeOffers records in the store which messages the consumer is about to get; see [queue.Queue.Offers]. It reports whether the
// consumer has to wait for an offer to be committed.
func (l *outLink) offer(k *core) bool {
	awaits, proposed := l.consumer.Awaits()
	if awaits && (!proposed || l.credited) {
		l.credited = false
		count := l.credit()
		if l.consumer.Match == nil {
			count = l.n.credit()
		}
		before := len(k.slow.ops)
		if k.slow.ops = l.consumer.Offer(k.slow.ops, count); len(k.slow.ops) > before {
			k.join(l.n)
		}
		k.work += len(k.slow.ops) - before
	}
	return awaits
}

// offerNewMessages adds offers for the batch's own new messages if consumers have credit for them, which saves a commit.
func (b *batch) offerComing() {
	for _, n := range b.nodes {
		if n.q.Offers() {
			b.ops = n.q.OfferComing(b.ops, n.credit())
		}
	}
}

// retractOffers withdraws the offers of messages that were never sent, once the last consumer has detached. A new leader would
// count them as failed deliveries.
func (n *node) retractOffers(k *core) {
	if !n.unclaimed || n.pending > 0 || k.closed {
		return
	}
	n.unclaimed = false
	for l := range n.receivers {
		if !l.consumer.Browse {
			return
		}
	}
	for _, seq := range n.q.Unclaimed() {
		if _, ok := n.q.Acquire(seq); ok {
			b := k.batchOf(n, true)
			b.ops, _ = n.q.Modify(b.ops, seq, false, nil)
			n.returnWith(k, b, back{n: n, seq: seq})
			k.work++
		}
	}
}
