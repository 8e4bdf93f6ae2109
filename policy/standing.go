package policy

import (
	"maps"
	"slices"

	"qdrouter/router"
)

// A standing is what the policy gives a peer, apart from the limits on its number of connections (SEC 10.4).
// The zero value is that of a peer to which no group applies.
type standing struct {
	refused bool
	group   *group
}

// standingOf returns the standing that a new connection of a peer would have. The caller holds p.mu.
func (p *Policy) standingOf(o *router.Opening) standing {
	if !p.appliesTo(o) {
		return standing{}
	}
	var g *group
	if v := p.vhostOf(o); v != nil && o.Incoming {
		g = v.rules.groupOf(o.User, o.Token)
	} else if v != nil {
		g = v.rules.connector
	}
	if g == nil || (o.Incoming && !g.hosts.contains(hostOf(o.Host))) {
		return standing{refused: true}
	}
	return standing{group: g}
}

// changeTo describes how a standing differs from a later one, or returns "".
func (s standing) changeTo(later standing) string {
	switch {
	case s == later:
		return ""
	case later.refused:
		return "the policy no longer admits the peer"
	case later.group == nil:
		return "the policy no longer applies to the peer"
	case s.group == nil || s.group.name != later.group.name:
		return "the peer is now in " + later.group.name
	case !s.group.isWithin(later.group) || !later.group.isWithin(s.group):
		return "the rights of " + s.group.name + " have changed"
	}
	return ""
}

// growsTo reports whether a later standing is that of the same group, and lacks none of its rights.
func (s standing) growsTo(later standing) bool {
	return s.group != nil && later.group != nil && s.group != later.group && s.group.isWithin(later.group)
}

// isWithin reports whether another group differs from g at most by further rights that are checked at each use.
func (g *group) isWithin(other *group) bool {
	lacks := func(right string) bool { _, found := slices.BinarySearch(other.growingRights, right); return !found }
	return g.fixedRights == other.fixedRights && (slices.Equal(g.growingRights, other.growingRights) || !slices.ContainsFunc(g.growingRights, lacks))
}

// IsEnabled reports whether vhost policy is enforced.
func (p *Policy) IsEnabled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.enabled
}

// RightsOf returns the rights that a user without a token gets in the vhost for a host name, from a host
// that its group allows. It returns nil if the user is in no group there.
func (p *Policy) RightsOf(hostname, user string) *router.Rights {
	p.mu.Lock()
	defer p.mu.Unlock()
	if v := p.findVhost(hostname); v != nil && v.rules.groupOf(user, nil) != nil {
		return v.rules.groupOf(user, nil).rights
	}
	return nil
}

// Groups returns the rights of the groups of clients in the vhost for a host name, or for "" in every vhost.
func (p *Policy) Groups(hostname string) (all []*router.Rights) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, host := range slices.Sorted(maps.Keys(p.vhosts)) {
		if v := p.vhosts[host]; hostname == "" || v == p.findVhost(hostname) {
			for _, g := range v.rules.groups {
				if g != v.rules.connector {
					all = append(all, g.rights)
				}
			}
		}
	}
	return all
}

// RestrictingGroup returns the name of a group that restricts a user, or "" if there is none or another
// group names the user and has all rights (SEC 10.2). isListed says that the group lists the user by name.
func (p *Policy) RestrictingGroup(o *router.Opening) (name string, isListed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.enabled {
		return "", false
	}
	for _, host := range slices.Sorted(maps.Keys(p.vhosts)) {
		rules := p.vhosts[host].rules
		switch g := rules.groupOf(o.User, o.Token); {
		case g == nil:
		case g.rights.ManagesNetwork(o.User):
			if g != rules.wildcard && g != rules.unknown || rules.byUser[o.User] == g { // a group for everybody may be meant for a local listener
				return "", false
			}
		case !isListed:
			name, isListed = g.name, rules.byUser[o.User] == g
		}
	}
	return name, isListed
}
