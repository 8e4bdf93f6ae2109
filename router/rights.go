package router

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
)

// Rights are what the peer of a connection may do: what its group of a vhost says, or the service that
// authenticated it. They do not change, and many connections may share them. The peer of a connection
// that has none may do everything (CFG P12).
type Rights struct {
	Group            string        // of which vhost and group they are, for who has to change them
	Sources, Targets *address.List // what it may receive from and send to; nil = nothing (CFG P16)

	MaxSenders, MaxReceivers int    // links that the peer attaches, at a time; 0 = no limit (CFG P18)
	MaxMessageSize           uint64 // octets; 0 = no limit (CFG P22)

	DynamicSource, AnonymousSender, UserIDProxy, WaypointLinks, FallbackLinks bool
	DynamicLinkRoutes, AdminStatusUpdate                                      bool // by management (MG 9)
	ReadOnly                                                                  bool // by management it may only look

	// ManagementScope, if not set, is the peer's own address space for a tenant, and the network for any other peer.
	ManagementScope amqp.Opt[access.Scope]
}

// Grants are the addresses that an authentication service lets a user send to and receive from, each
// written as an item of a vhost's lists (CFG V7). Whoever authenticates a peer may fill them in; nil is a
// service that says nothing of addresses, empty ones forbid them all (SEC 5.3).
type Grants struct{ Send, Receive []string }

// An Opening is a peer that has sent its open, as far as it counts for what it may do.
type Opening struct {
	Incoming bool
	Role     Role
	Vhost    string // the policyVhost of the listener or connector
	Hostname string // of the open
	Host     string // of the peer, with its port
	User     string
	Grants   *Grants
}

// An Admission says what becomes of an opening: it is refused, or admitted with rights.
type Admission struct {
	Refused string // why, with the name of the limit; "" = it is admitted. The peer is told no more than that.

	// Vhost is the name of the vhost that the connection belongs to: with multiTenant it is that of its
	// tenant too (CFG U2). "" without vhost policy.
	Vhost   string
	Rights  *Rights  // nil = all
	Denials *Denials // where it is counted what the peer is refused from now on; with Rights only

	// What our open says in place of the listener's settings; 0 = those. The window of sessions is in octets.
	MaxFrameSize, MaxSessions, SessionWindow uint32

	// Leave is called once, when the connection ends; nil = nobody is to know.
	Leave func()
}

// Denials count what the peers of a vhost were refused after they had been admitted (CFG P25).
type Denials struct {
	Sessions, Senders, Receivers, Messages atomic.Int64

	Of *Denials // those of all vhosts, for which it counts too; may be nil
}

func (d *Denials) count(which func(*Denials) *atomic.Int64) {
	for ; d != nil; d = d.Of {
		which(d).Add(1)
	}
}

func deniedSessions(d *Denials) *atomic.Int64  { return &d.Sessions }
func deniedSenders(d *Denials) *atomic.Int64   { return &d.Senders }
func deniedReceivers(d *Denials) *atomic.Int64 { return &d.Receivers }
func deniedMessages(d *Denials) *atomic.Int64  { return &d.Messages }

// ErrDisallowed is what the peer of a refused connection is told (CFG P11).
var ErrDisallowed = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "connection disallowed by local policy"}

// A Disallowed is the end that policy made of a connection.
type Disallowed struct {
	Told      *amqp.Error // the peer
	Why       string      // the setting, its value and whose it is
	Container string      // of the peer
}

func (d *Disallowed) Error() string { return fmt.Sprintf("%v: %s", d.Told, d.Why) }

// Unwrap returns what the peer was told.
func (d *Disallowed) Unwrap() error { return d.Told }

// admit asks what the peer may do, before our open goes out if it is the answer to the peer's. A refused
// one gets that open and a close behind it, and a moment to answer (CFG P11).
func (e engine) admit(o *amqp.Open, said *remote) (ok bool) {
	c := e.Conn
	if c.r.opts.Admit == nil {
		return true
	}
	a := c.r.opts.Admit(&Opening{
		Incoming: c.o.Incoming, Role: c.o.Role, Vhost: c.o.PolicyVhost, Hostname: o.Hostname.V, Host: c.o.Host, User: c.o.User, Grants: c.o.Grants,
	})
	said.vhost, said.rights, said.denials, said.maxSessions = a.Vhost, a.Rights, a.Denials, a.MaxSessions
	said.policyVhost = a.Vhost
	e.in.leave = a.Leave
	if !e.out.eng.OpenSent() {
		e.out.limit(&a)
	}
	if a.Refused == "" {
		return true
	}
	if c.o.Incoming {
		c.r.logDeniedOpen(&c.o, &a, o)
	} else {
		c.r.logf("POLICY", Error, "[C%d] Failed to find policyVhost settings for connection '%d', policyVhost: '%s'", c.o.ID, c.o.ID, c.o.PolicyVhost)
	}
	e.in.disallowed = &Disallowed{ErrDisallowed, a.Refused, o.ContainerID}
	if !e.out.eng.OpenSent() {
		e.out.readyOut()
		e.out.eng.Open()
	}
	e.out.dismiss(ErrDisallowed, closeWait)
	e.in.b.touch(c)
	return false
}

// limit has our open say what the peer's group may have.
func (c *sender) limit(a *Admission) {
	cfg := c.eng.Config()
	a.limit(&cfg)
	c.eng.SetConfig(cfg)
	c.windowed = cfg.SessionFrames != 0
}

// left tells, once, that the connection does not count any more. What was denied is that of all the
// vhost's connections (SEC 6.1).
func (e engine) left() {
	if e.in.leave == nil {
		return
	}
	e.in.leave()
	e.in.leave = nil
	d := e.remote.Load().denials
	if d == nil || !e.r.opts.Log.Enabled("POLICY", Debug) {
		return
	}
	sessions := 0
	e.out.eng.Sessions(func(*amqp.Session) { sessions++ })
	e.r.logf("POLICY", Debug, "[C%d] Connection '%s' closed with resources n_sessions=%d, n_senders=%d, n_receivers=%d, "+
		"sessions_denied=%d, senders_denied=%d, receivers_denied=%d, max_message_size_denied:%d",
		e.o.ID, e.o.Host, sessions, e.out.places[0], e.out.places[1], d.Sessions.Load(), d.Senders.Load(), d.Receivers.Load(), d.Messages.Load())
}

// denySession notes that the peer had one session too many for our open, if its group is why. It has cost
// it the connection (CFG R17).
func (c *reader) denySession(e *amqp.Error) {
	if p := c.remote.Load(); p.maxSessions > 0 && p.rights != nil {
		c.disallowed = &Disallowed{e, fmt.Sprintf("maxSessions %d of %s", p.maxSessions, p.rights.Group), p.container}
		p.denials.count(deniedSessions)
		c.r.logf("POLICY", Info, "[C%d] DENY AMQP Begin Session due to session limit. user: '%s', rhost: '%s', vhost: '%s', maxSessions %d",
			c.o.ID, c.o.User, hostOnly(c.o.Host), p.vhost, p.maxSessions)
	}
}

// place is how many links the peer has that count, by our role.
func (c *sender) place(ours amqp.Role) *int {
	if ours == amqp.RoleReceiver {
		return &c.places[0]
	}
	return &c.places[1]
}

// admitLink judges a link attached by a restricted peer, and counts it if it may be. Here it is
// seen in the order in which the peer attaches and detaches; the core may be behind.
func (c *sender) admitLink(l *link, a *amqp.Attach) *denial {
	p := c.remote.Load()
	n := c.place(l.l.Role)
	var d *denial
	if p.rights != nil {
		d = p.rights.judge(a, c.o.User, *n)
	}
	if d == nil {
		d = c.judgeReserved(a)
	}
	if d == nil {
		l.placed = true
		*n++
		return nil
	}
	c.r.logDeniedLink(&c.o, p.vhost, p.denials, a.Role, d)
	return d
}

// hold has the messages of an in-link held against rights.
func (in *inLink) hold(r *Rights) {
	if r.MaxMessageSize > 0 {
		in.limit = int(min(r.MaxMessageSize, math.MaxInt))
	}
	in.rights = r
	if !r.UserIDProxy {
		in.depth = amqp.DepthProperties
	}
}

var (
	errUserID    = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "user_id proxy violation"}
	errTarget    = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "policy violation on target"}
	rejectUserID = amqp.Raw(amqp.AppendRejected(nil, errUserID))
	rejectTarget = amqp.Raw(amqp.AppendRejected(nil, errTarget))
	rejectLong   = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: "Message size exceeded"}))
)

// proxied refuses a message that says to be of another user (CFG U6, RT E55).
func (c *reader) proxied(s *amqp.Sections, payload []byte) amqp.Raw {
	id, _, err := s.UserID(payload)
	switch {
	case err != nil:
		return rejectInvalidMessage
	case len(id) > 0 && string(id) != c.o.User:
		return rejectUserID
	}
	return nil
}

// maySend judges the address of a restricted peer's message that names its own destination (CFG P21). A tenant's
// targets may list the address with the tenant's name before it.
func (c *Conn) maySend(to string) bool {
	p := c.remote.Load()
	if c.agentRefusal(to) != "" {
		return false
	}
	r := p.rights
	return r == nil || r.Targets.Has(to, c.o.User) || (p.tenant != "" && r.Targets.Has(p.tenant.Full(address.Plain(to)), c.o.User))
}

// refuseLong ends the connection of a peer whose message is longer than it may be: the message is
// rejected, those who have part of it see it aborted, and nothing more is read (CFG P22, RT F68).
func (c *reader) refuseLong(in *inLink, t *amqp.Transfer) {
	c.routeRead() // what came before goes first
	c.b.run()
	p := c.remote.Load()
	p.denials.count(deniedMessages)
	c.disallowed = &Disallowed{errLong, fmt.Sprintf("maxMessageSize %d of %s", in.limit, p.rights.Group), p.container}
	c.r.logf("POLICY", Warning, "[C%d][L%d] DENY AMQP Transfer maxMessageSize exceeded: %s", c.o.ID, in.id, c.disallowed.Why)
	gone := in.partial != nil && (in.partial.copies != nil || in.partial.discard) // its beginning has, and is counted
	s := c.lock()
	id := amqp.Serial(t.DeliveryID.V)
	d := in.sess.in.Get(id)
	decided := in.l.LocalDetached() || d != nil && d.arriving != nil && d.arriving.decided // beyond, and its sender knows
	engine{c.Conn}.closeIn(in)
	if !gone {
		in.counts.Deliveries++
	}
	if !t.Settled.V && !decided {
		in.counts.Rejected++
		in.sess.s.Dispose(amqp.RoleReceiver, id, id, true, rejectLong)
	}
	in.l.Detach(true, nil)
	s.dismiss(errLong, closeWait)
	s.unlock()
	c.b.touch(c.Conn)
}

var errLong = &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "Message size exceeded"}

// dismiss closes a connection whose peer has still things to say: they are read and dropped until it has
// answered, for so long at most, so that it is sure to learn why.
func (c *sender) dismiss(e *amqp.Error, wait time.Duration) {
	c.eng.Close(e)
	c.expired.Store(e)
	c.r.timers.set(c.Conn, c.r.now()+int64(wait))
}

// What the peer is told of an attach that policy refuses (CFG 7.3).
var (
	errTooManyLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "link disallowed by local policy"}
	errUnauthorized = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "link disallowed by local policy"}
)

// A denial is an attach that policy refuses, and what those are told who can change that.
type denial struct {
	told       *amqp.Error // the peer
	setting    string      // the one that refused, with its value if it is a number
	what, text string      // of the log line of CFG P23, before and behind the names
}

// judge looks whether a user with these rights may attach a link, when links of that direction are there
// already; nil if so (CFG 7.3, RT E26, E27). That comes before all else (RT E17).
func (r *Rights) judge(a *amqp.Attach, user string, links int) *denial {
	t := terminusOf(a)
	if to, ok := queuelink.ParseAddress(t.address); ok { // of an edge router; a control link counts as a coordinator's
		t.address = to.Queue
	}
	side, kind, most, list, lists := "sender", "target", r.MaxSenders, r.Targets, "targets"
	if a.Role == amqp.RoleReceiver {
		side, kind, most, list, lists = "receiver", "source", r.MaxReceivers, r.Sources, "sources"
	}
	named := side + " link '" + t.address + "'"
	if most > 0 && links >= most {
		limit := "max" + strings.ToUpper(side[:1]) + side[1:] + "s"
		return &denial{errTooManyLinks, fmt.Sprintf("%s %d", limit, most), side, " based on " + limit + " limit"}
	}
	switch routed := DynamicAddress(a); {
	case routed != "" && !list.Has(routed, user):
		return &denial{errUnauthorized, lists, side + " link '" + routed + "'", " based on dynamic " + kind + " address"}
	case a.Role == amqp.RoleReceiver && t.dynamic:
		if !r.DynamicSource {
			return &denial{errUnauthorized, "allowDynamicSource", "receiver dynamic source", ","}
		}
		return nil
	case a.Role == amqp.RoleSender && (t.address == "" || (t.dynamic && !r.AnonymousSender)):
		if !r.AnonymousSender {
			return &denial{errUnauthorized, "allowAnonymousSender", "anonymous sender", ""}
		}
		return nil
	case !r.WaypointLinks && slices.ContainsFunc(t.capabilities, func(s amqp.Symbol) bool { return strings.HasPrefix(string(s), capWaypoint) }):
		return &denial{errUnauthorized, "allowWaypointLinks", named, ".  Waypoint capability not permitted"}
	case !r.FallbackLinks && slices.Contains(t.capabilities, capFallback):
		return &denial{errUnauthorized, "allowFallbackLinks", named, ".  Fallback capability not permitted"}
	case !list.Has(t.address, user):
		return &denial{errUnauthorized, lists, named, " based on link " + kind + " name"}
	}
	return nil
}
