package queuelink

import "qdrouter/amqp"

// Abandoned covers the deliveries of a session that have ended without their consumer's settlement, because a link was detached or
// lost. Their messages may be delivered again, so an acknowledgement of one must fail its transaction (QUEUE 5.2). It keeps only the
// smallest range that has all their ids. The zero value is empty.
type Abandoned struct {
	first, last amqp.Serial
	nonEmpty    bool
}

// Add records a delivery id.
func (r *Abandoned) Add(id amqp.Serial) {
	if !r.nonEmpty || id.Before(r.first) {
		r.first = id
	}
	if !r.nonEmpty || r.last.Before(id) {
		r.last = id
	}
	r.nonEmpty = true
}

// Hit reports whether a disposition of the ids first to last, of which found were unsettled, may name an abandoned delivery.
func (r *Abandoned) Hit(first, last amqp.Serial, found int) bool {
	missing := uint64(found) <= uint64(last-first)
	return missing && r.nonEmpty && !last.Before(r.first) && !r.last.Before(first)
}

// AbandonedReason is why the acknowledgement of an abandoned delivery fails its transaction.
const AbandonedReason = "an acknowledged message had been delivered on a link that was detached or lost; the message is delivered again"
