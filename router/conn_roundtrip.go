package router

import (
	"time"

	"qdrouter/amqp"
)

// A tripProbe measures the round trip of a connection between routers (RT F90a). Every router returns the credit of a HELLO or an edge
// router's heartbeat at once, so one of those is timed. The receiver of heartbeats asks for an echo instead. None of these frames waits for a
// turn, so the time includes only the queues of the kernel and the network. The connection's lock guards it.
type tripProbe struct {
	link     *amqp.Link // whose next flow may be the answer; nil = none is awaited
	count    amqp.Serial
	sentAt   int64
	shortest int64 // of the recent round trips; 0 = unknown
}

// smoothedTrip returns the smoothed round trip to another router, or 0 if it is unknown.
func (c *Conn) smoothedTrip() time.Duration { return time.Duration(c.roundTrip.Load()) }

// start times the frame that was just sent on a link, unless an earlier one is being timed.
func (p *tripProbe) start(l *amqp.Link, now int64) {
	if p.link != l {
		p.link, p.count, p.sentAt = l, l.DeliveryCount(), now
	}
}

// timeEcho asks an edge router to answer the next flow of its link for heartbeats.
func (lc *lockedConn) timeEcho(in *inLink) {
	if lc.probe != nil && lc.probe.link != in.amqp {
		in.amqp.RequestEcho()
		lc.probe.start(in.amqp, lc.r.now())
	}
}

// noteAnswer completes a measurement if a flow answers it.
func (lc *lockedConn) noteAnswer(l *amqp.Link, f *amqp.Flow, now int64) {
	p := lc.probe
	if p == nil || p.link != l || (l.Role == amqp.RoleSender && amqp.Serial(f.DeliveryCount.V).Before(p.count)) {
		return
	}
	took, smoothed := max(now-p.sentAt, 1), lc.roundTrip.Load()
	if p.shortest == 0 {
		smoothed = took
		p.shortest = took
	}
	p.link, p.shortest = nil, min(took, p.shortest+p.shortest/64) // it follows a path that has become longer
	lc.roundTrip.Store(smoothed + (took-smoothed)/4)
}

// upstreamDelay returns how long credit takes to turn into a message, as far as that is known.
func (lc *lockedConn) upstreamDelay() int64 {
	if lc.probe == nil {
		return 0
	}
	return lc.probe.shortest
}
