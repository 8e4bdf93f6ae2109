package config

import (
	"slices"
	"strings"
)

// tokenWarnings returns the ways in which tokens probably give other rights than the author intended.
func (c *Config) tokenWarnings() (problems []*Problem) {
	note := warningsTo(&problems)
	problems = append(c.tokenListenerWarnings(), c.tokenConnectorWarnings()...)
	for _, e := range c.Of("tokenIssuer") {
		if strings.Contains(e.Str("issuer"), "//cognito-idp.") && !e.IsGiven("tokenType") && !e.IsGiven("audienceClaim") {
			note(e, "issuer", "Cognito's ID tokens need tokenType: id, and its access tokens without aud need audienceClaim: client_id")
		}
	}
	issuers := c.groupIssuers()
	if !c.Policy().Bool("enableVhostPolicy") {
		for _, e := range issuers {
			note(e, "groupsClaim", "it is ignored, and every token has all rights, unless enableVhostPolicy of the policy section is yes")
		}
		return problems
	}
	reached, tenants := c.tokenVhosts()
	vhostOf := map[string]string{}
	for _, e := range c.Of("vhost") {
		for _, g := range e.VhostGroups() {
			for _, item := range g.List("tokenGroups") {
				name, _, _ := strings.Cut(item, ":")
				if !slices.ContainsFunc(issuers, func(e *Entity) bool { return e.Str("name") == name }) {
					note(e, "groups", "'%s' tokenGroups: '%s' matches no token, because there is no tokenIssuer '%s' with a groupsClaim", g.Name, item, name)
				}
			}
			switch other := vhostOf[g.Name]; {
			case !g.IsSelectedByName() || len(issuers) == 0:
			case len(g.List("users")) > 0 && !slices.Contains(g.List("users"), "*"):
				note(e, "groups", "'%s' admits not only its users, but also every token with a group of that name: set tokenGroups, which may be empty", g.Name)
			case len(issuers) > 1:
				note(e, "groups", "'%s' admits the group of that name from every tokenIssuer: set tokenGroups to choose", g.Name)
			case !reached[e.Str("hostname")]:
			case tenants[e.Str("hostname")]:
				note(e, "groups", "'%s' admits every token with a group of that name, also those of other tenants: set tokenGroups", g.Name)
			case other != "":
				note(e, "groups", "'%s' admits the same tokens as the group of that name in vhost '%s': set tokenGroups to separate them", g.Name, other)
			default:
				vhostOf[g.Name] = e.Str("hostname")
			}
		}
	}
	return problems
}

// tokenVhosts returns the names of the vhosts that a token can reach, and of those that it reaches as a tenant.
func (c *Config) tokenVhosts() (reached, tenants map[string]bool) {
	reached, tenants = map[string]bool{}, map[string]bool{}
	vhosts := newVhostsFor(c.Entities)
	var all []string
	for _, e := range c.Of("vhost") {
		if vhosts.Add(e) == nil {
			all = append(all, e.Str("hostname"))
		}
	}
	for _, e := range c.Of("listener") {
		if e.Str("tokenIssuer") == "" {
			continue
		}
		for _, host := range c.selectableVhosts(e, vhosts, all) {
			reached[host] = true
			tenants[host] = tenants[host] || e.Bool("multiTenant")
		}
	}
	return reached, tenants
}

// tokenListenerWarnings returns the listeners that expose tokens, or that admit more peers than they seem to.
func (c *Config) tokenListenerWarnings() (problems []*Problem) {
	forClients, hasClaims := map[string]bool{}, map[string]bool{}
	for _, e := range c.Of("listener") {
		if e.Str("role") != "inter-router" {
			forClients[e.Str("tokenIssuer")] = true
		}
	}
	for _, e := range c.Of("tokenIssuer") {
		hasClaims[e.Str("name")] = len(e.Map("requiredClaims")) > 0
	}
	for _, e := range c.Of("listener") {
		name, role := e.Str("tokenIssuer"), e.Str("role")
		if name == "" {
			continue
		}
		note := func(text string) { problems = append(problems, e.Problem("tokenIssuer", "", text)) }
		switch {
		case role == "inter-router" && forClients[name]:
			note("any client with a token can join as a router, to which no policy applies: use a separate tokenIssuer with requiredClaims for routers")
		case (role == "inter-router" || role == "edge") && !hasClaims[name]:
			note("any token with the audience can join as a router, and many providers let a client choose its audience: set requiredClaims in tokenIssuer '" + name + "'")
		}
		if !e.Bool("authenticatePeer") {
			note("clients can connect without a token: set authenticatePeer to yes")
		}
		if !e.Bool("requireSsl") && !e.Bool("requireEncryption") && !isLoopbackHost(e.Str("host")) {
			note("tokens can cross the network without TLS: set sslProfile and requireSsl")
		}
	}
	return problems
}

// tokenConnectorWarnings returns the connectors that expose their tokens.
func (c *Config) tokenConnectorWarnings() (problems []*Problem) {
	for _, e := range c.Of("connector") {
		if e.Str("saslTokenFile") != "" && e.Str("sslProfile") == "" && !isLoopbackHost(e.Str("host")) {
			problems = append(problems, e.Problem("saslTokenFile", "", "the token crosses the network without TLS: set sslProfile"))
		}
	}
	return problems
}
