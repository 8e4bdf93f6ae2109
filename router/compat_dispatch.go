package router

import (
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
)

// On a routed link, Qpid Dispatch 1.19 aborts if the answer to a drain crosses new credit, and forgets messages for which it once lacked
// credit. So its credit only grows, and its neighbour answers a drain when the link has been quiet (IR 9.10).

// A drain is answered after drainQuiet plus twice the round trip to the sender, which counts up to maxDrainTrip.
const (
	drainQuiet      = 100 * time.Millisecond
	maxDrainTrip    = 2 * time.Second
	maxDrainPeriods = 3 // after which it is answered although messages keep arriving
)

// isDispatch reports whether the open of another router is that of Qpid Dispatch.
func (p *remotePeer) isDispatch() bool {
	v, _ := p.properties.Get(amqp.Symbol("version"))
	version, _ := v.(string)
	return !p.lists && strings.HasPrefix(version, "1.")
}

func (l *link) leadsToDispatch() bool { return l.conn.remote.Load().dispatch }

// drainsHere reports whether a consumer's drain ends at this link.
func (out *outLink) drainsHere() bool {
	if p := out.pair; p != nil {
		return p.toConsumer && (out.leadsToDispatch() || p.in.leadsToDispatch())
	}
	qe := out.queueEnd
	return qe != nil && qe.consumer && (out.leadsToDispatch() || slices.ContainsFunc(qe.links, func(bl *brokerLink) bool { return bl.in.leadsToDispatch() }))
}

// A quietPeriod has the state of a link at its start.
type quietPeriod struct {
	count, limit amqp.Serial
	number       int // among the periods with that limit
	elapsed      bool
}

// isQuiet reports whether neither a delivery nor credit has passed for the quiet period, or no credit for maxDrainPeriods. Otherwise it has
// sendQueued called again.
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

// answerDrainWhenQuiet answers a drain that ends at the link. The sender keeps its credit, and later messages wait for the
// consumer: a stream would not send released ones again.
func (lc *lockedConn) answerDrainWhenQuiet(out *outLink, now int64) {
	if credit := out.amqp.Credit(); (credit == 0 && !out.leadsToDispatch()) || lc.isQuiet(out) {
		if out.isRouted() {
			out.pair.creditLimit += amqp.Serial(credit)
		}
		lc.answerDrain(out, now)
	}
}

// detachOverSurplus sends the pending detach of a routed link whose messages have arrived after its drain, and wait for credit. Their
// sender still has them, unless they are presettled.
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

// roundTrip returns the longest time in which a sender behind the link has answered its attach.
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
