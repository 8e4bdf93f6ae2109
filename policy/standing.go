package policy

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"

	"qdrouter/router"
)

// A standing is what the policy gives a peer, apart from the limits on its number of connections (SEC 10.4).
// The zero value is that of a peer to which no group applies.
type standing struct {
	refused bool
	group   string
	rights  [sha256.Size]byte
}

// standingOf returns the standing that a new connection of a peer would have. The caller holds p.mu.
func (p *Policy) standingOf(o *router.Opening) standing {
	if !p.appliesTo(o) {
		return standing{}
	}
	var g *group
	if v := p.findVhost(cmp.Or(o.Vhost, o.Hostname)); v != nil && o.Incoming {
		g = v.rules.groupOf(o.User, o.Token)
	} else if v != nil {
		g = v.rules.connector
	}
	if g == nil || (o.Incoming && !g.hosts.contains(hostOf(o.Host))) {
		return standing{refused: true}
	}
	return standing{group: g.name, rights: g.rightsDigest}
}

// changeTo describes how a standing differs from a later one, or returns "".
func (s standing) changeTo(later standing) string {
	switch {
	case s == later:
		return ""
	case later.refused:
		return "the policy no longer admits the peer"
	case later.group == "":
		return "the policy no longer applies to the peer"
	case s.group != later.group:
		return "the peer is now in " + later.group
	}
	return "the rights of " + s.group + " have changed"
}

// IsEnabled reports whether vhost policy is enforced.
func (p *Policy) IsEnabled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.enabled
}

// RestrictingGroup returns the name of a group that restricts a user, or "" if there is none or another
// group gives the user all rights (SEC 10.2). isListed says that the group lists the user by name.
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
			return "", false
		case !isListed:
			name, isListed = g.name, rules.byUser[o.User] == g
		}
	}
	return name, isListed
}
