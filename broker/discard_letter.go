package broker

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
)

// The message annotations of a message that was moved to a dead-letter or expiry queue:
// x-opt-dead-letter-queue and so on.
const (
	DeadLetterQueue       = payload.DeadLetterQueue       // name of the queue that it came from
	DeadLetterReason      = payload.DeadLetterReason      // rejected, delivery-limit or expired
	DeadLetterDescription = payload.DeadLetterDescription // the consumer's error, or the broker's explanation
	DeadLetterTime        = payload.DeadLetterTime        // when the message was discarded, as a timestamp
	DeadLetterAttempts    = payload.DeadLetterAttempts    // deliveries that failed or were rejected
)

// A cause is why a message is discarded: it has expired, was rejected, or has reached its delivery
// limit. It supplies the dead letter's annotations.
type cause struct {
	reason      queue.Reason
	name        string // the value of the annotation DeadLetterReason
	description string

	// byForwardTarget means that the target of forwardTo has rejected the message. Such a message
	// is forwarded again later, unless the queue names a dead-letter address that takes it.
	byForwardTarget bool
}

var (
	causeExpired       = &cause{reason: queue.Expired, name: payload.ReasonExpired, description: "the TTL has passed"}
	causeDeliveryLimit = &cause{reason: queue.DeadLettered, name: "delivery-limit", description: "maxDeliveryAttempts was reached"}
	causeRejected      = &cause{reason: queue.DeadLettered, name: "rejected", description: "the consumer gave no error"}
)

// maxDescription bounds the part of a consumer's error that a dead letter keeps, in bytes.
const maxDescription = 1024

// causeOfRejection returns the cause for the outcome rejected.
func causeOfRejection(outcome amqp.Raw) *cause {
	e, err := amqp.DecodeRejected(outcome)
	if err != nil || e == nil {
		return causeRejected
	}
	text := safetext.Truncate(string(e.Condition), maxDescription)
	if e.Description != "" {
		text += ": " + safetext.Truncate(e.Description, maxDescription)
	}
	c := *causeRejected
	c.description = strings.Clone(safetext.Truncate(safetext.Valid(text), maxDescription))
	return &c
}

// prepareDeadLetter turns a message of n into its dead letter for target. It leaves out the
// annotations that consumers have added if they are beyond a limit.
func (n *node) prepareDeadLetter(k *core, target *node, m *queue.Message, c *cause) {
	plain := *m
	n.markDeadLetter(k, m, c)
	delay, added := queue.SplitDelay(plain.Annotations)
	added = payload.WithoutReleaseCount(added)
	if added == nil {
		return
	}
	letter := target.asMoved(k, m)
	if limit := target.deadLetterLimit(k, &letter, len(added)); limit != "" {
		n.countDroppedAnnotations(k, limit)
		*m = plain
		m.Annotations = delay.Annotate(nil)
		n.markDeadLetter(k, m, c)
	}
}

// markDeadLetter annotates m as a dead letter: with the queue n as its origin, the reason, the time
// and the number of delivery attempts.
func (n *node) markDeadLetter(k *core, m *queue.Message, c *cause) {
	attempts := int64(m.DeliveryCount)
	if c.reason == queue.DeadLettered {
		attempts++ // the delivery count does not include the last attempt
	}
	n.leaveFork(m)
	payload.MarkDeadLetter(m, payload.DeadLetter{From: n.q.Definition, Reason: c.name, Description: c.description, Time: k.now, Attempts: attempts})
}

// A dead-letter or expiry address may be a topic. A dead letter waits for a full subscription as a
// publisher does (QUEUE 7.14).

var (
	errNoTaker     = &amqp.Error{Description: "the topic has no matching subscription"}
	errRepublished = &amqp.Error{Description: "it is a dead letter already, and a subscription publishes none again, because they could multiply"}
)

// sendToTopic removes an acquired message from n, and publishes its dead letter to topic. If
// matching the subscriptions is costly, a background job does both.
func (d *discardState) sendToTopic(k *core, n, topic *node, seq queue.Seq, m *queue.Message, c *cause) {
	if n.subscription != nil && payload.OriginOf(m.Payload) != "" {
		d.refuse(k, n, seq, c, errRepublished)
		return
	}
	letter := *m
	n.prepareDeadLetter(k, topic, &letter, c)
	k.work += int(letter.Size >> 14) // for copying the payload
	letter.Arrived = k.now
	letter.Duplicate = 0
	if _, e := topic.prepareMessage(k, &letter); e != nil {
		d.refuse(k, n, seq, c, e)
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
	k.discards.reads.inFlight += size // the job holds the original and the dead letter, and no quota counts them
	release := topic.topic.holdReaders(k)
	k.turns.addJob(k, user, func(k *core, y yielder) {
		defer release()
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

// publish removes a message from n and proposes its dead letter to the subscriptions that want it,
// in one batch. The message counts as undeliverable if only some of them get it; see also refuse.
// original is the payload that it has in n.
func (d *discardState) publish(k *core, n, topic *node, seq queue.Seq, original []byte, letter *queue.Message, c *cause, matched []*node) {
	matched = slices.DeleteFunc(matched, func(s *node) bool { return s == n })
	matched = topic.topic.applyRetention(k, letter, payload.Retention{}, matched)
	topic.enterTopic(k, letter, matched)
	copies := newPublication(k, topic, letter, matched)
	copies.noteFork(k, matched)
	source, _ := n.q.Get(seq)
	var overfilled []*node
	for _, s := range matched {
		switch m := copies.copyFor(k, s); {
		case !s.subscription.blocksWhenFull() || !s.lacksSpaceFor(&m):
		case n.mayOverfill(s):
			overfilled = append(overfilled, s)
		default:
			d.hold(k, n, seq, c, untilSpace(n, n.discardAddress(k, c), s, &m, source.Size))
			return
		}
	}
	if c.reason == queue.Expired {
		n.forgetReceived(k)
	}
	b := k.batchForAll(append(matched[:len(matched):len(matched)], n), letter.Durable)
	var failure *amqp.Error
	if len(matched) == 0 {
		failure = errNoTaker
	}
	var skipped skippedCopies
	taken := false
	spaceIsFree := true // no copy has yet claimed the quota that the removal of source frees
	for _, s := range matched {
		k.work++
		m := copies.copyFor(k, s)
		if s.onDemand != nil && n.lacksTenant(k) && n.onDemand.creatorUnknown { // after a promotion, the subscription's tenant is known but not that of n
			n.adopt(k, s.onDemand.User())
		}
		e := s.subscription.errNoSpaceForDeadLetter(k, &m)
		if spaceIsFree && n.passesQuotaTo(k, s, &source) && n.stores(&source) == s.stores(&m) && s.subscription.hasSpaceFor(&m) {
			spaceIsFree = false
			if e != nil {
				e = n.shrinkDeadLetter(k, &copies, s, &m, original, e)
			}
		}
		if e != nil && !slices.Contains(overfilled, s) {
			skipped.add(s)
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
	if !taken && c.reason != queue.Expired {
		d.refuse(k, n, seq, c, failure)
		return
	}
	if failure != nil {
		d.countUndeliverable(k, n, topic.q.Definition.Name, failure)
	}
	skipped.countAsDropped()
	topic.countPublish(len(matched) > 0)
	b.ops = n.q.Remove(b.ops, seq, c.reason)
	n.schedule(k)
}

// passesQuotaTo reports whether the subscription s may use the quota that is freed when m is
// removed from n.
func (n *node) passesQuotaTo(k *core, s *node, m *queue.Message) bool {
	return n.sharesQuotaWith(k, s, m) && k.quotas.MayPassDisk(&n.onDemand.QueueAccount, &s.onDemand.QueueAccount, n.q.StoredFootprint(m))
}

// shrinkDeadLetter lets m, the dead letter's copy for the subscription s, exceed a quota if it is
// at most an eighth larger than the original message, as admitDeadLetter does. If necessary, it
// removes the dead-letter annotations from m. It returns refusal if m is still too large.
func (n *node) shrinkDeadLetter(k *core, copies *publication, s *node, m *queue.Message, original []byte, refusal *amqp.Error) *amqp.Error {
	bare := publication{topic: copies.topic, m: copies.m}
	bare.m.Payload = original
	bare.m.Shared = 0
	payload.UnmarkDeadLetter(&bare.m)
	k.work += int(bare.m.Size >> 14)
	most := int64(bare.m.Size) * 9 / 8
	if int64(m.Size) <= most {
		return nil
	}
	*m = bare.copyFor(k, s)
	if int64(m.Size) > most { // a wildcard's copy names its topic
		return refusal
	}
	n.countUnannotated(k, refusal)
	return nil
}

// hasSpaceFor reports whether a message is within the limits of the subscription, apart from
// quotas.
func (s *subscription) hasSpaceFor(m *queue.Message) bool {
	return s.n.q.Fits(1, int64(m.Size), m.Size) == queue.OK && (!s.n.q.KeepsLastValues() || s.n.q.FitsValue(m) == queue.OK)
}

// errNoSpaceForDeadLetter returns why the subscription cannot take the dead letter m, or nil.
// Unlike other messages, a dead letter may take the subscription's user beyond a quota.
func (s *subscription) errNoSpaceForDeadLetter(k *core, m *queue.Message) *amqp.Error {
	if d := s.n.onDemand; d != nil && s.hasSpaceFor(m) {
		s.n.updateCharge(k)
		if k.quotas.FitsDeadLetter(&d.QueueAccount, s.n.footprint(m)) {
			return nil
		}
	}
	return s.errNoSpace(k, m, 1, int64(m.Size), false)
}

var errRepeat = &amqp.Error{Description: "it repeats a dead letter that goes round a loop through another subscription"}

func passesOn(d *queue.Definition) bool {
	return d.NamedDeadLetterAddress() != "" || d.ExpiryAddress != ""
}

// enterTopic adds the topic n to the path that a dead letter carries for loop detection. It does so
// only if a matched subscription has a dead-letter or expiry address, and so could pass the message
// on.
func (n *node) enterTopic(k *core, letter *queue.Message, matched []*node) {
	if !slices.ContainsFunc(matched, func(s *node) bool { return passesOn(s.q.Definition) }) {
		return
	}
	k.work += len(matched) + int(letter.Size>>14)
	payload.EnterTopic(letter, n.q.Definition.Name, matched, func(s *node) string { return s.q.Definition.Name })
}

// wouldMultiply reports whether moving m from the subscription s to the address to could multiply a
// dead letter in a loop. That is so if another subscription's copy already continues the loop (see
// payload.IsRepeat), and the destination has a dead-letter or expiry address itself. s may be nil.
func (s *subscription) wouldMultiply(k *core, m *queue.Message, to string) bool {
	if s == nil || !payload.IsRepeat(m.Payload, s.n.q.Definition.Name) {
		return false
	}
	d := k.definitionAt(to)
	return d != nil && passesOn(d)
}

// definitionAt returns the definition of the queue or topic at an address, or else that of its
// template, or nil.
func (k *core) definitionAt(name string) *queue.Definition {
	if name == "" {
		return nil
	}
	if n := k.lookupConfigured(name); n != nil {
		return n.q.Definition
	}
	if t, ok := k.templates.Match(address.Plain(name)); ok {
		return &t.Definition
	}
	return nil
}

// discardAddress returns where the messages go that are discarded for a cause, or "".
func (n *node) discardAddress(k *core, c *cause) string {
	switch {
	case c.reason == queue.Expired:
		return n.q.Definition.ExpiryAddress
	case c.byForwardTarget:
		return n.q.Definition.NamedDeadLetterAddress()
	}
	return n.deadLetterAddress(k)
}

// expiresEndlessly reports whether a message in the queue d would expire from one queue to the next
// without end, because each gives it a new TTL. Templates can form such a loop, which no check of a
// single definition finds. So can any subscriptions of a topic.
func (k *core) expiresEndlessly(d *queue.Definition) bool {
	name, ofTopic := d.Name, d.Subscription.Topic != ""
	for range queue.MaxDiscardHops {
		if d.Topic.Enabled {
			return ofTopic
		}
		if !d.SetsTTL() || d.ExpiryAddress == "" || sameAddress(d.ExpiryAddress, name) {
			return false
		}
		name = d.ExpiryAddress
		d = k.definitionAt(name)
		if d == nil {
			return false
		}
	}
	return true
}

// isStarting reports whether it is too early to move the queue's expired messages. Their
// destination may not be configured yet. Until the router has connected, another site may also turn
// out to have the live queue (QUEUE 2.7).
func (n *node) isStarting(k *core) bool {
	return k.opts.AwaitsConfiguration && (!k.hasConfiguration || (k.uplink == nil && k.replication.covers(n.q)))
}

// mayLogLoss limits the log lines about the node's lost messages: it reports true at most once a
// minute.
func (n *node) mayLogLoss(k *core) bool {
	if k.elapsed/1000 < int64(n.nextLossLog) {
		return false
	}
	n.nextLossLog = int32(k.elapsed/1000) + 60
	return true
}
