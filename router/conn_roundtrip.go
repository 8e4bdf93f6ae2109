package router

import (
	"time"

	"qdrouter/amqp"
)

// A tripProbe measures the round trip of a connection between routers (RT F90a). Every router
// returns the credit of a HELLO or an edge router's heartbeat at once, so the sender times such a
// message. The receiver of heartbeats times a flow with an echo request instead. These frames
// bypass fair queueing, so the time includes only the queues of the kernel and the network. The
// connection's lock guards the probe.
type tripProbe struct {
	link     *amqp.Link // the link whose next flow may be the answer; nil = no measurement is running
	count    amqp.Serial
	sentAt   int64
	shortest int64 // the shortest recent round trip, in nanoseconds; 0 = unknown
}

// smoothedTrip returns the smoothed round trip to another router, or 0 if it is unknown.
func (c *Conn) smoothedTrip() time.Duration { return time.Duration(c.roundTrip.Load()) }

// start times the frame that was just sent on a link, unless an earlier one is being timed.
func (p *tripProbe) start(l *amqp.Link, now int64) {
	if p.link != l {
		p.link, p.count, p.sentAt = l, l.DeliveryCount(), now
	}
}

// timeEcho measures the round trip to an edge router: it requests an echo in the next flow of that
// router's link for heartbeats, and times the answer.
func (lc *lockedConn) timeEcho(in *inLink) {
	if lc.probe != nil && lc.probe.link != in.amqp {
		in.amqp.RequestEcho()
		lc.probe.start(in.amqp, lc.r.now())
	}
}

// noteAnswer updates the connection's round-trip time if f is the flow that the tripProbe awaits.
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
	p.link, p.shortest = nil, min(took, p.shortest+p.shortest/64) // the minimum rises slowly, in case the path has become longer
	lc.roundTrip.Store(smoothed + (took-smoothed)/4)
}

// upstreamDelay returns the minimum time between granting credit to a peer router and receiving a
// message for it, in nanoseconds. It returns 0 if the time is unknown.
func (lc *lockedConn) upstreamDelay() int64 {
	if lc.probe == nil {
		return 0
	}
	return lc.probe.shortest
}
