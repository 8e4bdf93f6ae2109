package broker

import (
	"cmp"
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
)

// The message annotations of a message that was moved to a dead-letter or expiry queue: x-opt-dead-letter-queue and so on.
const (
	DeadLetterQueue       = payload.DeadLetterQueue       // name of the queue that it came from
	DeadLetterReason      = payload.DeadLetterReason      // rejected, delivery-limit or expired
	DeadLetterDescription = payload.DeadLetterDescription // the consumer's error, or the broker's explanation
	DeadLetterTime        = payload.DeadLetterTime        // timestamp
	DeadLetterAttempts    = payload.DeadLetterAttempts    // deliveries that failed or were rejected
)

// A cause is why a message is discarded.
type cause struct {
	reason      queue.Reason
	name        string // see DeadLetterReason
	description string
	ifRefused   *postponement // applies if the dead-letter address does not take the message; nil = it is then lost
}

var (
	causeExpired       = &cause{reason: queue.Expired, name: "expired", description: "the TTL has passed"}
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

// prepareDeadLetter turns a message of n into its dead letter for target. It leaves out the annotations that consumers have added if
// they are beyond a limit.
func (n *node) prepareDeadLetter(k *core, target *node, m *queue.Message, c *cause) {
	plain := *m
	n.markDeadLetter(k, m, c)
	delay, added := queue.SplitDelay(plain.Annotations)
	if added = payload.WithoutReleaseCount(added); added == nil {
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

// markDeadLetter turns a message of n into its dead letter.
func (n *node) markDeadLetter(k *core, m *queue.Message, c *cause) {
	attempts := int64(m.DeliveryCount)
	if c.reason == queue.DeadLettered {
		attempts++ // the last one is not in the delivery count
	}
	payload.MarkDeadLetter(m, payload.DeadLetter{From: n.q.Definition, Reason: c.name, Description: c.description, Time: k.now, Attempts: attempts})
}

// ReplayOptions selects the dead letters for [Broker.Replay].
type ReplayOptions struct {
	Most    int                      // how many to replay; 0 = all that were in the queue at the start
	Origin  string                   // only those from this queue; "" = all
	Allowed func(origin string) bool // whether the requester may send to a queue; nil = to any
	Space   string                   // of the tenant who asks, and is charged for the queues that a template creates again; "" = none
	Only    Selection
}

// Replayed is the result of [Broker.Replay].
type Replayed struct {
	Count   int
	Skipped int    // messages that could not be returned, and stay in the queue
	Reason  string // why the first of them was skipped
}

// Replay returns dead letters to the end of the queues that they came from, oldest first, as if they were sent again: with a
// delivery count of 0, and without the dead-letter annotations. Once a queue has refused a message, its later ones are skipped too,
// which keeps their order.
func (b *Broker) Replay(name string, o ReplayOptions) (r Replayed, err error) {
	refused := map[string]bool{}
	skip := func(reason string) {
		if r.Skipped++; r.Skipped == 1 {
			r.Reason = reason
		}
	}
	r.Count, err = b.moveEach(name, o.Only, o.Most, func(k *core, n *node, seq queue.Seq, m *queue.Message) (bool, error) {
		origin := payload.OriginOf(m.Payload)
		switch {
		case o.Origin != "" && !sameAddress(origin, o.Origin):
		case origin == "":
			skip(fmt.Sprintf("the message at position %d has no annotation %s: use move for it", seq, DeadLetterQueue))
		case o.Allowed != nil && !o.Allowed(origin):
			skip(fmt.Sprintf("the message at position %d comes from a queue that the requester may not use", seq))
		case refused[origin]:
			r.Skipped++
		default:
			e := n.replayMessage(k, origin, seq, m, o.Space)
			if e == nil {
				return true, nil
			}
			refused[origin] = true
			skip(e.Description)
		}
		return false, nil
	})
	return r, err
}

func sameAddress(a, b string) bool { return address.Plain(a) == address.Plain(b) }

// replayUser is the pseudo-user that is charged for template queues that a replay creates again.
const replayUser = "the queues of replayed dead letters"

// replayMessage moves the dead letter seq from n to the queue origin, without its delay, delivery count and expiry time. It creates
// that queue again if a template allows it; space is that of ReplayOptions. After an error the message stays in n.
func (n *node) replayMessage(k *core, origin string, seq queue.Seq, m *queue.Message, space string) *amqp.Error {
	target := k.lookupConfigured(origin)
	if target == nil {
		user := cmp.Or(n.tenantUserFor(k, origin), replayUser)
		if space != "" {
			user = tenantUser(space)
		}
		var e *amqp.Error
		if target, e = k.findOrCreate(address.NameOf(origin), new(quota.NewAccount(user))); e != nil {
			return e
		}
	}
	if err := n.checkTarget(k, target); err != nil {
		return &amqp.Error{Description: err.Error()}
	}
	payload.Replay(m, target.q.Definition.Subscription.Wildcard)
	if e := cmp.Or(k.errStorage(target, m), n.admitMove(k, target, m, space)); e != nil {
		return e
	}
	return n.moveMessage(k, target, seq, m, queue.Moved)
}
