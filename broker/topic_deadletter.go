package broker

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// A dead-letter or expiry address may be a topic. No publisher can wait, so each subscription that has space gets its copy (QUEUE 7.14).

var (
	errNoTaker     = &amqp.Error{Description: "no subscription of that topic wants it"}
	errRepublished = &amqp.Error{Description: "it is a dead letter already, and a subscription publishes none again, because they could multiply"}
)

// sendToTopic removes an acquired message from n, and publishes its dead letter. If the match is costly, a job does that.
func (d *discardState) sendToTopic(k *core, n, topic *node, seq queue.Seq, m *queue.Message, c *cause) {
	if n.subscription != nil && payload.OriginOf(m.Payload) != "" {
		d.fail(k, n, seq, m.Durable, c, topic.q.Definition.Name, errRepublished)
		return
	}
	letter := *m
	n.prepareDeadLetter(k, topic, &letter, c)
	k.work += int(letter.Size >> 14) // for copying the payload
	letter.Arrived, letter.Duplicate = k.now, 0
	if e := topic.prepareMessage(k, &letter); e != nil {
		d.fail(k, n, seq, m.Durable, c, topic.q.Definition.Name, e)
		return
	}
	if matched, ok := topic.topic.matchQuickly(k, topic, &letter, ""); ok && d.publishing == 0 {
		d.publish(k, n, topic, seq, m.Payload, &letter, c, matched)
		clear(matched)
		return
	}
	user := routedUser
	if n.onDemand != nil {
		user = n.onDemand.User()
	}
	d.publishing++
	x, original, size := topic.topic.newMatch(k, topic, &letter, ""), m.Payload, int(letter.Size)+len(m.Payload)
	k.discards.reads.inFlight += size // the job holds both, which no quota counts
	k.turns.addJob(k, user, func(k *core, y yielder) {
		complete := x.run(k, y)
		d.publishing--
		switch _, exists := n.q.Get(seq); {
		case n.q.Gone() || !exists || n.storeFailed(k):
		case !complete || n.role != queue.Live || topic.role != queue.Live || n.handoverDeadline != 0:
			n.q.Release(seq, nil, false)
		default:
			recordMisses(k, x.missed)
			d.publish(k, n, topic, seq, original, &x.m, c, slices.DeleteFunc(x.matched, func(s *node) bool { return !s.subscription.isOffered("") }))
		}
		k.discards.reads.inFlight -= size
		d.startReads(k, n)
		n.schedule(k)
	})
}

// publish removes a message from n and proposes its dead letter to the subscriptions that want it, in one batch. The message
// counts as undeliverable unless they all get it. original is the payload that it has in n.
func (d *discardState) publish(k *core, n, topic *node, seq queue.Seq, original []byte, letter *queue.Message, c *cause, matched []*node) {
	matched = slices.DeleteFunc(matched, func(s *node) bool { return s == n })
	topic.enterTopic(k, letter, matched)
	copies := newPublication(k, topic, letter, matched)
	b := k.batchForAll(append(matched[:len(matched):len(matched)], n), letter.Durable)
	var failure *amqp.Error
	if len(matched) == 0 {
		failure = errNoTaker
	}
	source, _ := n.q.Get(seq)
	taken := false
	spaceIsFree := true // no copy has had the chance to take the place of source in its quota
	for _, s := range matched {
		k.work++
		m := copies.copyFor(k, s)
		if s.onDemand != nil && n.lacksTenant(k) && n.onDemand.creatorUnknown { // a promotion has kept the tenant only of the subscription
			n.adopt(k, s.onDemand.User())
		}
		e := s.subscription.errNoSpaceForDeadLetter(k, &m)
		if spaceIsFree && n.passesQuotaTo(k, s, &source) && n.stores(&source) == s.stores(&m) && s.subscription.hasSpaceFor(&m) {
			if spaceIsFree = false; e != nil {
				e = n.shrinkDeadLetter(k, &copies, s, &m, original, e)
			}
		}
		if e != nil {
			s.q.CountRefusal()
			failure = cmp.Or(failure, e)
			continue
		}
		if c.reason == queue.Expired && k.expiresEndlessly(s.q.Definition) {
			m.Expires = 0
		}
		s.precharge(k, &m)
		s.subscription.proposeCopy(k, b, m)
		taken = true
	}
	if !taken && c.ifRefused != nil {
		keepRefused(k, n, c, failure)
		return
	}
	if failure != nil {
		d.countUndeliverable(k, n, topic.q.Definition.Name, failure)
	}
	topic.topic.countPublish()
	b.ops = n.q.Remove(b.ops, seq, c.reason)
	n.schedule(k)
}

// passesQuotaTo reports whether the subscription s may have the space that m frees in n.
func (n *node) passesQuotaTo(k *core, s *node, m *queue.Message) bool {
	return n.sharesQuotaWith(k, s, m) && k.quotas.MayPassDisk(&n.onDemand.QueueAccount, &s.onDemand.QueueAccount, n.q.StoredFootprint(m))
}

// shrinkDeadLetter lets m, the copy for the subscription s, pass a quota if it adds little to the original, as admitDeadLetter does. It drops
// the annotations for that if necessary. Otherwise it returns refusal.
func (n *node) shrinkDeadLetter(k *core, copies *publication, s *node, m *queue.Message, original []byte, refusal *amqp.Error) *amqp.Error {
	bare := publication{topic: copies.topic, m: copies.m}
	bare.m.Payload, bare.m.Shared = original, 0
	payload.UnmarkDeadLetter(&bare.m)
	k.work += int(bare.m.Size >> 14)
	most := int64(bare.m.Size) * 9 / 8
	if int64(m.Size) <= most {
		return nil
	}
	if *m = bare.copyFor(k, s); int64(m.Size) > most { // a wildcard's copy names its topic
		return refusal
	}
	n.countUnannotated(k, refusal)
	return nil
}

// hasSpaceFor reports whether a message is within the limits of the subscription, apart from quotas.
func (s *subscription) hasSpaceFor(m *queue.Message) bool {
	return s.n.q.Fits(1, int64(m.Size), m.Size) == queue.OK && (!s.n.q.KeepsLastValues() || s.n.q.FitsValue(m) == queue.OK)
}

// errNoSpaceForDeadLetter is errNoSpace for a dead letter, which may take the subscription's user beyond a quota.
func (s *subscription) errNoSpaceForDeadLetter(k *core, m *queue.Message) *amqp.Error {
	if d := s.n.onDemand; d != nil && s.hasSpaceFor(m) {
		s.n.updateCharge(k)
		if k.quotas.FitsDeadLetter(&d.QueueAccount, s.n.footprint(m)) {
			return nil
		}
	}
	return s.errNoSpace(k, m, 1, int64(m.Size))
}
