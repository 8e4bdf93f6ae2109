package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/bindstate"
)

// creatorWait holds the links that ask for a temporary node during a failover. They would otherwise get an address that stores nothing
// (QUEUE 8.1). Their bindings have no name yet.
type creatorWait struct {
	expectsHost bool // one is online, or was within hostPatience
	timeout     *Timer
}

// holdCreator leaves an attach unanswered if a host is expected, and reports whether it has.
func (d *queueDirectory) holdCreator(l *link, a *amqp.Attach, p permit) bool {
	if !d.creators.expectsHost {
		return false
	}
	b := d.r.newClientBinding(bindstate.Sender, l, a, permit{})
	b.hold(p)
	l.in.targetAddress = nil
	d.reviewCreators()
	return true
}

// reviewCreators releases the links if a host is online, and otherwise limits their wait.
func (d *queueDirectory) reviewCreators() {
	switch h := &d.creators; {
	case d.nearestHost() != "":
		d.releaseCreators(true)
	case h.expectsHost && h.timeout == nil:
		h.timeout = d.r.after(hostPatience, func() { d.releaseCreators(false) })
	}
}

func (d *queueDirectory) releaseCreators(hasHost bool) {
	h := &d.creators
	if h.timeout != nil {
		h.timeout.Stop()
	}
	h.expectsHost, h.timeout = hasHost, nil
	for b := range d.bindings[""] {
		if b.State == bindstate.Held && b.isSender() {
			b.attachAgain()
		}
	}
}
