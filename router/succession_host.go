package router

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/succession"
	"qdrouter/router/linkstate"
)

// This file connects the router to package succession, which decides whether a router's new
// connection replaces an older one, and which connection has the id of an edge router (EDGE 7).

// successions is the router's state for replacing connections and for deciding on the ids of edge routers. The core owns it.
type successions struct {
	claims *succession.Table
	books  map[string]succession.Book // by the host:port of inter-router connectors; all uplinks share ""
	// reports has the ids that this interior router lists as duplicates, each with the timer that ends its report.
	reports map[string]*Timer
}

// connSuccession is one connection's part of the state in successions. The core owns it.
type connSuccession struct {
	secret succession.Secret // the secret of the connection's ticket, if this router has stated that ticket
	ticket succession.Ticket // the connection's ticket, if the peer has stated it
	waits  bool              // the peer is an edge router whose claim to its id is not admitted

	held      map[*link]heldAttach // the attaches that wait until the claim is admitted; nil once they are released
	heldCount int                  // the number of attaches held so far, which gives each its order
	heldBytes atomic.Int64         // the encoded size of the held attaches, which counts as memory of the connection's links
}

// A heldAttach is the attach of a link whose connection waits for its id.
type heldAttach struct {
	event
	order, size int
}

func (co *core) startSuccessions() {
	co.successions = successions{succession.NewTable(successionHost{co}), map[string]succession.Book{}, map[string]*Timer{}}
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
	c.takeHeld()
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
	if s.held == nil {
		s.held = map[*link]heldAttach{}
	}
	size := len(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, a))
	s.held[l] = heldAttach{event{kind: eventAttach, link: l, attach: a.Clone(), permit: p}, s.heldCount, size}
	s.heldCount++
	s.heldBytes.Add(int64(size))
	return true
}

// dropHeld forgets the attach of a link that has ended, if that is held.
func (c *Conn) dropHeld(l *link) {
	if h, ok := c.succession.held[l]; ok {
		c.succession.heldBytes.Add(-int64(h.size))
		delete(c.succession.held, l)
	}
}

// takeHeld removes all held attaches, and returns them in the order of their arrival.
func (c *Conn) takeHeld() []heldAttach {
	held := c.succession.held
	if held == nil {
		return nil
	}
	c.succession.held = nil
	c.succession.heldBytes.Store(0)
	return slices.SortedFunc(maps.Values(held), func(a, b heldAttach) int { return cmp.Compare(a.order, b.order) })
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

func (x claimant) Patience() time.Duration    { return x.c.withRoundTrips(uplinkSilenceLimit) }
func (x claimant) IdleTimeout() time.Duration { return time.Duration(x.c.heartbeatTimeout()) }
func (x claimant) Place() string {
	return fmt.Sprintf("at router %s from %s", x.c.r.opts.ID, incident.HostOnly(x.c.opts.Host))
}

func (x claimant) Signs() (heardAt, deadline time.Duration) {
	c, co := x.c, &x.c.r.core
	heard := co.heardAt(c)
	if c.paused.Load() {
		heard = co.now()
	}
	return time.Duration(heard), time.Duration(max(heard, co.resumedAt.Load(), c.resumedAt.Load())) + x.Patience()
}

func (x claimant) Admit(id string, wasRefused bool) {
	x.c.succession.waits = false
	if wasRefused {
		x.c.r.core.clearDuplicateID(id)
	}
	if x.c.succession.held == nil {
		return
	}
	x.c.r.postCall(func(co *core) {
		for _, h := range x.c.takeHeld() {
			if !h.link.removed {
				co.handleEvent(&h.event)
			}
		}
	})
}

func (x claimant) Replace() { x.cut("a new connection of the same router has replaced this one") }
func (x claimant) Expire() {
	x.cut("the edge router is silent, and a new connection has its id")
}

func (x claimant) TurnAway(id string) {
	x.c.r.core.closeEdge(x.c, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
		Description: fmt.Sprintf("too many edge routers wait for the id %s: give each a unique id", id)})
}

func (x claimant) Displace(id string) { x.c.r.core.closeEdge(x.c, gate.ErrIDTaken(id)) }

// cut ends the connection without a close frame, which the peer would not read.
func (x claimant) cut(why string) {
	x.c.abortReason.Store(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: why})
	x.c.wire.Cut()
}
