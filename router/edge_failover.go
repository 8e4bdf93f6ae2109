package router

import (
	"cmp"
	"slices"
	"time"

	"qdrouter/amqp"
)

// An edge router fails over to another connection when its interior router is unresponsive, or refuses a link without which local
// clients are cut off from the network.

// uplinkRefusals records which interior routers have refused a required link.
type uplinkRefusals struct {
	reasons map[string]string // the reason, by the connector's host:port
	closing *Conn             // the connection that the edge router is closing because of a refusal
}

// handleRefusal records that the interior router has refused a required link, marks the edge router as cut off, and fails over if
// possible. It does nothing unless c is the active uplink and this is its first refusal. Policy is fixed when a connection opens
// (CFG P4), so a retry on the same connection would fail too.
func (e *edge) handleRefusal(c *Conn, why string) {
	if c != e.active() || e.r.uplink.cutOff.Load() != nil {
		return
	}
	e.r.uplink.cutOff.Store(&why)
	e.refusals.reasons[c.configuredHostPort()] = why
	e.r.NoteFailure(Failure{What: ConnectorFailed, Reason: why, Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID()})
	e.failOverIfRefused()
}

// failOverIfRefused closes the uplink if it has refused a required link and another open connection has not. A refusal is
// remembered until a connection to that router ends for another reason, such as a restart. Otherwise two routers that both refuse
// would be tried in turn forever, and all links would be reattached each time.
func (e *edge) failOverIfRefused() {
	c := e.active()
	if e.r.uplink.cutOff.Load() == nil || e.refusals.closing == c || !slices.ContainsFunc(e.uplinks, e.usable) {
		return
	}
	e.refusals.closing = c
	e.closeUplink(c, "the edge router is failing over to another interior router, because this one refused a required link")
}

// closeUplink closes a connection, and cuts the socket if the interior router does not answer within closeWait.
func (e *edge) closeUplink(c *Conn, why string) {
	c.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: why})
	e.r.after(closeWait, func() {
		if slices.Contains(e.uplinks, c) {
			c.wire.Cut()
		}
	})
}

// attachTimeout is how long an interior router may take to attach the required links, however slow the network. It applies only
// while another connection is available.
const attachTimeout = 20 * time.Second

// watchRequiredLinks sets a timer that fails over from an interior router that has not attached the required links within
// attachTimeout. The timer repeats while no other uplink is usable. Such a router may still send frames, so no idle timeout detects
// it.
func (e *edge) watchRequiredLinks(c *Conn) {
	e.r.after(attachTimeout, func() {
		if c != e.active() || e.missingLinks == 0 || e.r.uplink.cutOff.Load() != nil {
			return
		}
		if !slices.ContainsFunc(e.uplinks, func(x *Conn) bool { return x != c && e.usable(x) }) {
			e.watchRequiredLinks(c)
			return
		}
		const why = "the interior router has not attached the links that the edge router requires"
		e.r.logf("ROUTER_CORE", Error, "[C%d] %s", c.o.ID, why)
		e.handleRefusal(c, why)
	})
}

// usable reports whether no refusal is recorded for the interior router of c.
func (e *edge) usable(c *Conn) bool { return e.refusals.reasons[c.configuredHostPort()] == "" }

// connEnded forgets the refusal of the interior router of c, unless the edge router itself closed c because of that refusal.
func (u *uplinkRefusals) connEnded(c *Conn) {
	if u.closing == c {
		u.closing = nil
	} else {
		delete(u.reasons, c.configuredHostPort())
	}
}

// sortUsableFirst moves the usable connections to the front. Each group stays in the order of opening.
func (e *edge) sortUsableFirst() {
	rank := map[bool]int{true: 0, false: 1}
	slices.SortStableFunc(e.uplinks, func(a, b *Conn) int { return cmp.Compare(rank[e.usable(a)], rank[e.usable(b)]) })
}

// CutOff returns why an edge router's clients cannot reach the network, or "" if they can. An open connection to an interior router
// is not enough: that router may close it at once or refuse a required link (EDGE 5.6).
func (r *Router) CutOff() string {
	if why := r.uplink.cutOff.Load(); why != nil {
		return *why
	}
	if !r.uplink.joined.Load() {
		return "no interior router has attached the edge router's links yet"
	}
	return ""
}

// uplinkSilenceLimit is how long an interior router may send nothing, in addition to network delay. It covers two heartbeats, each
// of which the interior router answers with a flow frame (IR 6.8).
const uplinkSilenceLimit = 5 * time.Second

// uplinkUnresponsive reports whether the active interior router has stopped answering while another connection is open. The limit
// grows with the round-trip time, because a retransmission on a slow network takes several round trips (EDGE 1.4).
func (e *edge) uplinkUnresponsive() bool {
	c := e.active()
	limit := int64(uplinkSilenceLimit) + 4*e.roundTrip
	return len(e.uplinks) > 1 && e.r.now()-max(c.lastRead.Load(), e.r.resumedAt.Load()) > limit && !c.wire.Unread()
}

var errUplinkSilent = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "the interior router does not answer heartbeats"}

// abandonUplink cuts the active connection without a close frame, which the peer would not read.
func (e *edge) abandonUplink() {
	c := e.active()
	c.abortReason.Store(errUplinkSilent)
	c.wire.Cut()
}
