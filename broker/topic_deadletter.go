package broker

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A dead-letter or expiry address may be a topic. No publisher can wait, so each subscription that has space gets its copy (QUEUE 7.14).

var (
	errNoTaker     = &amqp.Error{Description: "no subscription of that topic wants it"}
	errRepublished = &amqp.Error{Description: "it is a dead letter already, and a subscription publishes none again, because they could multiply"}
)

// discardToTopic removes an acquired message from n, and publishes its dead letter. If the match is costly, a job does that.
func (n *node) discardToTopic(k *core, topic *node, seq queue.Seq, m *queue.Message, c *cause) {
	lose := func(k *core, why *amqp.Error) {
		n.countUndeliverable(k, topic.q.Definition.Name, why)
		n.removeMessage(k, seq, m.Durable, c.reason)
	}
	if s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true); n.subscription != nil &&
		queuelink.Lookup(s.MessageAnnotations.Value(m.Payload), DeadLetterQueue) != nil {
		lose(k, errRepublished)
		return
	}
	letter := *m
	n.prepareDeadLetter(k, topic, &letter, c)
	k.work += int(letter.Size >> 14) // for copying the payload
	letter.Arrived, letter.Duplicate = k.now, 0
	if e := topic.prepareMessage(k, &letter); e != nil {
		lose(k, e)
		return
	}
	if matched, ok := topic.matchQuickly(k, &letter, ""); ok && n.discards.publishing == 0 {
		n.publishDeadLetter(k, topic, seq, &letter, c, matched)
		clear(matched)
		return
	}
	user := routedUser
	if n.onDemand != nil {
		user = n.onDemand.user
	}
	n.discards.publishing++
	x, size := topic.newMatch(k, &letter, ""), int(letter.Size)
	k.discardReads.inFlight += size // the job holds a copy, which no quota counts
	k.addJob(user, func(k *core, y yielder) {
		complete := x.run(k, y)
		n.discards.publishing--
		switch _, exists := n.q.Get(seq); {
		case n.q.Gone() || !exists || n.storeFailed(k):
		case !complete || n.role != queue.Live || topic.role != queue.Live || n.handoverDeadline != 0:
			n.q.Release(seq, nil, false)
		default:
			k.recordMisses(x.missed)
			n.publishDeadLetter(k, topic, seq, &x.m, c, slices.DeleteFunc(x.matched, func(s *node) bool { return !s.isOffered("") }))
		}
		k.discardReads.inFlight -= size
		n.readDiscards(k)
		n.schedule(k)
	})
}

// publishDeadLetter removes a message from n and proposes its dead letter to the subscriptions that want it, in one batch. The message
// counts as undeliverable unless they all get it.
func (n *node) publishDeadLetter(k *core, topic *node, seq queue.Seq, letter *queue.Message, c *cause, matched []*node) {
	matched = slices.DeleteFunc(matched, func(s *node) bool { return s == n })
	copies := topic.newPublication(k, letter, matched)
	b := k.batchForAll(append(matched[:len(matched):len(matched)], n), letter.Durable)
	var failure *amqp.Error
	if len(matched) == 0 {
		failure = errNoTaker
	}
	for _, s := range matched {
		k.work++
		m := copies.copyFor(k, s)
		if c.reason == queue.Expired && k.expiresEndlessly(s.q.Definition) {
			m.Expires = 0
		}
		if e := s.errNoSpaceForDeadLetter(k, &m); e != nil {
			s.q.CountRefusal()
			failure = cmp.Or(failure, e)
			continue
		}
		s.precharge(k, &m)
		s.proposeCopy(k, b, m)
	}
	if failure != nil {
		n.countUndeliverable(k, topic.q.Definition.Name, failure)
	}
	topic.topic.published++
	b.ops = n.q.Remove(b.ops, seq, c.reason)
	n.schedule(k)
}

// errNoSpaceForDeadLetter is errNoSpace for a dead letter, which may take the subscription's user beyond a quota by deadLetterExcess.
func (n *node) errNoSpaceForDeadLetter(k *core, m *queue.Message) *amqp.Error {
	if d := n.onDemand; d != nil && n.q.Fits(1, int64(m.Size), m.Size) == queue.OK && !n.q.KeepsLastValues() {
		n.updateCharge(k)
		q := &k.quotas
		_, beyondDisk := q.exceededDisk(d.user, n.q.StoredFootprint(m), -deadLetterExcess)
		if !(beyondDisk && n.stores(m)) && q.exceeded(queueHeadroom, &d.account, n.q.Footprint(m), -q.usable(d.user)/100*deadLetterExcess) == withinLimits {
			return nil
		}
	}
	return n.errNoSpace(k, m, 1, int64(m.Size))
}
