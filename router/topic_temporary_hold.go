package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/bindstate"
)

// creatorWait holds the links that ask for a temporary node while a broker starts or fails over. They would otherwise get an address that
// stores nothing (QUEUE 8.1). Their bindings have no name yet.
type creatorWait struct {
	expectsHost bool // one is online, or was online or announced by expectHost within hostPatience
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

// expectHost makes the links wait from now on, for a broker that is about to come online.
func (d *queueDirectory) expectHost() {
	d.creators.reset(true)
	d.reviewCreators()
}

func (h *creatorWait) reset(expectsHost bool) {
	if h.timeout != nil {
		h.timeout.Stop()
	}
	h.expectsHost, h.timeout = expectsHost, nil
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
	d.creators.reset(hasHost)
	for b := range d.bindings[""] {
		if b.State == bindstate.Held && b.isSender() {
			b.attachAgain()
		}
	}
}
