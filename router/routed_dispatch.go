package router

import (
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
)

// On a routed link, a router of 1.19 aborts if the answer to a drain crosses new credit, and forgets messages for which it once lacked
// credit. So its credit only grows, and its neighbour answers a drain when the link has been quiet (IR 9.10).

// A drain is answered after drainQuiet plus twice the round trip to the sender, which counts up to maxDrainTrip.
const (
	drainQuiet   = 100 * time.Millisecond
	maxDrainTrip = 2 * time.Second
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
	d := out.direct
	return d != nil && d.consumer && (out.leadsToDispatch() || slices.ContainsFunc(d.links, func(x *brokerLink) bool { return x.in.leadsToDispatch() }))
}

// A quietDrain is the state of a link at the start of a quiet period.
type quietDrain struct {
	count   amqp.Serial
	credit  uint32
	elapsed bool
}

// answerDrainWhenQuiet answers a drain that ends at the link, once neither a delivery nor credit has arrived for the quiet period. The sender
// keeps its credit, and later messages wait for the consumer's next.
func (c *lockedConn) answerDrainWhenQuiet(out *outLink, now int64) {
	credit, q := out.l.Credit(), out.quiet
	switch {
	case credit == 0 && !out.leadsToDispatch(), q != nil && *q == quietDrain{out.l.DeliveryCount(), credit, true}:
		if out.pair != nil {
			out.pair.creditLimit += amqp.Serial(credit)
		}
		c.answerDrain(out, now)
	case q == nil || q.elapsed:
		q, wait := &quietDrain{count: out.l.DeliveryCount(), credit: credit}, drainQuiet+2*out.roundTrip()
		out.quiet = q
		c.r.postCall(func(r *core) {
			r.after(wait, func() {
				r.withConnLocked(out.conn, func(c *lockedConn, b *batch) {
					if q.elapsed = true; !out.closed {
						c.sendQueued(out, b)
					}
				})
			})
		})
	}
}

// roundTrip returns the longest time in which a sender behind the link has answered its attach.
func (out *outLink) roundTrip() time.Duration {
	var longest int64
	if out.pair != nil {
		longest = out.pair.in.attachTrip.Load()
	} else {
		for _, x := range out.direct.links {
			longest = max(longest, x.in.attachTrip.Load())
		}
	}
	return min(time.Duration(max(longest, 0)), maxDrainTrip)
}
