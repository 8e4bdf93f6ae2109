package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/bindstate"
)

// heldCreators are the links that have asked for a temporary node during a failover. Without a wait, they would get an address that
// stores nothing (QUEUE 8.1).
type heldCreators struct {
	bindings    map[*queueBinding]struct{}
	expectsHost bool // one is online, or was within hostPatience
	timeout     *Timer
}

// holdCreator leaves an attach unanswered if a host is expected, and reports whether it has.
func (d *queueDirectory) holdCreator(l *link, a *amqp.Attach) bool {
	if !d.creators.expectsHost {
		return false
	}
	b := d.r.newClientBinding(bindstate.Sender, l, a, "")
	b.State, l.in.targetAddress = bindstate.Held, nil
	d.creators.bindings[b] = struct{}{}
	d.reviewCreators()
	return true
}

// reviewCreators releases the links if a host is online, and otherwise limits their wait.
func (d *queueDirectory) reviewCreators() {
	switch h := &d.creators; {
	case d.nearestHost() != "":
		h.release(true)
	case h.expectsHost && h.timeout == nil:
		h.timeout = d.r.after(hostPatience, func() { h.release(false) })
	}
}

func (h *heldCreators) release(hasHost bool) {
	if h.timeout != nil {
		h.timeout.Stop()
	}
	h.expectsHost, h.timeout = hasHost, nil
	for b := range h.bindings {
		delete(h.bindings, b)
		b.attachAgain()
	}
}
