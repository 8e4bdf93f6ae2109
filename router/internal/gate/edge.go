package gate

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/succession"
)

// This file has the rights that the role edge implies, whatever the policy lists: the links of the
// edge protocol, the edge router's id, and the replies of its agent (EDGE 5.2).

// The addresses of the services that an interior router provides to edge routers (IR 4.4).
const (
	EdgeTracking  = queuelink.EdgeServicePrefix + "edge_addr_tracking"
	EdgeLookup    = queuelink.EdgeServicePrefix + "addr_lookup"
	EdgeHeartbeat = queuelink.EdgeServicePrefix + "edge_heartbeat"
)

// CapDownlink marks the link on which an edge router receives messages that are addressed to the
// edge router itself (IR 6.2).
const CapDownlink amqp.Symbol = "qd.router-edge-downlink"

// DynamicSourcePrefix starts the local name of every dynamic source (RT E33).
const DynamicSourcePrefix = "temp."

// IsEdgeLink reports whether an attach is one of those that the edge protocol requires of the edge
// router id. The link to $management is for its link routes: the agent decides on each request.
func IsEdgeLink(a *amqp.Attach, id string) bool {
	t, written, receives := TerminusOf(a), RequestedAddress(a), a.Role == amqp.RoleReceiver
	switch {
	case t.Dynamic: // for the replies to lookups
		return receives && written == "" && t.Address == ""
	case written == "": // each message is checked against the targets
		return !receives
	case written != t.Address:
		return false
	case receives && slices.Equal(t.Capabilities, []amqp.Symbol{CapDownlink}):
		return written == id
	case len(t.Capabilities) > 0: // a capability may select another phase, which is an ordinary address
		return false
	case receives:
		return written == EdgeTracking
	}
	return written == EdgeLookup || written == EdgeHeartbeat || written == access.Agent
}

// needsLink reports whether the peer's role admits an attach that its policy does not list.
func (who Principal) needsLink(a *amqp.Attach) bool {
	isDownlink := slices.Contains(TerminusOf(a).Capabilities, CapDownlink)
	return who.Role == Edge && IsEdgeLink(a, who.Container) && (!isDownlink || who.impliesID())
}

// ErrTemporaryNotRouted declines the receiver by which an edge router offers a temporary node of its own
// broker to ordinary message routing (QUEUE 8.2). Clients reach the node without that link, so neither
// router reports a failure.
var ErrTemporaryNotRouted = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess,
	Description: "link disallowed by local policy: the edge router's temporary node is reached only by broker links"}

// offersOwnTemporary reports whether an attach is an edge router's receiver for the address of a
// temporary node that its own broker has created.
func (who Principal) offersOwnTemporary(a *amqp.Attach) bool {
	host, _, isTemporary := queuelink.ParseTemporaryName(address.Plain(TerminusOf(a).Address))
	router, _ := host.Names()
	return who.Role == Edge && a.Role == amqp.RoleReceiver && isTemporary && router == who.Container
}

// impliesID reports whether the role gives an edge router the id in its open. One that has logged in
// gets its user name. One without a login gets any id, unless its sources allow [EdgeTracking], as a
// policy for Qpid Dispatch does, which lists the ids too.
func (who Principal) impliesID() bool {
	if who.HasLoggedIn {
		return who.Container == who.User
	}
	return !who.Rights.Sources.Has(EdgeTracking, who.User)
}

// CheckID returns an error if an edge router that has logged in may not use the id in its open (EDGE 5.2a).
func (who Principal) CheckID() *amqp.Error {
	if who.Role != Edge || !who.HasLoggedIn {
		return nil
	}
	if refusal := who.CheckRosterID(who.Container, false); refusal != nil || !who.HasImpliedID(who.Container) || who.impliesID() {
		return refusal
	}
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf(
		"the user %s may not use the router id %s: give the edge router its user name as its id, or add the id to the sources of its group", who.User, who.Container)}
}

// ClaimID decides whether an edge router may receive the messages for a router id (EDGE 5.2a).
// holders are the edge routers that receive them at this interior router. If the network knows a
// broker under the id for another user or group, forgetRival is the command that removes that broker.
// ClaimID returns either a refusal, or the indexes of the holders to disconnect with [ErrIDTaken].
//
// Between different users or groups, the better title has the id. Between equal titles, an id that
// only the role implies for either stays with the router that had it first.
//
// This is the check of permissions, at the attach. It sees only this interior router's connections, but also
// those that state no claim, such as Qpid Dispatch's. [succession.Table] then decides among the claims of the
// whole network, whatever their users are. Both rank titles by [succession.Title.Compare].
func (who Principal) ClaimID(id string, holders []Principal, forgetRival string) (displaced []int, refusal *amqp.Error) {
	title := who.TitleTo(id)
	for i, holder := range holders {
		switch order := title.Compare(holder.TitleTo(id)); {
		case who.Trust == holder.Trust:
		case order > 0:
			displaced = append(displaced, i)
		case order < 0, title == succession.Unnamed && (who.HasImpliedID(id) || holder.HasImpliedID(id)):
			return nil, ErrIDTaken(id)
		}
	}
	if forgetRival != "" && who.HasImpliedID(id) {
		// The rival may be the site's own broker. A recorded failure is shortened, so the command precedes the other advice.
		return nil, &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf(
			"the id %s belongs to a router of another user or group. If that is this site before its user or policy changed, or is gone permanently, "+
				"run at the interior router: %s (otherwise give this edge router a unique id)", id, forgetRival)}
	}
	return displaced, nil
}

// HasImpliedID reports whether only the role lets an edge router use an id, and its sources do not.
func (who Principal) HasImpliedID(id string) bool {
	if who.Rights == nil || (who.Rights.isOfSite() && id == who.User) { // the roster assigns a site its id
		return false
	}
	return !who.mayUse(who.Rights.Sources, id, address.NameOf(id))
}

// TitleTo returns how far policy entitles an edge router to an id. The id is assigned if the router
// is unrestricted, has logged in under it, or has sources that list it without a wildcard.
func (who Principal) TitleTo(id string) succession.Title {
	switch {
	case who.Trust.sponsor == "", who.HasLoggedIn && id == who.User, who.Rights.Sources.HasLiteral(id, who.User):
		return succession.Assigned
	case who.HasImpliedID(id), who.Rights.Sources.HasBareWildcard(): // "*" says nothing about this id
		return succession.Unnamed
	}
	return succession.Allowed
}

// ErrIDTaken returns the error for an edge router that must leave its id to another router.
func ErrIDTaken(id string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess,
		Description: fmt.Sprintf("the id %s belongs to a router of another user or group: give this edge router a unique id", id)}
}

// maxRequesters bounds the reply addresses that are remembered for one edge router.
const maxRequesters = 256

// Requesters are the reply addresses of the latest requests to an edge router's agent. The edge
// router may send to them, whatever its targets. The zero value has none.
type Requesters struct{ names []address.Name } // oldest first

// Add notes the reply address of a request. It ignores all but a router's dynamic sources and its address for
// the replies to forwarded requests, so that a request cannot open a queue, an application's address or an agent to the edge router.
func (r *Requesters) Add(replyTo string) {
	if address.CheckSize(replyTo) != nil {
		return
	}
	name := address.NameOf(replyTo)
	if !isDynamicSource(name) && !access.NamesReplies(name) {
		return
	}
	if i := slices.Index(r.names, name); i >= 0 {
		r.names = slices.Delete(r.names, i, i+1)
	} else if len(r.names) == maxRequesters {
		r.names = slices.Delete(r.names, 0, 1)
	}
	r.names = append(r.names, name)
}

// Has reports whether a request has named the address for its reply.
func (r *Requesters) Has(name address.Name) bool { return slices.Contains(r.names, name) }

// isDynamicSource reports whether a name has the form _topo/AREA/ROUTER/temp.X or
// _edge/ROUTER/temp.X.
func isDynamicSource(name address.Name) bool {
	words, want := strings.Split(name.String(), "/"), 3
	if words[0] == "_topo" {
		want = 4
	}
	return access.NamesRouter(name) && !access.NamesAgent(name.String()) && len(words) == want && strings.HasPrefix(words[want-1], DynamicSourcePrefix)
}
