package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
)

// warningsTo returns a function that appends a warning about an attribute to problems.
func warningsTo(problems *[]*Problem) func(e *Entity, attr, format string, args ...any) {
	return func(e *Entity, attr, format string, args ...any) {
		*problems = append(*problems, e.Problem(attr, "", fmt.Sprintf(format, args...)))
	}
}

// Unadmitted returns warnings about vhost policy that probably admits or refuses other clients than its author intended. They are
// not errors, because a vhost may be created later.
func (c *Config) Unadmitted() (problems []*Problem) {
	note := warningsTo(&problems)
	problems = c.tokenWarnings()
	policy, all := c.Policy(), c.Of("vhost")
	if !policy.Bool("enableVhostPolicy") {
		if len(all) > 0 {
			note(all[0], "", "vhost sections are ignored, because enableVhostPolicy of the policy section is no")
		}
		if policy.Int("maxMessageSize") > 0 {
			note(policy, "maxMessageSize", "this limit is ignored unless enableVhostPolicy is yes")
		}
		return append(problems, c.tenantWarnings(nil)...)
	}
	vhosts, byName := newVhostsFor(c.Entities), map[string]*Entity{}
	guarded := c.guardedKinds()
	for _, e := range all {
		if vhosts.Add(e) == nil {
			byName[e.Str("hostname")] = e
		}
		for _, g := range e.VhostGroups() {
			ineffective := g.ineffectiveSettings(e.Bool("allowUnknownUser"))
			for _, text := range slices.Concat(ineffective, g.userItemWarnings(), g.guardedWarnings(e.Str("hostname"), guarded)) {
				note(e, "groups", "'%s' %s", g.Name, text)
			}
		}
	}
	find := func(name string) *Entity { host, _ := vhosts.Find(name); return byName[host] }
	defaultVhost := byName[policy.Str("defaultVhost")]
	for _, e := range c.Entities {
		name, role := e.Str("policyVhost"), e.Str("role")
		switch {
		case e.Type.Name == "listener" && role != "inter-router" && defaultVhost == nil && (len(all) == 0 || (name != "" && find(name) == nil)):
			if name == "" {
				note(e, "", "every client is refused: vhost policy is enabled, and there is no vhost")
			} else {
				note(e, "policyVhost", "every client is refused: neither the vhost '%s' nor the defaultVhost '%s' exists", name, policy.Str("defaultVhost"))
			}
		case e.Type.Name == "connector" && role != "inter-router" && role != "edge" && name != "":
			v := cmp.Or(find(name), defaultVhost)
			if v == nil || v.Map("groups")["$connector"] == nil {
				note(e, "policyVhost", "every connection is refused: there is no group '$connector' in vhost '%s'", name)
			}
		}
	}
	return slices.Concat(problems, c.unselectedVhostWarnings(vhosts, byName), c.siteGrantWarnings(vhosts, byName), c.tenantWarnings(vhosts))
}

// ineffectiveSettings returns a warning for each setting of the group that does not have the effect that it suggests.
func (g *VhostGroup) ineffectiveSettings(unknownUsers bool) (texts []string) {
	note := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	noUsers := len(g.List("users"))+len(g.List("tokenGroups")) == 0
	switch {
	case g.Name == "$connector":
		if g.Int("maxConnectionsPerSecond") > 0 {
			note("has maxConnectionsPerSecond, which does not apply to connectors")
		}
	case noUsers && g.Name != "$default":
		note("applies to no client: it has no users or tokenGroups")
	case noUsers && !unknownUsers:
		note("applies to no client: it has no users, and the vhost's allowUnknownUser is no")
	case len(g.List("remoteHosts")) == 0:
		note("admits no client: it has no remoteHosts")
	}
	for _, plain := range []string{"source", "target"} {
		for _, item := range g.List(plain + "s") {
			if strings.ContainsRune(item[:len(item)-1], '*') || strings.HasSuffix(item, "#") {
				note("%ss: '%s' is not treated as a pattern, because only a trailing '*' is a wildcard; put patterns in %sPattern", plain, item, plain)
			}
		}
		for _, item := range slices.Concat(g.List(plain+"s"), g.List(plain+"Pattern")) {
			if strings.Contains(strings.Replace(item, address.UserToken, "", 1), "${") {
				note("%s '%s' is matched literally: only %s is substituted", plain, item, address.UserToken)
			}
		}
	}
	return texts
}
