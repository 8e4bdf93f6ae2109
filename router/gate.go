package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
)

// Every attach of a peer passes the gate, which parses its address and applies policy. The code that binds a link takes the resulting
// permit as an argument, and gets the link's address only from there.

// A permit is the gate's decision about an attach.
type permit struct {
	denied         *denial // nil if the attach is allowed
	deniedIfRouted *denial // applies if a link route takes the link

	// name is the network-wide form of the address that was checked; see requestedAddress.
	name address.Name
	// tooLong says that it is past the limits, so only a queue that already has it may take the link.
	tooLong bool

	// routable is false if no link route may take the link. A receiver without a source may then look only at embedded brokers, where
	// permitTopic checks the topic that it finds.
	routable bool
	notFound *amqp.Error // set once that search has found nothing: the refusal, unless a link route takes the link
}

// A principal is the peer on whose behalf the gate decides.
type principal struct {
	rights          *Rights // nil = all
	tenant          address.Space
	user, container string
	isRouter        bool
	hasToken        bool
}

func (c *Conn) principal() principal {
	p := c.remote.Load()
	return principal{p.rights, p.tenant, c.o.User, p.container, c.o.Role.OfRouters(), c.o.Token != nil}
}

// The errors that the peer receives when the gate refuses an attach (CFG 7.3).
var (
	errTooManyLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "link disallowed by local policy"}
	errUnauthorized = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "link disallowed by local policy"}
)

// invalidAddress returns the refusal for an error of [address.Parse].
func invalidAddress(err error) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
}

// A denial describes an attach that the gate refuses, for the peer and for the operator.
type denial struct {
	err                   *amqp.Error // the error sent to the peer
	setting               string      // the setting that refused the link, with its value if that is a number; "" = it is not policy
	logSubject, logSuffix string      // the parts of the log line (CFG P23) before and after the user, host and vhost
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
	tallyClientIDs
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

// admitLink is the gate for a link that the peer attaches. It counts an allowed link of a restricted peer, and logs a denial by policy. The
// gate is in the reader because that sees attaches and detaches in the peer's order, while the core may lag.
func (c *lockedConn) admitLink(l *link, a *amqp.Attach) permit {
	if c.isListLink(a) { // the directory checks each entry
		return permit{}
	}
	if c.isIDLink(a) {
		return c.admitIDLink(l)
	}
	who, peer := c.principal(), c.remote.Load()
	tally := tallyNone
	if peer.restricted() {
		tally = c.tallyOf(a)
	}
	others := c.peerLinkCounts[tally]
	if tally == tallyResuming { // one for each other link, and maxSenders more for those that are lost
		for _, resumable := range c.peerLinkCounts[tallySenders:tallyResuming] {
			others -= resumable
		}
	}
	p := who.permitAttach(a, others)
	l.lacksDeclared = p.denied == nil && who.lacksDeclared(a) &&
		!(c.o.Role == RoleEdge && c.mayHost(queuelink.Record{Kind: queuelink.Live, Name: p.name.String()}))
	if d := p.denied; d != nil && d.setting == "sources" && c.resumesSubscription(a) {
		p.denied, p.routable = nil, false
	}
	if p.denied == nil {
		p.denied = cmp.Or(c.checkReservedAddress(a, p.name), c.checkOwnership(a, p.name))
	}
	switch {
	case p.denied == nil && tally != tallyNone:
		l.tally = tally
		c.peerLinkCounts[tally]++
	case p.denied != nil && p.denied.setting != "":
		c.r.logDeniedLink(&c.o, peer.vhost, peer.denials, a.Role, p.denied)
	}
	return p
}

// requestedAddress returns the address that an attach asks for, as the peer wrote it. That is the queue of a broker link, the address
// by which a dynamic terminus asks to be link-routed, and [queuelink.AnyTopic] for a receiver without a source.
func requestedAddress(a *amqp.Attach) string {
	t := terminusOf(a)
	switch to, isBrokerLink := queuelink.ParseAddress(t.address); {
	case a.Role == amqp.RoleReceiver && a.Source == nil:
		return queuelink.AnyTopic
	case t.dynamic:
		return DynamicAddress(a)
	case isBrokerLink:
		return to.Queue
	}
	return t.address
}

// permitAttach parses the address of an attach and applies the principal's rights. links is how many the peer already has in that
// direction.
func (who *principal) permitAttach(a *amqp.Attach, links int) permit {
	written := requestedAddress(a)
	name, full, err := who.tenant.Parse(written)
	if err != nil && (err != address.ErrTooLong || len(written) > address.MaxStoredBytes) {
		return permit{denied: &denial{err: invalidAddress(err)}}
	}
	if name.IsZero() && written != "" { // a link route would make it an anonymous link
		return permit{denied: &denial{err: errNoRoute}}
	}
	t := terminusOf(a)
	_, isBrokerLink := queuelink.ParseAddress(t.address)
	p := permit{name: full, routable: err == nil, tooLong: err != nil}
	if who.rights != nil {
		p.denied = cmp.Or(who.checkLinkLimit(a, links), who.checkClientID(a, false), who.checkTerminus(a, written, name))
		p.deniedIfRouted = cmp.Or(who.checkClientID(a, true), who.checkRoutedWildcard(a, name), who.checkRoutedCoordinator(a))
	}
	reserved := slices.ContainsFunc([]string{t.address, name.String(), p.name.String()}, isDirectoryAddress)
	if p.denied == nil && reserved && (!isBrokerLink || !who.isRouter || t.dynamic) {
		p.denied = &denial{err: errForbidden}
	}
	return p
}

// isDirectoryAddress reports whether an address is that of a broker link or of a record of the queue directory.
func isDirectoryAddress(text string) bool {
	return queuelink.Reserved(text) || queuelink.IsRecord(text)
}

// A linkSide has the words and the settings for the links of one direction.
type linkSide struct {
	role, terminus, limitName, listName string
	limit                               int
	list                                *address.List
}

func (r *Rights) sideOf(a *amqp.Attach) linkSide {
	if a.Role == amqp.RoleReceiver {
		return linkSide{"receiver", "source", "maxReceivers", "sources", r.MaxReceivers, r.Sources}
	}
	return linkSide{"sender", "target", "maxSenders", "targets", r.MaxSenders, r.Targets}
}

// checkLinkLimit precedes all other checks of policy (RT E17).
func (who *principal) checkLinkLimit(a *amqp.Attach, links int) *denial {
	if s := who.rights.sideOf(a); s.limit > 0 && links >= s.limit {
		return &denial{errTooManyLinks, fmt.Sprintf("%s %d", s.limitName, s.limit), s.role, " based on " + s.limitName + " limit"}
	}
	return nil
}

// checkTerminus returns nil if the principal may attach a link to the requested address, given in both its forms (CFG 7.3, RT E26, E27).
// A control link of an edge router counts as an anonymous sender.
func (who *principal) checkTerminus(a *amqp.Attach, written string, name address.Name) *denial {
	r, t, receives := who.rights, terminusOf(a), a.Role == amqp.RoleReceiver
	s := r.sideOf(a)
	listed := who.mayUse(s.list, written, name)
	named := s.role + " link '" + written + "'"
	switch to, _ := queuelink.ParseAddress(t.address); {
	case to.Claimant != "" && !receives && !t.dynamic: // the link acts only for a receiver that has passed this check
		return nil
	case a.Coordinator != nil && !receives: // each link that does a transaction's work passes this check
		return nil
	case t.dynamic && written != "" && !listed:
		return &denial{errUnauthorized, s.listName, named, " based on dynamic " + s.terminus + " address"}
	case t.dynamic && receives && !r.DynamicSource:
		return &denial{errUnauthorized, "allowDynamicSource", "receiver dynamic source", ","}
	case !receives && (t.dynamic || written == "") && !r.AnonymousSender:
		return &denial{errUnauthorized, "allowAnonymousSender", "anonymous sender", ""}
	case t.dynamic && t.address != "" && (written != "" || !receives): // a link route would pass the address on
		named, listed = s.role+" link '"+t.address+"'", s.list.Has(t.address, who.user)
	case t.dynamic, !receives && written == "":
		return nil
	}
	switch {
	case !r.WaypointLinks && slices.ContainsFunc(t.capabilities, func(s amqp.Symbol) bool { return strings.HasPrefix(string(s), capWaypoint) }):
		return &denial{errUnauthorized, "allowWaypointLinks", named, ".  Waypoint capability not permitted"}
	case !r.FallbackLinks && slices.Contains(t.capabilities, capFallback):
		return &denial{errUnauthorized, "allowFallbackLinks", named, ".  Fallback capability not permitted"}
	case !listed:
		return &denial{errUnauthorized, s.listName, named, " based on link " + s.terminus + " name"}
	}
	return nil
}

// checkRoutedCoordinator keeps the rule of 1.19 for an external broker's coordinator, which counts as an anonymous sender (CFG P13).
func (who *principal) checkRoutedCoordinator(a *amqp.Attach) *denial {
	if a.Coordinator == nil || who.rights.AnonymousSender {
		return nil
	}
	return &denial{errUnauthorized, "allowAnonymousSender", "anonymous sender", ""}
}

// checkRoutedWildcard returns nil unless a receiver's address is a wildcard that matches more than the principal's sources. The broker behind a
// link route would apply only the policy of this router's connection to it.
func (who *principal) checkRoutedWildcard(a *amqp.Attach, name address.Name) *denial {
	if a.Role != amqp.RoleReceiver || !who.rights.Sources.IsExceededBy(name.String(), who.user) {
		return nil
	}
	return &denial{queuelink.ErrWildcardDenied(name.String()), "sources", "receiver link '" + name.String() + "'", " based on link source name"}
}

// mayUse reports whether the principal's sources or targets allow an address, given in both its forms.
func (who *principal) mayUse(list *address.List, written string, name address.Name) bool {
	return list.Allows(written, name, who.user) && who.allowsDeclaredWildcard(list, name.String())
}

// permitTopic reports whether policy lets the client receive from the topic of a subscription that a broker has found.
func (c *Conn) permitTopic(found *amqp.Source) bool {
	p := c.remote.Load()
	return p.rights == nil || p.rights.Sources.Has(strings.TrimPrefix(found.Address.V, string(p.tenant)), c.o.User)
}

// checkReservedAddress refuses a restricted peer's link to an agent that it may not use, or from the routing protocol, whose messages list
// the addresses of all users.
func (c *Conn) checkReservedAddress(a *amqp.Attach, name address.Name) *denial {
	peer, written := c.remote.Load(), terminusOf(a).address
	if !peer.restricted() {
		return nil
	}
	if a.Role == amqp.RoleReceiver {
		if at := c.r.entryAt(name); at != nil && at.controlOnly {
			return &denial{errUnauthorized, "routing protocol addresses are not among the sources", "receiver link '" + written + "'", ".  Routing protocol not permitted"}
		}
		return nil
	}
	setting := c.agentRefusal(name)
	if setting == "" {
		return nil
	}
	d := &denial{errUnauthorized, setting, "sender link '" + written + "'", ".  Management not permitted: " + setting}
	if peer.rights.Permissions(peer.tenant).Scope == access.Tenant {
		d.err = errTenantAgent
	}
	return d
}
