package policy

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/router"
)

// rules are the compiled, immutable settings of a vhost.
type rules struct {
	entity         *config.Entity
	maxConnections int64
	byUser         map[string]*group
	wildcard       *group // the group that lists the user "*"
	unknown        *group // the group for users who are in no other group
	connector      *group // the group for the connections of connectors
}

// Group names with a special meaning (CFG P7, P24).
const (
	groupDefault   = "$default"
	groupConnector = "$connector"
)

// A group has the settings of some users of a vhost.
type group struct {
	name             string // for messages; includes the vhost's name
	hosts            *hostSet
	perUser, perHost int64 // connections

	frameSize, sessions, window            uint32
	rights                                 *router.Rights
	sourcesArePatterns, targetsArePatterns bool // the sources and the targets, respectively, are patterns
}

// compile builds the rules of a vhost that has passed config.CheckVhost. It fails only on an item of remoteHosts that cannot be
// parsed or resolved.
func compile(ctx context.Context, lookup Lookup, e *config.Entity, maxMessageSize int64) (*rules, error) {
	r := &rules{entity: e, maxConnections: e.Int("maxConnections"), byUser: map[string]*group{}}
	if e.Has("maxMessageSize") {
		maxMessageSize = e.Int("maxMessageSize")
	}
	for _, g := range e.VhostGroups() {
		made := newGroup(e, &g, maxMessageSize)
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
		name:    fmt.Sprintf("group '%s' of vhost '%s'", g.Name, e.Str("hostname")),
		perUser: own("maxConnectionsPerUser"), perHost: own("maxConnectionsPerHost"),
		frameSize: number("maxFrameSize"), sessions: number("maxSessions"), window: number("maxSessionWindow"),
		sourcesArePatterns: g.Has("sourcePattern"), targetsArePatterns: g.Has("targetPattern"),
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
		ReadOnly: !g.Bool("allowManagementChanges"),
	}
	if g.Has("clientIds") {
		made.rights.ClientIDs = address.NewList(g.List("clientIds"))
	}
	if g.Has("managementScope") {
		made.rights.ManagementScope = amqp.Some(access.Scope(slices.Index(access.ScopeNames, g.Choice("managementScope"))))
	}
	return made
}

// groupOf returns the group of a user, or nil (CFG P7). The empty user name matches no listed user (CFG P8).
func (r *rules) groupOf(user string) *group {
	if user != "" && r.byUser[user] != nil {
		return r.byUser[user]
	}
	return cmp.Or(r.wildcard, r.unknown)
}
