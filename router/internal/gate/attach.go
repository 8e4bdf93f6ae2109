package gate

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

// A Host answers the questions about the router that policy checks on one peer's links depend on.
type Host interface {
	// Home returns the router's place in the network.
	Home() *address.Home
	// IsRoutingAddress reports whether a name belongs to the routing protocol.
	IsRoutingAddress(address.Name) bool
	// IsForeignSource reports whether a name is a dynamic source whose consumers are all on other
	// connections.
	IsForeignSource(address.Name) bool
	// ResumesSubscription reports whether the router answers an attach by a search at the embedded
	// brokers.
	ResumesSubscription(*amqp.Attach) bool
}

// Links counts the links of one restricted peer.
type Links struct{ counts [tallies]int }

// A Tally is one of the counts of a peer's links that policy limits.
type Tally uint8

const (
	tallyNone Tally = iota
	tallySenders
	tallyReceivers

	// The following kinds of an edge router's links are counted separately, so that they do not use
	// up the limits for its clients' links.
	tallyLeavingSenders // for clients that have left; the same limits apply to them separately
	tallyLeavingReceivers
	tallyResuming // links that recover the messages of a lost broker link
	tallyClientIDs
	tallies
)

// tallyOf returns the count to which a peer's link adds.
func (who Principal) tallyOf(a *amqp.Attach) Tally {
	leaving := who.Role == Edge && queuelink.IsLeaving(a, TerminusOf(a).Address)
	switch {
	case leaving && a.Role == amqp.RoleReceiver:
		return tallyLeavingReceivers
	case leaving:
		return tallyLeavingSenders
	case a.Role == amqp.RoleReceiver:
		return tallyReceivers
	case who.Role == Edge && queuelink.ResumesAnother(a):
		return tallyResuming
	}
	return tallySenders
}

// Admit applies policy to a link that the peer attaches, and counts it if it is allowed. The caller
// must pass the returned Tally, which names the counter, to [Links.Release] when the link ends.
func (n *Links) Admit(h Host, who Principal, a *amqp.Attach) (Permit, Tally) {
	tally := tallyNone
	if who.IsRestricted() {
		tally = who.tallyOf(a)
	}
	others := n.counts[tally]
	if tally == tallyResuming { // allow one such link for each ordinary link, and maxSenders more for lost links
		for _, resumable := range n.counts[tallySenders:tallyResuming] {
			others -= resumable
		}
	}
	p := who.CheckAttach(a, others)
	if p.denied == nil && who.LacksGuarded(a) {
		p.lacksGuarded = who.Role != Edge || !who.MayHost(queuelink.Record{Kind: queuelink.Live, Name: p.name.String()})
	}
	if d := p.denied; d != nil && (d.Setting == "sources" || d.Setting == "receives") && h.ResumesSubscription(a) {
		p.denied, p.routable = nil, false
	} else if d != nil && d.Setting == "sources" && who.offersOwnTemporary(a) {
		p.denied = &Denial{Err: ErrTemporaryNotRouted}
	}
	if p.denied == nil {
		p.denied = cmp.Or(who.CheckReserved(h, a, p.name), who.checkOwnership(h, a, p.name), who.checkOverhearing(h.Home(), a, p.name))
	}
	if p.denied != nil || tally == tallyNone {
		return p, tallyNone
	}
	n.counts[tally]++
	return p, tally
}

// maxEdgeClientIDs bounds the client ids that one restricted edge router may claim.
const maxEdgeClientIDs = 10_000

// AdmitClaim admits a link on which another router reserves a client id. Only a restricted edge
// router's links are counted, and it is refused if it already has maxEdgeClientIDs of them.
func (n *Links) AdmitClaim(who Principal) (Permit, Tally) {
	switch {
	case who.Trust.sponsor == "":
		return Permit{}, tallyNone
	case n.counts[tallyClientIDs] >= maxEdgeClientIDs:
		return Permit{denied: &Denial{Err: &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
			Description: fmt.Sprintf("a restricted edge router may hold %d client ids in the network", maxEdgeClientIDs)}}}, tallyNone
	}
	n.counts[tallyClientIDs]++
	return Permit{}, tallyClientIDs
}

// Add counts a link that was already admitted with the tally t. It is used to recount a peer's
// links.
func (n *Links) Add(t Tally) {
	if t != tallyNone {
		n.counts[t]++
	}
}

// Release stops counting a link. It clears the tally, so a second call does nothing.
func (n *Links) Release(t *Tally) {
	if *t != tallyNone {
		n.counts[*t]--
		*t = tallyNone
	}
}

// Counts returns the links that count towards maxSenders and maxReceivers.
func (n *Links) Counts() (senders, receivers int) {
	return n.counts[tallySenders], n.counts[tallyReceivers]
}

// CheckAttach parses the address of an attach and applies the principal's rights. links is how many
// the peer already has in that direction.
func (who Principal) CheckAttach(a *amqp.Attach, links int) Permit {
	written := RequestedAddress(a)
	name, full, err := who.Tenant.Parse(written)
	if err != nil && (err != address.ErrTooLong || len(written) > address.MaxStoredBytes) {
		return Permit{denied: &Denial{Err: InvalidAddress(err)}}
	}
	if name.IsZero() && written != "" { // a link route would make it an anonymous link
		return Permit{denied: &Denial{Err: queuelink.ErrNoRoute}}
	}
	t := TerminusOf(a)
	_, isBrokerLink := queuelink.ParseAddress(t.Address)
	p := Permit{name: full, routable: err == nil, tooLong: err != nil}
	if who.Rights != nil {
		unlisted := who.checkTerminus(a, written, name)
		if unlisted != nil && who.needsLink(a) { // a link route must not take this link: it would reach an application that policy does not allow
			unlisted, p.routable = nil, false
		}
		p.denied = cmp.Or(who.checkLinkLimit(a, links), who.checkClientID(a, false), unlisted)
		p.deniedIfRouted = cmp.Or(who.checkClientID(a, true), who.checkRoutedWildcard(a, name), who.checkRoutedCoordinator(a))
	}
	p.deniedIfRouted = cmp.Or(p.deniedIfRouted, who.checkRoutedAgent(a, name))
	reserved := slices.ContainsFunc([]string{t.Address, name.String(), p.name.String()}, isDirectoryAddress)
	if p.denied == nil && reserved && (!isBrokerLink || (!who.Role.ofRouters() && who.Role != Broker) || t.Dynamic) {
		p.denied = &Denial{Err: ErrForbidden}
	}
	if p.denied == nil && access.NamesConfiguration(full) {
		p.denied = &Denial{Err: errSharedFile}
	}
	return p
}

// A linkSide holds the policy settings for the links of one direction, and their names for log
// lines.
type linkSide struct {
	role, terminus, limitName, listName string
	limit                               int
	list                                *address.List
}

func (r *Rights) sideOf(a *amqp.Attach) linkSide {
	sources, targets := "sources", "targets"
	if r.isOfSite() {
		sources, targets = "receives", "sends"
	}
	if a.Role == amqp.RoleReceiver {
		return linkSide{"receiver", "source", "maxReceivers", sources, r.MaxReceivers, r.Sources}
	}
	return linkSide{"sender", "target", "maxSenders", targets, r.MaxSenders, r.Targets}
}

// checkLinkLimit refuses a link beyond maxSenders or maxReceivers. It precedes all other checks of
// policy (RT E17).
func (who Principal) checkLinkLimit(a *amqp.Attach, links int) *Denial {
	if s := who.Rights.sideOf(a); s.limit > 0 && links >= s.limit {
		return &Denial{ErrTooManyLinks, fmt.Sprintf("%s %d", s.limitName, s.limit), s.role, " based on " + s.limitName + " limit"}
	}
	return nil
}

// checkTerminus returns nil if the principal may attach a link to the requested address, given in
// both its forms (CFG 7.3, RT E26, E27). An edge router's link for a transaction's commands counts
// as an anonymous sender.
func (who Principal) checkTerminus(a *amqp.Attach, written string, name address.Name) *Denial {
	r, t, receives := who.Rights, TerminusOf(a), a.Role == amqp.RoleReceiver
	s := r.sideOf(a)
	listed := who.mayUse(s.list, written, name)
	named := s.role + " link '" + written + "'"
	switch to, _ := queuelink.ParseAddress(t.Address); {
	case to.Claimant != "" && !receives && !t.Dynamic: // the link acts only for a receiver that has passed this check
		return nil
	case a.Coordinator != nil && !receives: // each link that does a transaction's work passes this check
		return nil
	case t.Dynamic && written != "" && !listed:
		return &Denial{ErrUnauthorized, s.listName, named, " based on dynamic " + s.terminus + " address"}
	case t.Dynamic && receives && !r.DynamicSource:
		return &Denial{ErrUnauthorized, "allowDynamicSource", "receiver dynamic source", ","}
	case !receives && (t.Dynamic || written == "") && !r.AnonymousSender:
		return &Denial{ErrUnauthorized, "allowAnonymousSender", "anonymous sender", ""}
	case t.Dynamic && t.Address != "" && (written != "" || !receives): // a link route would pass the address on
		named, listed = s.role+" link '"+t.Address+"'", s.list.Has(t.Address, who.User)
	case t.Dynamic, !receives && written == "":
		return nil
	}
	switch {
	case !r.WaypointLinks && slices.ContainsFunc(t.Capabilities, func(s amqp.Symbol) bool { return strings.HasPrefix(string(s), CapWaypoint) }):
		return &Denial{ErrUnauthorized, "allowWaypointLinks", named, ".  Waypoint capability not permitted"}
	case !r.FallbackLinks && slices.Contains(t.Capabilities, CapFallback):
		return &Denial{ErrUnauthorized, "allowFallbackLinks", named, ".  Fallback capability not permitted"}
	case !listed:
		return &Denial{ErrUnauthorized, s.listName, named, " based on link " + s.terminus + " name"}
	}
	return nil
}

// checkRoutedCoordinator keeps the rule of 1.19 for an external broker's coordinator, which counts
// as an anonymous sender (CFG P13).
func (who Principal) checkRoutedCoordinator(a *amqp.Attach) *Denial {
	if a.Coordinator == nil || who.Rights.AnonymousSender {
		return nil
	}
	return &Denial{ErrUnauthorized, "allowAnonymousSender", "anonymous sender", ""}
}

// checkRoutedWildcard returns nil unless a receiver's address is a wildcard that matches more than
// the principal's sources. The broker behind a link route would apply only the policy of this
// router's connection to it.
func (who Principal) checkRoutedWildcard(a *amqp.Attach, name address.Name) *Denial {
	if a.Role != amqp.RoleReceiver || !who.Rights.Sources.IsExceededBy(name.String(), who.User) {
		return nil
	}
	return &Denial{queuelink.ErrWildcardDenied(name.String()), "sources", "receiver link '" + name.String() + "'", " based on link source name"}
}

// mayUse reports whether the principal's sources or targets allow an address, given in both its
// forms.
func (who Principal) mayUse(list *address.List, written string, name address.Name) bool {
	if r := who.Rights; r != nil && list == r.Targets && (r.mayAnswer(name) || r.mayAskForSharedFile(name)) {
		return true
	}
	return list.Allows(written, name, who.User) && who.allowsDeclaredWildcard(list, name.String())
}

// CheckReserved refuses a restricted peer's link to an agent that it may not use, or from the
// routing protocol, whose messages list the addresses of all users.
func (who Principal) CheckReserved(h Host, a *amqp.Attach, name address.Name) *Denial {
	written := TerminusOf(a).Address
	if !who.IsRestricted() {
		return nil
	}
	if a.Role == amqp.RoleReceiver {
		if h.IsRoutingAddress(name) {
			return &Denial{ErrUnauthorized, "routing protocol addresses are not among the sources", "receiver link '" + written + "'", ".  Routing protocol not permitted"}
		}
		return nil
	}
	setting := who.agentRefusal(h.Home(), name)
	if setting == "" {
		return nil
	}
	d := &Denial{ErrUnauthorized, setting, "sender link '" + written + "'", ".  Management not permitted: " + setting}
	if who.Rights.allowed(who.Tenant).Scope == access.Tenant {
		d.Err = errTenantAgent
	}
	return d
}

// An OwnerMark is the random text that starts the names of all temporary nodes of one connection.
type OwnerMark [9]byte

// String returns the random prefix as it appears in the names of the connection's temporary nodes.
func (m OwnerMark) String() string { return string(m[:]) }

// checkOwnership refuses a client's receiver at another connection's temporary queue or topic. A
// restricted client may not share another connection's dynamic source either. The error is that of
// a node that does not exist, which JMS reports as an invalid destination.
func (who Principal) checkOwnership(h Host, a *amqp.Attach, name address.Name) *Denial {
	if a.Role != amqp.RoleReceiver || who.Role != Client {
		return nil
	}
	foreign := queuelink.IsOwned(name.String()) && !strings.HasPrefix(name.String(), address.Temporary+who.Mark.String())
	if foreign || (who.IsRestricted() && h.IsForeignSource(name)) {
		return &Denial{Err: queuelink.NotOwner(name.String())}
	}
	return nil
}
