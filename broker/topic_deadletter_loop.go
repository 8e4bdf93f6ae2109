package broker

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A loop through a topic would multiply a message by the number of subscriptions in each round. So when a dead letter is published as a
// dead letter again, only one subscription, its carrier, may send it on towards a topic (QUEUE 7.14).

// deadLetterCarrier is the message annotation with the name of the carrier.
const deadLetterCarrier = deadLetterPrefix + "carrier"

var errNotCarrier = &amqp.Error{Description: "it is a copy of a repeated dead letter, which only one subscription sends on towards a topic, because they could multiply"}

// annotationText returns the text of a queued payload's message annotation, or "".
func annotationText(payload []byte, key amqp.Symbol) string {
	s, _ := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	text, _ := queuelink.Lookup(s.MessageAnnotations.Value(payload), key).Text()
	return string(text)
}

// markCarrier chooses the carrier of a letter among the subscriptions that want it. origin is the queue that has dead-lettered the message
// before, or "".
func (k *core) markCarrier(letter *queue.Message, origin string, matched []*node) {
	if origin == "" {
		return
	}
	leads := map[[2]string]bool{} // most subscriptions have the same addresses
	candidates := slices.DeleteFunc(slices.Clone(matched), func(s *node) bool {
		to := [2]string{s.q.Definition.DeadLetterAddress, s.q.Definition.ExpiryAddress}
		if _, known := leads[to]; !known {
			leads[to] = k.leadsToTopic(to[0], to[1])
		}
		return !leads[to]
	})
	if len(candidates) < 2 {
		return
	}
	rank := func(s *node) int {
		switch {
		case !s.hasSpaceFor(letter):
			return 0
		case s.q.Definition.Name == origin:
			return 3
		case len(s.receivers) == 0: // a consumer would take the message out of the loop
			return 2
		}
		return 1
	}
	carrier := slices.MaxFunc(candidates, func(a, b *node) int { return rank(a) - rank(b) })
	rewritePayload(letter, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(deadLetterCarrier), Value: carrier.q.Definition.Name}}))
	k.work += int(letter.Size >> 14)
}

// unmarkCarrier removes the carrier of an earlier publication from a message.
func unmarkCarrier(m *queue.Message) {
	if annotationText(m.Payload, deadLetterCarrier) != "" {
		s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
		m.Payload = withoutAnnotations(m.Payload, &s, func(key []byte) bool { return string(key) == deadLetterCarrier })
	}
}

// wouldMultiply reports whether a message of n must not move to an address, because another subscription is its carrier.
func (n *node) wouldMultiply(k *core, m *queue.Message, to string) bool {
	if n.subscription == nil || annotationText(m.Payload, DeadLetterQueue) == "" { // a sender can set a carrier, but no origin
		return false
	}
	carrier := annotationText(m.Payload, deadLetterCarrier)
	return carrier != "" && carrier != n.q.Definition.Name && k.leadsToTopic(to)
}

// leadsToTopic reports whether a message at one of the addresses may reach a topic through dead-letter and expiry addresses. It assumes so
// if there are too many to follow.
func (k *core) leadsToTopic(addresses ...string) bool {
	for i := 0; i < len(addresses); i++ {
		k.work++
		d := k.definitionAt(addresses[i])
		if d == nil {
			continue
		}
		if d.Topic.Enabled || i > queue.MaxDiscardHops {
			return true
		}
		for _, next := range []string{d.DeadLetterAddress, d.ExpiryAddress} {
			if !slices.Contains(addresses, next) {
				addresses = append(addresses, next)
			}
		}
	}
	return false
}

// definitionAt returns the definition of the queue or topic at an address, or else that of its template, or nil.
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
