package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// This file says what became of a queue's rejected and expired messages. The answer comes from what
// the broker did, because the queue's settings may have changed since.

// A destination is the address to which a queue last moved its rejected or its expired messages.
type destination struct {
	address string
	since   int32 // the queue's count of such messages when the address replaced another; 0 = it is the first
}

// destinationOf returns the destination for a reason, which is DeadLettered or Expired.
func (d *dropHistory) destinationOf(reason queue.Reason) *destination {
	if reason == queue.Expired {
		return &d.expiredTo
	}
	return &d.rejectedTo
}

// noteDestination records that the queue is about to move a message to an address.
func (n *node) noteDestination(reason queue.Reason, to string) {
	d := n.drops().destinationOf(reason)
	if d.address != "" && d.address != to {
		d.since = int32(n.q.Stats().Dequeued[reason])
	}
	d.address = to
}

// fate describes the latest count messages that have left for a reason, of which the queue has
// dropped some for want of an address. setting is the attribute for that address, and now its value.
func (j *judgement) fate(reason queue.Reason, setting, now string, count, dropped int32) string {
	var last destination
	if h := j.n.past; h != nil && h.drops != nil {
		last = *h.drops.destinationOf(reason)
	}
	to := last.address
	if last.since > 0 && int32(j.info.Dequeued[reason])-last.since < count {
		to += " or a former " + setting
	}
	switch {
	case dropped >= count && now == "":
		return "they were dropped, because it has no " + setting
	case dropped >= count:
		return "they were dropped, because it had no " + setting
	case now != "" && (to == "" || j.recent.Lost > 0): // some may not have arrived there
		return "its " + setting + " is " + now
	case to == "" || j.recent.Lost > 0:
		return "it has no " + setting
	case dropped > 0:
		return fmt.Sprintf("it moved %d to %s, and dropped %d while it had no %s", count-dropped, to, dropped, setting)
	}
	return "they were moved to " + to
}
