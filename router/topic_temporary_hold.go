package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
)

// creatorWait holds the links that ask for a temporary node while a broker starts or fails over. They would otherwise get an address that
// stores nothing (QUEUE 8.1). Their bindings have no name yet.
type creatorWait struct {
	hadHost bool // one has been online since the router's start
	expired bool // none has come online within timing.HostPatience
	timeout *Timer
}

// restart gives the next host the whole of timing.HostPatience.
func (h *creatorWait) restart() {
	if h.timeout != nil {
		h.timeout.Stop()
	}
	h.expired, h.timeout = false, nil
}

// expectsHost reports whether a broker that creates temporary nodes is worth waiting for. Another router's broker shows only while it is
// online whether it creates them.
func (d *queueDirectory) expectsHost() bool {
	if d.creators.expired {
		return false
	}
	online, offline := d.names.CountRemoteBrokers()
	remote := !d.waypointsOnly && (offline > 0 || (online == 0 && d.brokered.Load() > 0))
	return d.creators.hadHost || len(d.hosted) > 0 || remote
}

// holdCreator leaves an attach unanswered if a host is expected, and reports whether it has.
func (d *queueDirectory) holdCreator(l *link, a *amqp.Attach, p permit) bool {
	if !d.expectsHost() {
		return false
	}
	b := d.r.newClientBinding(bindstate.Sender, l, a, permit{})
	b.hold(p)
	l.in.targetAddress = nil
	d.reviewCreators()
	return true
}

// reviewCreators releases the links if a host is online or none is expected, and otherwise limits their wait.
func (d *queueDirectory) reviewCreators() {
	switch h := &d.creators; {
	case d.nearestHost() != "":
		h.hadHost = true
		h.restart()
		d.releaseCreators()
	case !d.expectsHost(): // the timeout runs on, so that a broker without temporary nodes causes only one wait
		d.releaseCreators()
	case h.timeout == nil:
		h.timeout = d.r.after(timing.HostPatience, func() {
			h.expired = true
			if d.releaseCreators() {
				d.r.logf("ROUTER_CORE", Warning, "No broker has been online for %v. New temporary queues store no messages until one is", timing.HostPatience)
			}
		})
	}
}

// releaseCreators handles the held attaches again, and reports whether there were any.
func (d *queueDirectory) releaseCreators() (released bool) {
	for b := range d.bindings[""] {
		if b.State == bindstate.Held && b.isSender() {
			b.attachAgain()
			released = true
		}
	}
	return released
}
