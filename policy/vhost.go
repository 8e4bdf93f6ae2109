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

// rules are what a vhost says, ready for use. They do not change.
type rules struct {
	entity  *config.Entity
	most    int64 // connections
	byUser  map[string]*group
	all     *group // of which everybody is a member
	unknown *group // for who is in none
	out     *group // for the connections of connectors
}

// Names of groups with a meaning of their own (CFG P7, P24).
const (
	groupDefault   = "$default"
	groupConnector = "$connector"
)

// A group has the settings of some users of a vhost.
type group struct {
	name             string // with the vhost's
	hosts            *hosts
	perUser, perHost int64 // connections

	frameSize, sessions, window uint32
	rights                      *router.Rights
	patternIn, patternOut       bool // its sources and its targets are patterns
}

// compile makes the rules of a vhost that config.CheckVhost finds good. Only names of hosts that nobody
// knows are wrong with it then.
func compile(ctx context.Context, lookup Lookup, e *config.Entity, maxMessageSize int64) (*rules, error) {
	r := &rules{entity: e, most: e.Int("maxConnections"), byUser: map[string]*group{}}
	if e.Has("maxMessageSize") {
		maxMessageSize = e.Int("maxMessageSize")
	}
	for _, g := range e.VhostGroups() {
		made := newGroup(e, &g, maxMessageSize)
		var err error
		if made.hosts, err = parseHosts(ctx, lookup, g.List("remoteHosts")); err != nil {
			return nil, config.PolicyError(fmt.Sprintf("Policy '%s' is invalid: Policy vhost '%s' user group '%s' option 'remoteHosts' has error: %v",
				e.Str("hostname"), e.Str("hostname"), g.Name, err))
		}
		for _, user := range g.List("users") {
			if user == "*" {
				r.all = made
			} else {
				r.byUser[user] = made
			}
		}
		switch {
		case g.Name == groupDefault && e.Bool("allowUnknownUser"):
			r.unknown = made
		case g.Name == groupConnector:
			r.out = made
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
		patternIn: g.Has("sourcePattern"), patternOut: g.Has("targetPattern"),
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
	if g.Has("managementScope") {
		made.rights.ManagementScope = amqp.Some(access.Scope(slices.Index(access.ScopeNames, g.Choice("managementScope"))))
	}
	return made
}

// groupOf returns the group of a user, nil when he has none (CFG P7). Nobody is called "" (CFG P8).
func (r *rules) groupOf(user string) *group {
	if user != "" && r.byUser[user] != nil {
		return r.byUser[user]
	}
	return cmp.Or(r.all, r.unknown)
}
