package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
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

// expectsHost reports whether a broker that creates temporary nodes is worth waiting for.
func (t *bindingTable) expectsHost() bool {
	if t.creators.expired {
		return false
	}
	return t.creators.hadHost || t.r.catalog.ExpectsTemporaryHost()
}

// holdCreator leaves an attach unanswered if a host is expected, and reports whether it has.
func (t *bindingTable) holdCreator(l *link, a *amqp.Attach, p gate.Permit) bool {
	if !t.expectsHost() {
		return false
	}
	b := t.r.newClientBinding(bindstate.Sender, l, a, gate.Permit{})
	b.hold(p)
	t.reviewCreators()
	return true
}

// reviewCreators releases the links if a host is online or none is expected, and otherwise limits their wait.
func (t *bindingTable) reviewCreators() {
	switch h := &t.creators; {
	case t.r.catalog.NearestHost() != "":
		h.hadHost = true
		h.restart()
		t.releaseCreators()
	case !t.expectsHost(): // the timeout runs on, so that a broker without temporary nodes causes only one wait
		t.releaseCreators()
	case h.timeout == nil:
		h.timeout = t.r.after(timing.HostPatience, func() {
			h.expired = true
			if t.releaseCreators() {
				t.r.logf("ROUTER_CORE", Warning, "No broker has been online for %v. New temporary queues store no messages until one is", timing.HostPatience)
			}
		})
	}
}

// releaseCreators handles the held attaches again, and reports whether there were any.
func (t *bindingTable) releaseCreators() (released bool) {
	for b := range t.byName[""] {
		if b.State == bindstate.Held && b.isSender() {
			b.attachAgain()
			released = true
		}
	}
	return released
}
