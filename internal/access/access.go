// Package access describes who makes a management request and what that client may do. The router
// determines both when a connection opens, and they travel with each request, so they outlive the
// connection. The zero value of each type permits nothing.
package access

import (
	"strings"

	"qdrouter/address"
)

// Scope is the part of the network that a client may see and change through management.
type Scope uint8

// The scopes, from the narrowest to the widest.
const (
	None    Scope = iota
	Tenant        // the client's own address space: its queues at every router, and the rest at the router that it is connected to
	Router        // everything at the router that the client is connected to
	Network       // every router whose agent the client may send to
)

// ScopeNames are the values of the managementScope setting, indexed by Scope.
var ScopeNames = []string{"none", "tenant", "router", "network"}

func (s Scope) String() string { return ScopeNames[s] }

// Permissions are a client's management rights.
type Permissions struct {
	Scope Scope
	Space address.Space // the address space of the client's tenant; "" = not a tenant

	Change           bool // may use operations other than READ, QUERY and GET-*
	CloseConnections bool
	RouteLinks       bool // may create link routes for its own connection
	Restricted       bool // policy denies the client some sources or targets
	Ungranted        bool // Change, and under a policy the scope, is lacking because no setting grants it

	MaxPriority uint8 // the highest priority that a tenant may give to an address; 0 = no limit
}

// All are the permissions of a manager that is subject to no policy and is not a tenant.
var All = Permissions{Scope: Network, Change: true, CloseConnections: true, RouteLinks: true}

// UngrantedChange is the refusal for a client that may look, but has no grant to change the router.
const UngrantedChange = "Your access is read-only, without browsing or taps. Add your user to the listener's attribute managers, " +
	"or connect without a login, as root or as the router's account, to a listener with host: 127.0.0.1 and authenticatePeer: no"

// Withheld is a set of permissions that a requester lacks. It travels with a request to another
// router, so its values are part of the protocol (MG 9).
type Withheld uint8

const (
	noCloseConnections Withheld = 1 << iota
	noRouteLinks

	// SomeAddresses says that the requester's sources or targets are restricted.
	SomeAddresses
	// NoTenant withholds nothing: it says that the requester is not a tenant. Qpid Dispatch
	// never sets it, so its clients may be tenants.
	NoTenant
)

// Withheld returns which of CloseConnections and RouteLinks p lacks. A client may lack these
// although it has access to other routers.
func (p *Permissions) Withheld() (w Withheld) {
	if !p.CloseConnections {
		w |= noCloseConnections
	}
	if !p.RouteLinks {
		w |= noRouteLinks
	}
	return w
}

// Withhold removes permissions from p.
func (p *Permissions) Withhold(w Withheld) {
	p.CloseConnections = p.CloseConnections && w&noCloseConnections == 0
	p.RouteLinks = p.RouteLinks && w&noRouteLinks == 0
	p.Restricted = p.Restricted || w&SomeAddresses != 0
}

// Narrow removes from p the permissions that o lacks. If both are confined to an address space, the
// space of o must lie within the space of p; otherwise the scope becomes None.
func (p *Permissions) Narrow(o Permissions) {
	switch {
	case !o.Confined():
	case o.Space != "" && (!p.Confined() || p.Owns(string(o.Space))):
		p.Space = o.Space
	default:
		p.Scope = None
	}
	p.Scope, p.Change = min(p.Scope, o.Scope), p.Change && o.Change
	p.CloseConnections, p.RouteLinks = p.CloseConnections && o.CloseConnections, p.RouteLinks && o.RouteLinks
}

// Confined reports whether the client sees only its own address space.
func (p *Permissions) Confined() bool { return p.Scope == Tenant }

// Owns reports whether a full address, prefix or pattern lies in the client's address space.
func (p *Permissions) Owns(name string) bool {
	return p.Space != "" && strings.HasPrefix(name, string(p.Space)) &&
		!strings.HasPrefix(name[len(p.Space):], "$sub/") // a subscription to the topic with the tenant's bare name; see queuelink.SubscriptionMark
}

// A Requester is the sender of a management request.
type Requester struct {
	Permissions
	User      string // the client's user name; "" if unknown
	QuotaUser string // the name under which quotas are charged (queuelink.User); "" for the router itself
	Host      string
	Container string
	// Forwarded is set for a request from a client of another router. Host and Container are then
	// those of the neighbour that delivered it, and User is the name that the client's router
	// reported.
	Forwarded bool

	// MayBeTenant is set unless the client is known not to be a tenant, here or at another router.
	MayBeTenant bool
	// Directed is set if the client has chosen this router, whose agent then leaves other routers'
	// queues alone.
	Directed bool
}

// The addresses of a router's management agent.
const (
	Agent         = "$management"
	InternalAgent = "$_management_internal"
	// LocalAgent names the agent in every address space.
	LocalAgent = "_local/" + Agent
)

// NamesAgent reports whether an address may lead to a management agent. It looks only at the end,
// because a link route can remove any prefix.
func NamesAgent(to string) bool {
	to = strings.TrimRight(to, "./")
	return strings.HasSuffix(to, Agent) || strings.HasSuffix(to, InternalAgent)
}

// NamesRouterAgent reports whether a name is that of a router's agent, and not of a broker's, such as orders/$management.
func NamesRouterAgent(name string) bool {
	return NamesAgent(name) && (name[0] == '$' || strings.HasPrefix(name, "_local/") || NamesRouter(address.NameOf(name)))
}

// RoutesAgent reports whether a link route's pattern asks for the address of the router's agent. No other
// route takes a link to a router's agent, whatever its wildcards match.
func RoutesAgent(route address.Key) bool {
	_, pattern, _ := route.Route()
	tokens := pattern.Tokens()
	return len(tokens) > 0 && tokens[0] == Agent
}

// ItemNamesAgent reports whether an item of a policy's targets spells out the name of a router's agent.
func ItemNamesAgent(item string) bool {
	name := address.NameOf(strings.TrimSuffix(item, "*")).String()
	return NamesAgent(name) && strings.ContainsAny(name[:1], "$_*#") && !strings.HasPrefix(name, address.UserToken)
}

// InteriorAgent returns the address of an interior router's agent.
func InteriorAgent(router string) string { return "_topo/0/" + router + "/" + Agent }

// EdgeAgent returns the address of an edge router's agent.
func EdgeAgent(router string) string { return "_edge/" + router + "/" + Agent }

// NamesRouter reports whether an address selects a router.
func NamesRouter(to address.Name) bool {
	return strings.HasPrefix(to.String(), "_topo/") || strings.HasPrefix(to.String(), "_edge/")
}

// GetLines is the operation that takes a tap's lines. It needs the Change permission, although it only looks.
const GetLines = "GET-LINES"

// GetMetrics is the operation with which a hub fetches the metrics of another router.
const GetMetrics = "GET-METRICS"

// Looks reports whether an operation, given in upper case, is allowed for a read-only requester.
func Looks(operation string) bool {
	return operation == "READ" || operation == "QUERY" || strings.HasPrefix(operation, "GET-")
}

// Changes reports whether an operation may change something. BROWSE changes nothing, although it
// requires the Change permission.
func Changes(operation string) bool {
	operation = strings.ToUpper(operation)
	return operation != "BROWSE" && !Looks(operation)
}

// ReplyPrefix starts the name of the local address at which an agent takes the replies to forwarded
// requests. The rest is random.
const ReplyPrefix = "$_forwarded."

// NamesReplies reports whether to is an address at which a router's agent receives the replies to
// forwarded requests.
func NamesReplies(to address.Name) bool {
	return NamesRouter(to) && strings.Contains(to.String(), "/"+ReplyPrefix)
}

// A Path says how a management agent forwards a request to another router's agent.
type Path struct {
	Agent      string // the address to send to; "" = there is no path
	Relayed    bool   // Agent belongs to this edge router's interior router, which must forward the request
	Restricted bool   // the interior router's policy restricts this edge router
}
