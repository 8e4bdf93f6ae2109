package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/base/spelling"
)

// tenantCheck finds configurations in which tenants are not isolated from each other (CFG U2).
type tenantCheck struct {
	*Config
	vhosts       *Vhosts            // nil without vhost policy
	defaultVhost string             // the default vhost, "" if it has no section
	tenants      map[string]*Entity // by name, the section that introduces each
	problems     []*Problem
}

// tenantWarnings returns the warnings about tenant isolation. vhosts is nil without vhost policy.
func (c *Config) tenantWarnings(vhosts *Vhosts) []*Problem {
	t := &tenantCheck{Config: c, vhosts: vhosts, tenants: map[string]*Entity{}}
	if name := c.Policy().Str("defaultVhost"); vhosts != nil && vhosts.exact[name].host == name {
		t.defaultVhost = name
	}
	for _, e := range c.Of("listener") {
		t.checkListener(e)
	}
	t.checkNesting()
	t.checkPlainListeners()
	for _, e := range slices.Concat(c.Of("queue"), c.Of("queueTemplate"), c.Of("topic"), c.Of("topicTemplate"), c.Of("subscription")) {
		t.checkQueue(e)
	}
	return t.problems
}

func (t *tenantCheck) warn(e *Entity, attribute, format string, args ...any) *Problem {
	p := e.Problem(attribute, "", fmt.Sprintf(format, args...))
	t.problems = append(t.problems, p)
	return p
}

func (t *tenantCheck) checkListener(e *Entity) {
	name, role := e.Str("policyVhost"), e.Str("role")
	multiTenant := e.Bool("multiTenant") && role != "inter-router"
	switch {
	case name != "" && t.vhosts != nil && role != "inter-router":
		t.checkPolicyVhost(e, name, multiTenant)
	case !multiTenant:
	case name != "":
		t.tenants[name] = e
	case t.vhosts == nil:
		t.warn(e, "multiTenant", "any client can enter any tenant's address space by its host name; set policyVhost, or enable vhost policy")
	default:
		t.checkHostNames(e)
	}
}

// checkPolicyVhost checks a listener whose vhost is fixed.
func (t *tenantCheck) checkPolicyVhost(e *Entity, name string, multiTenant bool) {
	host, found := t.vhosts.Find(name)
	_, exact := t.vhosts.Host(name)
	switch {
	case !found && t.defaultVhost != "":
		text := "there is no vhost '%s', so its clients get the permissions of vhost '%s'"
		if multiTenant {
			text += " and share that vhost's address space with every other tenant without a vhost section"
		}
		t.warn(e, "policyVhost", text, name, t.defaultVhost).Hint = spelling.Closest(name, slices.Sorted(maps.Keys(t.vhosts.exact)))
	case !found, !multiTenant:
	case !exact:
		t.warn(e, "policyVhost", "'%s' shares the address space %s/ with every other name that matches that vhost; give it a vhost section of its own", name, host)
	default:
		t.tenants[host] = e
	}
}

// checkHostNames checks a listener whose clients choose a vhost by the host name in their open.
func (t *tenantCheck) checkHostNames(e *Entity) {
	for _, v := range t.Of("vhost") {
		switch host := v.Str("hostname"); {
		case host == t.defaultVhost:
			t.warn(e, "multiTenant", "all host names without a vhost section share the address space %s/; set policyVhost, or remove the default vhost", host)
		case t.vhosts.patterns && strings.ContainsAny(host, "*#"):
			t.warn(e, "multiTenant", "all host names that match the vhost '%s' share one address space; give each tenant a vhost section of its own", host)
		default:
			t.tenants[host] = v
		}
	}
}

// checkPlainListeners finds a listener that looks like a tenant's but lacks multiTenant: other listeners have tenants, and
// queues are configured under the name of its policyVhost.
func (t *tenantCheck) checkPlainListeners() {
	if len(t.tenants) == 0 {
		return
	}
	spaces := map[string]bool{}
	for _, e := range slices.Concat(t.Of("queue"), t.Of("queueTemplate"), t.Of("topic"), t.Of("topicTemplate")) {
		space, _, _ := strings.Cut(queueOrPrefix(e), "/")
		spaces[space] = true
	}
	for _, e := range t.Of("listener") {
		role := e.Str("role")
		if name := e.Str("policyVhost"); spaces[name] && !e.Bool("multiTenant") && (role == "normal" || role == "broker") {
			t.warn(e, "policyVhost", "without multiTenant, the clients of '%s' are not confined to its address space and can reach other tenants", name)
		}
	}
}

func queueOrPrefix(e *Entity) string {
	if e.IsTemplate() {
		return address.Plain(e.Str("prefix"))
	}
	return address.Plain(e.Str("name"))
}

// checkNesting finds a tenant whose name starts with all the words of another's. Prefixes and patterns treat '.' and '/'
// alike, so the shorter name's templates, link routes and address settings apply to both tenants. It also finds a name with a slash.
func (t *tenantCheck) checkNesting() {
	byWords, reported := map[string]string{}, map[string]bool{}
	names := slices.Sorted(maps.Keys(t.tenants))
	for _, name := range names {
		byWords[strings.ReplaceAll(name, "/", ".")] = name
	}
	for _, name := range names {
		words := strings.ReplaceAll(name, "/", ".") + "."
		for i := range len(words) {
			if outer, ok := byWords[words[:i]]; ok && words[i] == '.' && outer != name {
				t.warn(t.tenants[name], "", "the address space of tenant '%s' overlaps that of tenant '%s'; rename one of them", name, outer)
				reported[name], reported[outer] = true, true
			}
		}
	}
	for _, name := range names {
		if !reported[name] && strings.Contains(name, "/") {
			t.warn(t.tenants[name], "", "the name of tenant '%s' has a slash, so a wildcard in its address space can match topics outside it; rename it", name)
		}
	}
}

// checkQueue finds a queue, subscription or template that sends a tenant's messages to another tenant.
func (t *tenantCheck) checkQueue(e *Entity) {
	owner := t.tenantOf(queueOrPrefix(e))
	for _, attribute := range DestinationAttributes {
		if other := t.tenantOf(e.Str(attribute)); owner != "" && other != "" && other != owner {
			t.warn(e, attribute, "messages of tenant '%s' go to a queue of tenant '%s'", owner, other)
		}
	}
}

// tenantOf returns the tenant whose address space contains an address or prefix, or "".
func (t *tenantCheck) tenantOf(full string) string {
	if name, _, _ := strings.Cut(address.Plain(full), "/"); t.tenants[name] != nil {
		return name
	}
	return ""
}
