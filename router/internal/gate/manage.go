package gate

import (
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// This file decides what a peer may do through management, and which agents it may reach (MG 9).

// Permissions returns the peer's management rights. The right to change a router must be granted by
// name. Without a grant a peer may look, or under a vhost policy not even that.
func (who Principal) Permissions() access.Permissions {
	p := who.Rights.allowed(who.Tenant)
	if !who.isGranted() && p.Scope != access.None {
		p.Change, p.Ungranted = false, true
		if who.Rights != nil && !who.Rights.FromService {
			p.Scope = access.None
		}
	}
	p.Change = p.Change && p.Scope != access.None
	return p
}

// isGranted reports whether a setting, or the peer's account, grants it management.
func (who Principal) isGranted() bool {
	r := who.Rights
	switch {
	case who.IsManager, who.Role == Broker:
		return true
	case who.Tenant != "" && who.UsesAll(): // management adds nothing to the use of its whole space
		return true
	case r == nil:
		return who.Role.ofRouters()
	}
	// An edge router of Qpid Dispatch needs the agent among its targets for its link routes.
	return r.NamesManagement || (r.ListsAgent && who.Role != Edge)
}

// allowed returns the management rights that a peer in an address space has if it has a grant. Nil
// rights are those of a peer that is subject to no policy.
func (r *Rights) allowed(space address.Space) access.Permissions {
	p := access.All
	p.Space = space
	if space != "" {
		p.Scope = access.Tenant
	}
	if r == nil {
		return p
	}
	p.Change, p.CloseConnections, p.RouteLinks = !r.ReadOnly, r.AdminStatusUpdate, r.DynamicLinkRoutes
	p.MaxPriority = r.MaxPriority
	if r.ManagementScope.Set {
		p.Scope = r.ManagementScope.V
	}
	if p.Scope == access.Tenant && space == "" {
		p.Scope = access.None
	}
	return p
}

// ScopeOutsideTenants returns the management scope of a peer that has a grant and no address space.
func (r *Rights) ScopeOutsideTenants() access.Scope { return r.allowed("").Scope }

// ManagesNetwork is [Principal.ManagesNetwork] for a user of a group.
func (r *Rights) ManagesNetwork(user string) bool {
	return Principal{Rights: r, User: user}.ManagesNetwork()
}

// ManagesNetwork reports whether the peer has every right of a router: it may use every address, and
// is granted the management of the whole network.
func (who Principal) ManagesNetwork() bool {
	may := who.Permissions()
	return may.Change && may.Scope == access.Network && who.UsesAll()
}

// isLocalAgent reports whether a name is that of the agent of the router home.
func isLocalAgent(home *address.Home, to address.Name) bool {
	key, _ := home.KeyOf(to, '0')
	return key == address.NewKey(address.Local, access.Agent) || key == address.NewKey(address.Local, access.InternalAgent) ||
		key == address.MobileKey('0', access.Agent)
}

// agentRefusal returns the setting that keeps the peer from sending to an address that names a
// management agent, or "". Another router's agent may ignore the rights that a request carries, so a
// group reaches it only with the right to change the whole network.
func (who Principal) agentRefusal(home *address.Home, to address.Name) (setting string) {
	if !access.NamesAgent(to.String()) {
		return ""
	}
	allowed, may := who.Rights.allowed(who.Tenant), who.Permissions()
	switch local := isLocalAgent(home, to); {
	case local && (allowed.Scope != access.None || who.Role == Edge): // the agent decides on each request
	case allowed.Scope != access.Network:
		return "managementScope " + allowed.Scope.String()
	case !allowed.Change:
		return "allowManagementChanges"
	case may.Scope == access.None && (access.NamesRouter(to) || !who.Rights.Targets.HasLiteral(to.String(), who.User)): // a broker's agent can be listed
		return "managementScope"
	}
	return ""
}

// MayOnlyLookAt reports whether a name leads to another router's agent, to which the peer may send only
// the requests that pass [CheckLooks].
func (who Principal) MayOnlyLookAt(home *address.Home, to address.Name) bool {
	return access.NamesRouter(to) && access.NamesAgent(to.String()) && !isLocalAgent(home, to) && !who.Permissions().Change
}

// checkRoutedAgent refuses a link route to the sender of a peer that may only look, if its address ends
// like an agent's. The route may lead to a router, and nothing examines the messages of a routed link.
func (who Principal) checkRoutedAgent(a *amqp.Attach, name address.Name) *Denial {
	if a.Role != amqp.RoleSender || !access.NamesAgent(name.String()) {
		return nil
	}
	if may := who.Permissions(); may.Ungranted && may.Scope != access.None {
		return &Denial{Err: errOnlyLooks}
	}
	return nil
}

var errOnlyLooks = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: access.UngrantedChange}

// CheckLooks returns an error unless a request's application properties have an operation, and each
// one that another router's agent could read from them only looks.
func CheckLooks(applicationProperties amqp.Raw) *amqp.Error {
	value, _ := applicationProperties.Value()
	entries, _ := value.(amqp.Map)
	refusal := errOnlyLooks
	for _, e := range entries {
		key, isText := e.Key.(string)
		if symbol, isSymbol := e.Key.(amqp.Symbol); isSymbol {
			key, isText = string(symbol), true
		}
		if isText && !strings.HasPrefix(strings.ToLower(key), "operation") {
			continue
		}
		operation, _ := e.Value.(string)
		if operation = strings.ToUpper(operation); !access.Looks(operation) || operation == access.GetLines {
			return errOnlyLooks
		}
		refusal = nil
	}
	return refusal
}

// checkOverhearing refuses a client's receiver for the traffic of an edge router, which includes the
// requests to its agent, unless the client may change the network.
func (who Principal) checkOverhearing(home *address.Home, a *amqp.Attach, name address.Name) *Denial {
	if a.Role != amqp.RoleReceiver || who.Role != Client || !access.NamesRouter(name) {
		return nil
	}
	if key, ok := home.KeyOf(name, '0'); !ok || key.Class() != address.Edge {
		return nil
	}
	if may := who.Permissions(); may.Change && may.Scope == access.Network {
		return nil
	}
	return &Denial{Err: &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "the address belongs to an edge router: only a client that may manage the network can receive from it"}}
}

var errTenantAgent = &amqp.Error{
	Condition:   amqp.ErrCondUnauthorizedAccess,
	Description: "a tenant can manage only its own address space, at the address " + access.LocalAgent,
}

// ReachesAgent reports whether a group lets a user make management requests that change the router, if the
// user has a grant.
func (r *Rights) ReachesAgent(user string) bool {
	isTarget := r.Targets.Has(access.Agent, user) || r.Targets.Has(access.LocalAgent, user)
	return isTarget && r.DynamicSource && !r.ReadOnly && (!r.ManagementScope.Set || r.ManagementScope.V != access.None)
}
