package policy

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/bearer"
	"qdrouter/internal/ratelimit"
	"qdrouter/router"
)

// rules are the compiled, immutable settings of a vhost.
type rules struct {
	entity         *config.Entity
	maxConnections int64
	groups         []*group // in the order of their names
	byUser         map[string]*group
	byClaim        map[claim]*group
	wildcard       *group // the group that lists the user "*"
	unknown        *group // the group for users who are in no other group
	connector      *group // the group for the connections of connectors
}

// A claim is a value of a token's groups claim.
type claim struct{ issuer, value string }

// Group names with a special meaning (CFG P7, P24).
const (
	groupDefault   = "$default"
	groupConnector = "$connector"
)

// A group has the settings of some users of a vhost.
type group struct {
	name             string // for messages; includes the vhost's name
	rank             int    // in the order of the vhost's group names
	rates            *ratelimit.Limits
	hosts            *hostSet
	perUser, perHost int64 // connections

	frameSize, sessions, window            uint32
	rights                                 *router.Rights
	fixedRights                            string // see [config.VhostGroup.Rights]
	growingRights                          []string
	sourcesArePatterns, targetsArePatterns bool // the sources and the targets, respectively, are patterns
}

// compile builds the rules of a vhost that has passed config.CheckVhost. It fails only on an item of remoteHosts that cannot be
// parsed or resolved.
func compile(ctx context.Context, lookup lookup, e *config.Entity, maxMessageSize int64) (*rules, error) {
	r := &rules{entity: e, maxConnections: e.Int("maxConnections"), byUser: map[string]*group{}, byClaim: map[claim]*group{}}
	if e.Has("maxMessageSize") {
		maxMessageSize = e.Int("maxMessageSize")
	}
	for rank, g := range e.VhostGroups() {
		made := newGroup(e, &g, maxMessageSize)
		made.rank, r.groups = rank, append(r.groups, made)
		r.addClaims(&g, made)
		var err error
		made.hosts, err = parseHosts(ctx, lookup, g.List("remoteHosts"))
		if err != nil {
			return nil, config.PolicyError(fmt.Sprintf("Policy '%s' is invalid: Policy vhost '%s' user group '%s' option 'remoteHosts' has error: %v",
				e.Str("hostname"), e.Str("hostname"), g.Name, err))
		}
		for _, user := range g.List("users") {
			if user == "*" {
				r.wildcard = made
			} else {
				r.byUser[user] = made
			}
		}
		switch {
		case g.Name == groupDefault && e.Bool("allowUnknownUser"):
			r.unknown = made
		case g.Name == groupConnector:
			r.connector = made
		}
	}
	return r, nil
}

// addClaims records the claims that select a group, unless they select an earlier one.
func (r *rules) addClaims(g *config.VhostGroup, made *group) {
	for _, item := range g.List("tokenGroups") {
		issuer, value, _ := strings.Cut(item, ":")
		r.byClaim[claim{issuer, value}] = cmp.Or(r.byClaim[claim{issuer, value}], made)
	}
}

func newGroup(e *config.Entity, g *config.VhostGroup, maxMessageSize int64) *group {
	number := func(name string) uint32 { return uint32(min(g.Int(name), math.MaxUint32)) }
	own := func(name string) int64 {
		if g.Has(name) {
			return g.Int(name)
		}
		return e.Int(name)
	}
	if g.Has("maxMessageSize") {
		maxMessageSize = g.Int("maxMessageSize")
	}
	made := &group{
		name:    describeGroup(e, g.Name),
		perUser: own("maxConnectionsPerUser"), perHost: own("maxConnectionsPerHost"),
		frameSize: number("maxFrameSize"), sessions: number("maxSessions"), window: number("maxSessionWindow"),
		sourcesArePatterns: g.Has("sourcePattern"), targetsArePatterns: g.Has("targetPattern"),
	}
	made.rates = &ratelimit.Limits{Group: made.name}
	for k := range ratelimit.Kinds {
		made.rates.PerSecond[k] = g.Int(k.String())
	}
	list := func(plain, pattern string) *address.List {
		if g.Has(pattern) {
			return address.NewPatternList(g.List(pattern))
		}
		return address.NewList(g.List(plain))
	}
	made.rights = &router.Rights{
		Group:   made.name,
		Sources: list("sources", "sourcePattern"), Targets: list("targets", "targetPattern"),
		MaxSenders: int(g.Int("maxSenders")), MaxReceivers: int(g.Int("maxReceivers")), MaxMessageSize: uint64(maxMessageSize),
		DynamicSource: g.Bool("allowDynamicSource"), AnonymousSender: g.Bool("allowAnonymousSender"), UserIDProxy: g.Bool("allowUserIdProxy"),
		WaypointLinks: g.Bool("allowWaypointLinks"), FallbackLinks: g.Bool("allowFallbackLinks"),
		DynamicLinkRoutes: g.Bool("allowDynamicLinkRoutes"), AdminStatusUpdate: g.Bool("allowAdminStatusUpdate"),
		ReadOnly: !g.Bool("allowManagementChanges"), MaxPriority: uint8(g.Int("maxPriority")),
		NamesManagement: g.NamesManagement(), ListsAgent: g.ListsAgent(),
	}
	made.fixedRights, made.growingRights = g.Rights()
	made.fixedRights += fmt.Sprintln(made.name, maxMessageSize)
	if g.Has("clientIds") {
		made.rights.ClientIDs = address.NewList(g.List("clientIds"))
	}
	if g.Has("hostedAddresses") {
		made.rights.Hosted = address.NewList(g.List("hostedAddresses"))
	}
	if g.Has("managementScope") {
		made.rights.ManagementScope = amqp.Some(access.Scope(slices.Index(access.ScopeNames, g.Choice("managementScope"))))
	}
	return made
}

// groupOf returns the group of a user, or nil (CFG P7). The empty user name matches no listed user (CFG P8). token may be nil.
func (r *rules) groupOf(user string, token *bearer.Identity) *group {
	if user != "" && r.byUser[user] != nil {
		return r.byUser[user]
	}
	return cmp.Or(r.claimedGroup(token), r.wildcard, r.unknown)
}

// claimedGroup returns the first group by name that a token selects, or nil. Providers list a user's groups in no fixed order (SEC 8.4).
func (r *rules) claimedGroup(token *bearer.Identity) (first *group) {
	if token == nil {
		return nil
	}
	for _, value := range token.Groups {
		if g := r.byClaim[claim{token.Issuer, value}]; g != nil && (first == nil || g.rank < first.rank) {
			first = g
		}
	}
	return first
}
