package router

import (
	"cmp"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/commitgate"
	"qdrouter/internal/departure"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/ratelimit"
	"qdrouter/router/internal/gate"
)

// This file applies the rate limits of package ratelimit to the router's links (SEC 9).

// clientRateClass returns the rate-limit class of a client's sender. The coordinator link of a
// library that waits for credit in a transaction, such as Qpid JMS, is exempt: its commit would
// otherwise wait for the next declare.
func clientRateClass(a *amqp.Attach, traits clientrule.Traits) ratelimit.Class {
	switch {
	case a.Coordinator == nil:
		return ratelimit.Ordinary
	case traits.WaitsForCredit:
		return ratelimit.Exempt
	}
	return ratelimit.Coordinator
}

// rateClass returns the rate-limit class of a sender that the peer attaches. The links of an edge
// router's own protocols are exempt.
func (c *Conn) rateClass(a *amqp.Attach) ratelimit.Class {
	if c.opts.Role != RoleEdge {
		return clientRateClass(a, c.remote.Load().traits)
	}
	t := gate.TerminusOf(a)
	to, isBrokerLink := queuelink.ParseAddress(t.Address)
	toEndpoint := (t.Address == edgeHeartbeat || t.Address == edgeLookup) && len(t.Capabilities) == 0 // a capability may select another phase
	toControlAddress := !t.Dynamic && (toEndpoint || (isBrokerLink && to.Queue == ""))
	if a.Coordinator != nil || c.isListLink(a) || c.isIDLink(a) || toControlAddress {
		return ratelimit.Exempt
	}
	return ratelimit.Ordinary
}

// ClaimWindow returns how many of the broker's empty answers may be in flight despite a rate limit,
// when a resuming consumer asks to keep the messages of a lost link. That is the link's capacity if
// the link carries such requests, and otherwise 0. It implements ratelimit.ClaimReceiver.
func (in *inLink) ClaimWindow() uint32 {
	if bl := in.brokerLink; bl != nil && bl.carriesClaims {
		return in.capacity
	}
	return 0
}

// EndDrain completes a drain that the router relays for a receiver, as if the sender had drained
// its remaining credit. It ignores a drain that the router itself has requested. It implements
// ratelimit.DrainOwner.
func (in *inLink) EndDrain() {
	if in.closed || (!in.isRouted() && (!in.leadsToBroker() || !in.usesQueue())) {
		return
	}
	r, rest := in.conn.r, in.amqp.CreditOut()
	b := r.newBatch()
	in.amqp.SetLimit(in.amqp.Received())
	in.conn.locked.passDrained(in, rest, b)
	r.postCall(func(*core) { b.finish() }) // deferred, because finish locks other connections
}

// postAttach passes a peer's attach to the core, now or when its user's rate limit allows. An edge
// router's attach is never delayed, because an edge router abandons links that get no answer. A
// client's first coordinator link also installs the interceptors for transactions.
func (fh frameHandler) postAttach(ev event) {
	if ev.attach.Coordinator != nil && fh.servesClients() && fh.locked.interceptors.followed == nil {
		// The follower is installed first, so that it sees a commit only after the commit gate has
		// passed it.
		fh.locked.interceptors.followed = departure.Follow(ev.link.amqp)
		fh.locked.interceptors.commits = commitgate.Start(ev.link.amqp, connHost{fh.Conn}, fh.remote.Load().traits, fh.remote.Load().undelivered, fh.locked.interceptors.limiter.LimitOf)
	}
	limiter := fh.locked.interceptors.limiter
	if fh.opts.Role == RoleEdge {
		limiter.ExemptAttach(ev.link.amqp)
	}
	if fh.opts.Role == RoleEdge || limiter.AdmitAttach(ev.link.amqp) {
		fh.reader.b.post(ev)
		return
	}
	// The attach waits for two calls of arrive: one from the rate limiter, and one after the
	// earlier events of this read.
	delayed, awaited := ev, 2
	delayed.attach = ev.attach.Clone()
	arrive := func(co *core) {
		awaited--
		if awaited == 0 {
			co.handleEvent(&delayed)
		}
	}
	fh.reader.b.post(event{kind: eventCall, call: arrive})
	limiter.DelayAttach(ev.link.amqp, func() { fh.r.postCall(arrive) })
}

// blockedByRate explains a sender that waits for a rate limit. It returns nil if limit is "".
func (r *Router) blockedByRate(o *ConnOptions, limit string) *Blocked {
	if limit == "" {
		return nil
	}
	return &Blocked{Code: blockedRateLimit, Connection: o.ID, Router: r.opts.ID,
		Text: fmt.Sprintf("The sender of user '%s' at %s is slowed by its rate limit: %s", cmp.Or(o.User, "anonymous"), o.Host, limit)}
}
