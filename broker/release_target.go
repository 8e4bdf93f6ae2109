package broker

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file tells countsReleases whether a dead-letter address would take a message. In doubt it would, and the move decides (QUEUE 3.11).

var (
	errNoDeadLetterAddress = &amqp.Error{Description: "the queue has no dead-letter address"}
	errNoDeadLetterQueue   = &amqp.Error{Description: "the dead-letter address names no other queue or topic that could take it"}
)

// predictRefusal returns why discard could not move a released message of n now, or nil.
func (n *node) predictRefusal(k *core, m *queue.Message) *amqp.Error {
	to := n.q.Definition.DeadLetterAddress
	if to == "" {
		return errNoDeadLetterAddress
	}
	name := address.NameOf(to)
	if n.awaitedDestination(k, name) != nil { // the message would wait for it
		return nil
	}
	letter := *m
	if m.Payload != nil {
		letter.Annotations = nil // prepareDeadLetter may leave them out
		letter.DeliveryCount = max(m.DeliveryCount+1, n.q.Definition.MaxDeliveryAttempts) - 1
		n.markDeadLetter(k, &letter, causeDeliveryLimit)
		k.work += int(letter.Size >> 14) // for copying the payload
	}
	target := k.lookup(name)
	if target == nil {
		t, ok := k.templates.Match(name.String())
		if !ok {
			return errNoDeadLetterQueue
		}
		d := &t.Definition
		if !d.Topic.Enabled && d.MaxSize > 0 && int64(letter.Size) > d.MaxSize {
			return errNoDeadLetterQueue
		}
		e := n.admitDeadLetterQueue(k, name)
		if e != nil || !d.Topic.Enabled {
			return e
		}
		if target, e = k.findOrCreate(name, nil); e != nil { // to find its wildcard subscriptions
			return e
		}
		target.schedule(k)
	}
	switch {
	case target == n || target.q.Definition.Role != queue.Live:
		return errNoDeadLetterQueue
	case target.topic != nil:
		return n.predictTopicRefusal(k, target, m, &letter)
	case target.onDemand != nil && queuelink.TenantOf(target.onDemand.user) != "" && !n.sharesQuotaWith(k, target, m):
		return cmp.Or(target.errNoFreeSpace(&letter), target.errExcess(k, n, m))
	}
	return target.errNoFreeSpace(&letter)
}

// predictTopicRefusal is predictRefusal for a topic. It ignores selectors if they are costly, or the payload is only on disk.
func (n *node) predictTopicRefusal(k *core, topic *node, m, letter *queue.Message) *amqp.Error {
	if n.wouldRepublish(m) {
		return errRepublished
	}
	refusal := errNoTaker
	anyTakes := func(subscriptions []*node) bool {
		for _, s := range subscriptions {
			if k.work++; s == n || !s.isOffered("") {
				continue
			}
			if refusal = s.errNoFreeSpace(letter); refusal == nil && !n.passesQuotaTo(k, s, m) {
				refusal = s.errNoSpaceForDeadLetter(k, letter)
			}
			if refusal == nil {
				return true
			}
		}
		return false
	}
	if m.Payload != nil {
		if matched, ok := topic.matchQuickly(k, letter, ""); ok {
			anyTakes(matched)
			clear(matched)
			return refusal
		}
	}
	if topic.mustWaitForWildcards(k) {
		return nil
	}
	for _, a := range topic.audiences(k) {
		if anyTakes(a.subscriptions) {
			return nil
		}
	}
	return refusal
}

// errNoFreeSpace returns an error if n is too full for a message. Without the payload, it may replace any last value.
func (n *node) errNoFreeSpace(m *queue.Message) *amqp.Error {
	v := n.q.Fits(1, int64(m.Size), m.Size)
	if v == queue.OK && n.q.KeepsLastValues() && m.Payload != nil {
		v = n.q.FitsValue(m)
	}
	if v != queue.OK {
		return errFull(n, v)
	}
	return nil
}
