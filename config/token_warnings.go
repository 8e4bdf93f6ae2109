package config

import (
	"slices"
	"strings"
)

// tokenWarnings returns the ways in which tokens probably give other rights than the author intended.
func (c *Config) tokenWarnings() (problems []*Problem) {
	note := warningsTo(&problems)
	problems = c.tokenListenerWarnings()
	for _, e := range c.Of("tokenIssuer") {
		if strings.Contains(e.Str("issuer"), "//cognito-idp.") && !e.IsGiven("tokenType") && !e.IsGiven("audienceClaim") {
			note(e, "issuer", "Cognito's ID tokens need tokenType: id, and its access tokens without aud need audienceClaim: client_id")
		}
	}
	issuers := c.groupIssuers()
	if !c.Policy().Bool("enableVhostPolicy") {
		for _, e := range issuers {
			note(e, "groupsClaim", "it is ignored without a vhost policy, so every token may use all addresses")
		}
		return problems
	}
	for _, e := range c.Of("vhost") {
		for _, g := range e.VhostGroups() {
			for _, item := range g.List("tokenGroups") {
				name, _, _ := strings.Cut(item, ":")
				if !slices.ContainsFunc(issuers, func(e *Entity) bool { return e.Str("name") == name }) {
					note(e, "groups", "'%s' tokenGroups: '%s' matches no token, because there is no tokenIssuer '%s' with a groupsClaim", g.Name, item, name)
				}
			}
		}
	}
	return problems
}

// tokenListenerWarnings returns the listeners that admit more peers than they seem to.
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
		if e.saysNoLogin() {
			note("clients can connect without a token, because authenticatePeer is no")
		}
	}
	return problems
}
