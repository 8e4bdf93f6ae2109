package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/bearer"
	"qdrouter/internal/ratelimit"
	"qdrouter/router"
)

// Admit decides whether a connection may open, and with which rights. The router calls it through router.Options.
func (p *Policy) Admit(o *router.Opening) router.Admission {
	p.mu.Lock()
	defer p.mu.Unlock()
	var a router.Admission
	switch {
	case !p.appliesTo(o):
		a = router.Admission{Rights: p.rightsFromGrants(o.Grants), Denials: &p.denials}
	case o.Incoming:
		a = p.admitClient(o)
	default:
		a = p.admitServer(o)
	}
	a = confineToTenant(o, a)
	was := p.standingOf(o)
	a.Review = func() (string, *router.Rights) {
		p.mu.Lock()
		defer p.mu.Unlock()
		is := p.standingOf(o)
		if o.Incoming && !o.Role.OfRouters() && o.Grants == nil && was.growsTo(is) {
			was = is
			return "", is.group.rights
		}
		return was.changeTo(is), nil
	}
	return a
}

// appliesTo reports whether a vhost's group decides on a peer (CFG P12, EDGE 5.5).
func (p *Policy) appliesTo(o *router.Opening) bool {
	return isSite(o) || p.enabled && o.Role != router.RoleInterRouter && (o.Incoming || (o.Vhost != "" && o.Role != router.RoleEdge))
}

// admitServer returns the rights of the peer of a connector (CFG P24).
func (p *Policy) admitServer(o *router.Opening) router.Admission {
	v := p.findVhost(o.Vhost)
	if v == nil || v.rules.connector == nil {
		return router.Admission{Refused: fmt.Sprintf("there is no group '%s' of a vhost '%s'", groupConnector, o.Vhost)}
	}
	rates := p.rates.ofConnector(v, o.Host)
	rates.connections++
	return router.Admission{Vhost: v.name, Rights: v.rules.connector.rights, Denials: &v.denials, Rates: rates.Account, Leave: func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		rates.connections--
	}}
}

// admitClient applies the vhost's rules and limits to an incoming connection (CFG P4 to P11).
func (p *Policy) admitClient(o *router.Opening) router.Admission {
	name := cmp.Or(o.Vhost, o.Hostname)
	v := p.vhostOf(o)
	if v == nil {
		return router.Admission{Refused: fmt.Sprintf("No policy defined for vhost '%s': add a vhost section with that hostname, or with '%s'", name, cmp.Or(p.defaultVhost, groupDefault))}
	}
	m := &member{vhost: v, user: o.User, host: hostOf(o.Host), from: o.Host, token: o.Token}
	g := v.rules.groupOf(o.User, o.Token)
	if why := v.refusalReason(g, m); why != "" {
		v.denied++
		return router.Admission{Vhost: v.name, Refused: why}
	}
	m.rates = p.rates.ofClient(m, g)
	delay, ok := m.rates.Connect()
	if !ok {
		v.denied++
		return router.Admission{Vhost: v.name, TooFast: true, Refused: "Connection denied by rate limit: " + g.rates.Describe(ratelimit.Connections)}
	}
	v.addMember(m)
	rights := g.rights
	if o.Grants != nil {
		rights = g.rightsWithGrants(o.Grants)
	}
	return router.Admission{
		Vhost: v.name, Rights: rights, Denials: &v.denials, Leave: func() { p.removeMember(m) },
		MaxFrameSize: g.frameSize, MaxSessions: g.sessions, SessionWindow: g.window,
		Rates: m.rates.Account, Delay: delay, PermitsToken: func(token *bearer.Identity) error { return p.checkRenewal(name, g, token) },
	}
}

// checkRenewal returns an error unless a new connection to a virtual host would get the group was with the token.
func (p *Policy) checkRenewal(hostname string, was *group, token *bearer.Identity) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var g *group
	if v := p.findVhost(hostname); v != nil {
		g = v.rules.groupOf(token.User, token)
	}
	if p.enabled && (g == nil || g.name != was.name) {
		return errors.New("the token does not select the user group of this connection: connect again")
	}
	return nil
}

// vhostOf returns the vhost that decides on a peer, or nil.
func (p *Policy) vhostOf(o *router.Opening) *vhost {
	if isSite(o) {
		return p.sites
	}
	return p.findVhost(cmp.Or(o.Vhost, o.Hostname))
}

// findVhost returns the vhost that matches a name, else the default vhost, else nil (CFG P5).
func (p *Policy) findVhost(name string) *vhost {
	if host, ok := p.names.Find(name); ok {
		return p.vhosts[host]
	}
	return p.vhosts[p.defaultVhost]
}

// refusalReason returns why a connection is refused, naming every limit that it exceeds, or "" if it is admitted (CFG P7, P9, P10).
func (v *vhost) refusalReason(g *group, m *member) string {
	switch {
	case g == nil && m.token != nil:
		return fmt.Sprintf("User is in no group of vhost '%s', whose allowUnknownUser is false; the token's groups are %q", v.name, m.token.Groups)
	case g == nil:
		return fmt.Sprintf("User is in no group of vhost '%s', whose allowUnknownUser is false", v.name)
	case !g.hosts.contains(m.host):
		return fmt.Sprintf("User is not allowed to connect from this network host: remoteHosts of %s", g.name)
	}
	var why []string
	limit := func(have, most int64, what, setting, whose string) {
		if have >= most {
			why = append(why, fmt.Sprintf("Connection denied by %s limit: %s %d of %s", what, setting, most, whose))
		}
	}
	limit(v.current, v.rules.maxConnections, "application connection", "maxConnections", "vhost '"+v.name+"'")
	limit(int64(len(v.byUser[m.user])), g.perUser, "application per user", "maxConnectionsPerUser", g.name)
	limit(int64(len(v.byHost[m.host])), g.perHost, "application per host", "maxConnectionsPerHost", g.name)
	return strings.Join(why, "; ")
}

// addMember counts a connection. Only addMember and removeMember change the counts of open connections.
func (v *vhost) addMember(m *member) {
	v.approved++
	v.current++
	m.rates.connections++
	if m.rates.connections == 1 {
		v.rateUsers++
	}
	addToSet(v.byUser, m.user, m)
	addToSet(v.byHost, m.host, m)
}

func (p *Policy) removeMember(m *member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m.vhost.current--
	m.rates.connections--
	if m.rates.connections == 0 {
		m.vhost.rateUsers--
	}
	removeFromSet(m.vhost.byUser, m.user, m)
	removeFromSet(m.vhost.byHost, m.host, m)
}

// addToSet adds m to the set under key. removeFromSet deletes a set that becomes empty.
func addToSet[K comparable](sets map[K]map[*member]struct{}, key K, m *member) {
	if sets[key] == nil {
		sets[key] = map[*member]struct{}{}
	}
	sets[key][m] = struct{}{}
}

func removeFromSet[K comparable](sets map[K]map[*member]struct{}, key K, m *member) {
	delete(sets[key], m)
	if len(sets[key]) == 0 {
		delete(sets, key)
	}
}

// rightsFromGrants returns the rights of a user to whom only the grants of an authentication service apply (CFG V7). It returns nil
// if there are none.
func (p *Policy) rightsFromGrants(g *router.Grants) *router.Rights {
	if g == nil {
		return nil
	}
	return &router.Rights{
		Group:   "the authentication service",
		Sources: address.NewList(g.Receive), Targets: address.NewList(g.Send),
		DynamicSource: true, AnonymousSender: true, FromService: true, ListsAgent: slices.ContainsFunc(g.Send, access.ItemNamesAgent),
	}
}

// rightsWithGrants returns the group's rights with its address lists replaced by the grants of an authentication service. The
// group's patterns are kept (SEC 5.7).
func (g *group) rightsWithGrants(grants *router.Grants) *router.Rights {
	r := *g.rights
	r.DynamicSource, r.AnonymousSender = true, true // regardless of the group's settings (CFG V7)
	if !g.sourcesArePatterns {
		r.Sources = address.NewList(grants.Receive)
	}
	if !g.targetsArePatterns {
		r.Targets, r.ListsAgent = address.NewList(grants.Send), slices.ContainsFunc(grants.Send, access.ItemNamesAgent)
	}
	return &r
}
