package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
)

// On a routed link, Qpid Dispatch 1.19 aborts if the answer to a drain crosses new credit, and
// forgets messages for which it once lacked credit. So the credit that a 1.19 router sees only
// grows, and the router next to it answers a drain itself once the link has been quiet (IR 9.10).

// A quiet period lasts drainQuiet plus twice the round trip to the sender. The round trip is capped
// at maxDrainTrip.
const (
	drainQuiet      = 100 * time.Millisecond
	maxDrainTrip    = 2 * time.Second
	maxDrainPeriods = 3 // after this many periods, a drain is answered even if messages keep arriving
)

func (l *link) leadsToDispatch() bool { return l.conn.remote.Load().dispatch }

// drainsHere reports whether this router answers a consumer's drain itself instead of forwarding
// it, because the previous or next hop is Qpid Dispatch.
func (out *outLink) drainsHere() bool {
	if p := out.pair; p != nil {
		return p.toConsumer && (out.leadsToDispatch() || p.in.leadsToDispatch())
	}
	qe := out.queueEnd
	return qe != nil && qe.consumer && (out.leadsToDispatch() || slices.ContainsFunc(qe.links, func(bl *brokerLink) bool { return bl.in.leadsToDispatch() }))
}

// A quietPeriod detects that a draining link is idle. It records the link's delivery-count and
// credit limit at the start of the period, for comparison at the end.
type quietPeriod struct {
	count, limit amqp.Serial
	number       int // counts the consecutive periods with the same limit, from 1
	elapsed      bool
}

// isQuiet reports whether the link has had neither a delivery nor new credit for one quiet period,
// or no new credit for maxDrainPeriods. If not, it makes sure that a period is running, at whose
// end sendQueued is called again.
func (lc *lockedConn) isQuiet(out *outLink) bool {
	last, count := out.quiet, out.amqp.DeliveryCount()
	next := quietPeriod{count: count, limit: count + amqp.Serial(out.amqp.Credit()), number: 1}
	switch {
	case last == nil:
	case !last.elapsed:
		return false
	case last.limit != next.limit:
	case last.count == count || last.number == maxDrainPeriods:
		out.quiet = nil
		return true
	default:
		next.number += last.number
	}
	q, wait := new(next), drainQuiet+2*out.roundTrip()
	out.quiet = q
	lc.r.postCall(func(co *core) {
		co.after(wait, func() {
			co.withConnLocked(out.conn, func(lc *lockedConn, b *batch) {
				q.elapsed = true
				if !out.closed {
					lc.sendQueued(out, b)
				}
			})
		})
	})
	return false
}

// answerDrainWhenQuiet answers a drain that this router does not forward, once the link is quiet.
// The sender keeps its credit. Later messages wait here for the consumer, because a broker's stream
// would not redeliver released messages.
func (lc *lockedConn) answerDrainWhenQuiet(out *outLink, now int64) {
	if credit := out.amqp.Credit(); (credit == 0 && !out.leadsToDispatch()) || lc.isQuiet(out) {
		if out.isRouted() {
			out.pair.creditLimit += amqp.Serial(credit)
		}
		lc.answerDrain(out, now)
	}
}

// detachOverSurplus sends the pending detach of a routed link whose queued messages arrived after
// its drain, and so have no credit. The sender still has these messages. If one of them is
// presettled, and would be lost, the detach keeps waiting.
func (lc *lockedConn) detachOverSurplus(out *outLink, b *batch) {
	if out.pair.pendingDetach == nil {
		return
	}
	for i := range out.queue.len() {
		if out.queue.at(i).settled {
			return
		}
	}
	lc.routedQueueEmptied(out, b)
}

// roundTrip estimates the round trip to the senders that feed the link, as the longest time that
// one of them took to answer its attach. The result is at most maxDrainTrip.
func (out *outLink) roundTrip() time.Duration {
	var longest int64
	if out.isRouted() {
		longest = out.pair.in.attachTrip.Load()
	} else {
		for _, bl := range out.queueEnd.links {
			longest = max(longest, bl.in.attachTrip.Load())
		}
	}
	return min(time.Duration(max(longest, 0)), maxDrainTrip)
}
