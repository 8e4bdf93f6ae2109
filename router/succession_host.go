package router

import (
	"fmt"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/succession"
	"qdrouter/router/linkstate"
)

// This file connects the router to package succession, which decides whether a router's new
// connection replaces an older one, and which connection has the id of an edge router (EDGE 7).

// successions is the router's state for that. The core owns it.
type successions struct {
	claims *succession.Table
	books  map[string]succession.Book // by the host:port of inter-router connectors; all uplinks share ""
}

// connSuccession is the part of that state that belongs to one connection. The core owns it.
type connSuccession struct {
	secret succession.Secret // set if this router has stated the connection's ticket
	ticket succession.Ticket // set if the peer has
	waits  bool              // the peer is an edge router whose claim to its id is not admitted
	held   []event           // the attaches that wait for that, in order
}

func (co *core) startSuccessions() {
	co.successions = successions{succession.NewTable(successionHost{co}), map[string]succession.Book{}}
}

// bookName selects the connections of which c may be the successor.
func (c *Conn) bookName() string {
	if c.opts.Role == RoleEdge {
		return ""
	}
	return c.configuredHostPort()
}

// stateSuccession returns the attach properties that name c and the connections that it replaces.
func (co *core) stateSuccession(c *Conn) (properties amqp.Raw) {
	c.succession.secret, properties = co.successions.books[c.bookName()].Begin()
	return properties
}

// endSuccession handles the end of a connection.
func (co *core) endSuccession(c *Conn) {
	if secret := c.succession.secret; secret != "" {
		co.successions.books[c.bookName()] = co.successions.books[c.bookName()].Ended(secret)
	}
	co.successions.claims.Ended(claimant{c})
	c.succession.held = nil
}

// replaceNeighbours ends the inter-router connections that c replaces, according to the attach of
// one of its links (EDGE 7.5).
func (co *core) replaceNeighbours(c *Conn, a *amqp.Attach) {
	s, ok := succession.Read(a.Properties)
	if !ok {
		return
	}
	c.succession.ticket = s.Ticket
	for _, near := range co.neighbourByLink {
		if s.Replaces(near.c.succession.ticket) {
			claimant{near.c}.Replace()
		}
	}
}

// stakeClaim enters the claim to an id that the attach of an edge router's downlink states, if any.
// Policy must have allowed the id.
func (co *core) stakeClaim(c *Conn, id string, a *amqp.Attach) {
	s, ok := succession.Read(a.Properties)
	if ok && c.succession.ticket == "" && co.open.all[c.opts.ID] != nil {
		c.succession.ticket, c.succession.waits = s.Ticket, true
		co.successions.claims.Claim(claimant{c}, id, c.principal().TitleTo(id), s)
	}
}

// holdForClaim keeps an attach until the claim of its connection is admitted, and reports whether it has.
func (c *Conn) holdForClaim(l *link, a *amqp.Attach, p gate.Permit) bool {
	s := &c.succession
	if !s.waits && s.held == nil {
		return false
	}
	s.held = append(s.held, event{kind: eventAttach, link: l, attach: a.Clone(), permit: p})
	return true
}

// learnClaim handles an address that the router n announces or withdraws, and reports whether it is a claim.
func (co *core) learnClaim(key string, n *node, has bool) bool {
	if !succession.IsAnnouncement(key) {
		return false
	}
	co.successions.claims.Learn(claimRouter{n}, key, has)
	return true
}

// successionHost implements [succession.Host].
type successionHost struct{ core *core }

func (h successionHost) Now() time.Duration { return time.Duration(h.core.now()) }
func (h successionHost) Post(f func())      { h.core.postCall(func(*core) { f() }) }

func (h successionHost) AfterHeartbeat(limit time.Duration, f func()) {
	h.core.after(min(limit, heartbeatInterval), f)
}

func (h successionHost) Announce(old, key string, urgent bool) {
	if key != "" {
		h.core.stepLinkState(linkstate.LocalAdded{Key: key, Treatment: linkstate.TreatBalanced})
	}
	if old != "" {
		h.core.stepLinkState(linkstate.LocalRemoved{Key: old})
	}
	if urgent {
		h.core.stepLinkState(linkstate.AnnounceNow{})
	}
}

// claimRouter implements [succession.Router].
type claimRouter struct{ n *node }

func (r claimRouter) IsReachable() bool { return !r.n.unreachable() }
func (r claimRouter) Place() string     { return "at router " + r.n.id }

// claimant implements [succession.Conn].
type claimant struct{ c *Conn }

func (x claimant) Patience() time.Duration { return x.c.withRoundTrips(uplinkSilenceLimit) }
func (x claimant) Place() string {
	return fmt.Sprintf("at router %s from %s", x.c.r.opts.ID, incident.HostOnly(x.c.opts.Host))
}

func (x claimant) Signs() (readAt, deadline time.Duration) {
	c, co := x.c, &x.c.r.core
	heardAt := max(co.heardAt(c), co.resumedAt.Load(), c.resumedAt.Load())
	if c.paused.Load() {
		heardAt = co.now()
	}
	return time.Duration(c.lastNonEmptyRead.Load()), time.Duration(heardAt) + x.Patience()
}

func (x claimant) Admit() {
	s := &x.c.succession
	s.waits = false
	if s.held == nil {
		return
	}
	x.c.r.postCall(func(co *core) {
		held := s.held
		s.held = nil
		for i := range held {
			if !held[i].link.removed {
				co.handleEvent(&held[i])
			}
		}
	})
}

func (x claimant) Replace() { x.cut("a new connection of the same router has replaced this one") }
func (x claimant) Expire() {
	x.cut("the edge router is silent, and a new connection has its id")
}

func (x claimant) Displace(id string) { x.c.r.core.closeEdge(x.c, gate.ErrIDTaken(id)) }

// cut ends the connection without a close frame, which the peer would not read.
func (x claimant) cut(why string) {
	x.c.abortReason.Store(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: why})
	x.c.wire.Cut()
}

// condDuplicateID is the condition with which an interior router closes the later of two edge routers with one id.
const condDuplicateID amqp.Symbol = "qd:duplicate-router-id"

func (x claimant) Refuse(id, place string) {
	reason := fmt.Sprintf("two edge routers have the id %s: the one %s keeps it, and the later one %s is refused; give each a unique id", id, place, x.Place())
	x.c.r.reportDuplicateID(x.c, id, reason)
	x.c.r.core.closeEdge(x.c, &amqp.Error{Condition: condDuplicateID, Description: reason})
}

// noteDuplicateID reports it at an edge router if its interior router has closed c because of a duplicate id.
func (c *Conn) noteDuplicateID(closedWith *amqp.Error) {
	if closedWith.Condition == condDuplicateID && c.opts.Role == RoleEdge && !c.opts.Incoming {
		c.r.reportDuplicateID(c, c.r.opts.ID, closedWith.Description)
	}
}

func (r *Router) reportDuplicateID(c *Conn, id, reason string) {
	r.logf("ROUTER_CORE", Error, "[C%d] %s", c.opts.ID, reason)
	r.NoteFailure(Failure{What: incident.DuplicateRouter, Container: id, Reason: reason})
}

// duplicateEdgeDelay is the delay before each of the two checks of checkDuplicate. An edge router
// that states no claim appears in two places after a failover, until its former interior router
// notices the loss.
const duplicateEdgeDelay = 30 * time.Second

// checkDuplicate schedules a check, after duplicateEdgeDelay, that records a failure if the edge
// router address a has several destinations, of which one has no claim (EDGE 7.4). If again is set,
// the duplicate must be confirmed by a second check.
func (co *core) checkDuplicate(a *addressEntry, again bool) {
	co.after(duplicateEdgeDelay, func() {
		switch id := a.key.Text(); {
		case co.table[a.key] != a || co.pathsToEdge(id) <= max(1, co.successions.claims.Holders(id)):
		case again:
			co.checkDuplicate(a, false)
		default:
			co.NoteFailure(Failure{What: incident.DuplicateRouter, Container: id,
				Reason: fmt.Sprintf("two edge routers have the id %s: replies for the clients of one may go to the other; give each a unique id", id)})
		}
	})
}
