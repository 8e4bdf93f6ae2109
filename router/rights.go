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

// Rights are the permissions of a connection's peer, from its vhost group or from the service that authenticated it. They are
// immutable, and many connections may share them. A peer without Rights may do everything (CFG P12).
type Rights struct {
	Group            string        // names the vhost and group, so that errors can tell an operator what to change
	Sources, Targets *address.List // the addresses that the peer may receive from and send to; nil = none (CFG P16)

	MaxSenders, MaxReceivers int    // concurrent links that the peer may attach; 0 = no limit (CFG P18)
	MaxMessageSize           uint64 // bytes; 0 = no limit (CFG P22)

	DynamicSource, AnonymousSender, UserIDProxy, WaypointLinks, FallbackLinks bool
	DynamicLinkRoutes, AdminStatusUpdate                                      bool // management operations (MG 9)
	ReadOnly                                                                  bool // management requests may change nothing

	// ManagementScope, if not set, is the peer's own address space for a tenant, and the network for any other peer.
	ManagementScope amqp.Opt[access.Scope]
}

// Grants are the addresses that an authentication service lets a user send to and receive from, in the syntax of a vhost's address
// lists (CFG V7). A nil *Grants means that the service does not restrict addresses. Empty lists forbid all addresses (SEC 5.3).
type Grants struct{ Send, Receive []string }

// An Opening describes a peer that has sent its open frame, for the policy decision.
type Opening struct {
	Incoming bool
	Role     Role
	Vhost    string // the policyVhost of the listener or connector
	Hostname string // from the open frame
	Host     string // the peer's host and port
	User     string
	Grants   *Grants
}

// An Admission is the policy decision about an Opening: refused, or admitted with rights.
type Admission struct {
	Refused string // the reason, naming the limit; "" = admitted. The peer learns only that it was refused.

	// Vhost is the vhost that the connection belongs to, and with multiTenant also its tenant (CFG U2). It is "" if vhost policy is
	// off.
	Vhost   string
	Rights  *Rights  // nil = all
	Denials *Denials // counts the peer's later denials; set only with Rights

	// These override the listener's settings in the router's open frame, unless they are 0. SessionWindow is in bytes.
	MaxFrameSize, MaxSessions, SessionWindow uint32

	// Leave, if not nil, is called once when the connection ends.
	Leave func()
}

// Denials count the requests that were denied to the admitted peers of a vhost (CFG P25).
type Denials struct {
	Sessions, Senders, Receivers, Messages atomic.Int64

	Of *Denials // the totals of all vhosts, which are incremented too; may be nil
}

// count increments the counter that which selects, in d and in its totals. d may be nil.
func (d *Denials) count(which func(*Denials) *atomic.Int64) {
	for ; d != nil; d = d.Of {
		which(d).Add(1)
	}
}

func deniedSessions(d *Denials) *atomic.Int64  { return &d.Sessions }
func deniedSenders(d *Denials) *atomic.Int64   { return &d.Senders }
func deniedReceivers(d *Denials) *atomic.Int64 { return &d.Receivers }
func deniedMessages(d *Denials) *atomic.Int64  { return &d.Messages }

// ErrDisallowed is the error that the peer of a refused connection receives (CFG P11).
var ErrDisallowed = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "connection disallowed by local policy"}

// A Disallowed describes why policy ended a connection.
type Disallowed struct {
	Told      *amqp.Error // the error sent to the peer
	Why       string      // the setting, its value and its group
	Container string      // the peer's container id
}

func (d *Disallowed) Error() string { return fmt.Sprintf("%v: %s", d.Told, d.Why) }

// Unwrap returns the error that was sent to the peer.
func (d *Disallowed) Unwrap() error { return d.Told }

// admitConnection applies policy to the peer's open, stores the result in said, and reports whether the peer is admitted. On an
// incoming connection it runs before the router's open is sent, and sets the limits in that frame. A refused peer is logged,
// receives an open and a close, and has closeWait to answer (CFG P11).
func (e frameHandler) admitConnection(o *amqp.Open, said *remotePeer) (ok bool) {
	c := e.Conn
	if c.r.opts.Admit == nil {
		return true
	}
	a := c.r.opts.Admit(&Opening{
		Incoming: c.o.Incoming, Role: c.o.Role, Vhost: c.o.PolicyVhost, Hostname: o.Hostname.V, Host: c.o.Host, User: c.o.User, Grants: c.o.Grants,
	})
	said.vhost, said.rights, said.denials, said.maxSessions = a.Vhost, a.Rights, a.Denials, a.MaxSessions
	said.policyVhost = a.Vhost
	e.in.leavePolicy = a.Leave
	if !e.out.eng.OpenSent() {
		e.out.applyLimits(&a)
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
		e.out.ensureOutputBuffer()
		e.out.eng.Open()
	}
	e.out.closeAndLinger(ErrDisallowed, closeWait)
	e.in.b.scheduleFlush(c)
	return false
}

// applyLimits sets the limits of the peer's group in the router's open frame.
func (c *lockedConn) applyLimits(a *Admission) {
	cfg := c.eng.Config()
	a.applyLimits(&cfg)
	c.eng.SetConfig(cfg)
	c.fixedWindow = cfg.SessionFrames != 0
}

// releaseAdmission tells policy, once, that the connection no longer counts towards its limits. The denial counts in the log line
// are those of the whole vhost (SEC 6.1).
func (e frameHandler) releaseAdmission() {
	if e.in.leavePolicy == nil {
		return
	}
	e.in.leavePolicy()
	e.in.leavePolicy = nil
	d := e.remote.Load().denials
	if d == nil || !e.r.opts.Log.Enabled("POLICY", Debug) {
		return
	}
	sessions := 0
	e.out.eng.Sessions(func(*amqp.Session) { sessions++ })
	e.r.logf("POLICY", Debug, "[C%d] Connection '%s' closed with resources n_sessions=%d, n_senders=%d, n_receivers=%d, "+
		"sessions_denied=%d, senders_denied=%d, receivers_denied=%d, max_message_size_denied:%d",
		e.o.ID, e.o.Host, sessions, e.out.peerLinkCounts[tallySenders], e.out.peerLinkCounts[tallyReceivers],
		d.Sessions.Load(), d.Senders.Load(), d.Receivers.Load(), d.Messages.Load())
}

// noteSessionDenied records that the peer has exceeded channel-max, if its group set that limit. The violation has already closed
// the connection (CFG R17).
func (c *connReader) noteSessionDenied(e *amqp.Error) {
	if p := c.remote.Load(); p.maxSessions > 0 && p.rights != nil {
		c.disallowed = &Disallowed{e, fmt.Sprintf("maxSessions %d of %s", p.maxSessions, p.rights.Group), p.container}
		p.denials.count(deniedSessions)
		c.r.logf("POLICY", Info, "[C%d] DENY AMQP Begin Session due to session limit. user: '%s', rhost: '%s', vhost: '%s', maxSessions %d",
			c.o.ID, c.o.User, hostOnly(c.o.Host), p.vhost, p.maxSessions)
	}
}

// A linkTally is one of the counts of a peer's links that policy limits.
type linkTally uint8

const (
	tallyNone linkTally = iota
	tallySenders
	tallyReceivers

	// These links of an edge router must not take the place of its clients' links.
	tallyLeavingSenders // for clients that have left; the same limits apply to them separately
	tallyLeavingReceivers
	tallyResuming // claims and inquiries
	tallies
)

// tallyOf returns the count to which a peer's link adds.
func (c *lockedConn) tallyOf(a *amqp.Attach) linkTally {
	leaving := c.o.Role == RoleEdge && queuelink.IsLeaving(a, terminusOf(a).address)
	switch {
	case leaving && a.Role == amqp.RoleReceiver:
		return tallyLeavingReceivers
	case leaving:
		return tallyLeavingSenders
	case a.Role == amqp.RoleReceiver:
		return tallyReceivers
	case c.o.Role == RoleEdge && queuelink.ResumesAnother(a):
		return tallyResuming
	}
	return tallySenders
}

// admitLink checks a peer's attach against its rights and the reserved addresses. It counts an allowed link and returns nil, or
// logs and returns the denial. The check is in the reader because that sees attaches and detaches in the peer's order, while the
// core may lag.
func (c *lockedConn) admitLink(l *link, a *amqp.Attach) *denial {
	p := c.remote.Load()
	tally := c.tallyOf(a)
	others := c.peerLinkCounts[tally]
	if tally == tallyResuming { // one for each other link, and maxSenders more for those that are lost
		for _, resumable := range c.peerLinkCounts[tallySenders:tallyResuming] {
			others -= resumable
		}
	}
	var d *denial
	if p.rights != nil {
		d = p.rights.checkAttach(a, c.o.User, others)
	}
	if d != nil && d.err == errUnauthorized && c.resumesSubscription(a) {
		d = nil // the topic is checked when the subscription has been found
	}
	if d == nil {
		d = c.checkReservedAddress(a)
	}
	if d == nil {
		l.tally = tally
		c.peerLinkCounts[tally]++
		return nil
	}
	c.r.logDeniedLink(&c.o, p.vhost, p.denials, a.Role, d)
	return d
}

// applyRights makes the in-link check each message against r.
func (in *inLink) applyRights(r *Rights) {
	if r.MaxMessageSize > 0 {
		in.sizeLimit = int(min(r.MaxMessageSize, math.MaxInt))
	}
	in.rights = r
	if !r.UserIDProxy {
		in.depth = amqp.DepthProperties
	}
}

var (
	errUserID       = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "user_id proxy violation"}
	errTarget       = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "policy violation on target"}
	rejectUserID    = amqp.Raw(amqp.AppendRejected(nil, errUserID))
	rejectTarget    = amqp.Raw(amqp.AppendRejected(nil, errTarget))
	rejectOversized = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: "Message size exceeded"}))
)

// checkUserID returns the outcome rejected if the message's user-id cannot be decoded, or is set and is not the connection's user.
// Otherwise it returns nil (CFG U6, RT E55).
func (c *connReader) checkUserID(s *amqp.Sections, payload []byte) amqp.Raw {
	id, _, err := s.UserID(payload)
	switch {
	case err != nil:
		return rejectInvalidMessage
	case len(id) > 0 && string(id) != c.o.User:
		return rejectUserID
	}
	return nil
}

// maySend reports whether a restricted peer may send an anonymous message to an address (CFG P21). A tenant's targets may list the
// address with the tenant prefix.
func (c *Conn) maySend(to string) bool {
	p := c.remote.Load()
	if c.agentRefusal(to) != "" {
		return false
	}
	r := p.rights
	return r == nil || r.Targets.Has(to, c.o.User) || (p.tenant != "" && r.Targets.Has(p.tenant.Full(address.Plain(to)), c.o.User))
}

// refuseOversized closes the connection of a peer whose message exceeds maxMessageSize. The message is rejected, receivers that
// have part of it see it aborted, and no further frames are handled (CFG P22, RT F68).
func (c *connReader) refuseOversized(in *inLink, t *amqp.Transfer) {
	c.routeBuffered() // forward the earlier messages of this read first
	c.b.run()
	p := c.remote.Load()
	p.denials.count(deniedMessages)
	c.disallowed = &Disallowed{errOversized, fmt.Sprintf("maxMessageSize %d of %s", in.sizeLimit, p.rights.Group), p.container}
	c.r.logf("POLICY", Warning, "[C%d][L%d] DENY AMQP Transfer maxMessageSize exceeded: %s", c.o.ID, in.id, c.disallowed.Why)
	gone := in.partial != nil && (in.partial.copies != nil || in.partial.discard) // the start of the message has been routed and counted
	s := c.lock()
	id := amqp.Serial(t.DeliveryID.V)
	d := in.sess.in.Get(id)
	decided := in.l.LocalDetached() || (d != nil && d.arriving != nil && d.arriving.receiverSettled) // the sender already has an outcome
	frameHandler{c.Conn}.closeIn(in)
	if !gone {
		in.counts.Deliveries++
	}
	if !t.Settled.V && !decided {
		in.counts.Rejected++
		in.sess.s.Dispose(amqp.RoleReceiver, id, id, true, rejectOversized)
	}
	in.l.Detach(true, nil)
	s.closeAndLinger(errOversized, closeWait)
	s.unlock()
	c.b.scheduleFlush(c.Conn)
}

var errOversized = &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "Message size exceeded"}

// closeAndLinger sends a close frame with e and sets the connection's timer, without blocking. The reader then discards the peer's
// frames until it answers or wait has passed. This ensures that a peer that is still sending receives the error.
func (c *lockedConn) closeAndLinger(e *amqp.Error, wait time.Duration) {
	c.eng.Close(e)
	c.abortReason.Store(e)
	c.r.timers.set(c.Conn, c.r.now()+int64(wait))
}

// The errors that the peer receives when policy refuses an attach (CFG 7.3).
var (
	errTooManyLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "link disallowed by local policy"}
	errUnauthorized = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "link disallowed by local policy"}
)

// A denial describes an attach that policy refuses, for the peer and for the operator.
type denial struct {
	err                   *amqp.Error // the error sent to the peer
	setting               string      // the setting that refused the link, with its value if that is a number
	logSubject, logSuffix string      // the parts of the log line (CFG P23) before and after the user, host and vhost
}

// checkAttach returns nil if a user with these rights may attach the link (CFG 7.3, RT E26, E27). links is how many the peer
// already has in that direction. This check precedes all others (RT E17).
func (r *Rights) checkAttach(a *amqp.Attach, user string, links int) *denial {
	t, claims := terminusOf(a), false
	if to, ok := queuelink.ParseAddress(t.address); ok { // a queue link of an edge router; a control link counts as a coordinator link
		t.address, claims = to.Queue, to.Claimant != "" && a.Role == amqp.RoleSender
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
	case claims && !t.dynamic: // the link acts only for a receiver that has passed this check
		return nil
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
