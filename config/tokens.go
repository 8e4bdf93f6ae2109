package config

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"qdrouter/internal/safetext"
)

func checkTokenIssuer(e *Entity) (errs []error) {
	refuse := func(attr, format string, args ...any) {
		errs = append(errs, attrErrorf(e.Type, attr, "Invalid value for '%s': %s", attr, fmt.Sprintf(format, args...)))
	}
	if strings.ContainsAny(e.Str("name"), ":,") {
		refuse("name", "it must not contain a colon or comma, because it becomes part of user and group names")
	}
	for _, attr := range []string{"issuer", "audience", "userClaim", "userPrefix", "jwksUrl", "jwksFile"} {
		if e.Has(attr) && e.Str(attr) == "" {
			refuse(attr, "it is empty")
		}
	}
	if e.Has("jwksFile") {
		for _, attr := range []string{"jwksUrl", "sslProfile", "fetchTokenFile"} {
			if e.Has(attr) {
				refuse(attr, "no keys are fetched if jwksFile is set")
			}
		}
		return errs
	}
	attr := "issuer"
	if e.Has("jwksUrl") {
		attr = "jwksUrl"
	}
	if u, err := url.Parse(e.Str(attr)); e.Str(attr) != "" && (err != nil || u.User != nil || !safetext.IsProtectedURL(u)) {
		refuse(attr, "the keys cannot be fetched from '%s': it must be an https URL, or an http URL on loopback, without a password", safetext.RedactURL(e.Str(attr)))
	}
	return errs
}

// checkTokenFile refuses a token in place of the name of its file, which management would show.
func checkTokenFile(e *Entity, attr string) []error {
	if path := e.Str(attr); safetext.RedactTokens(path) != path {
		return []error{attrErrorf(e.Type, attr, "Invalid value for '%s': it must be the name of a file, not the token", attr)}
	}
	return nil
}

// checkAlternatives refuses an entity that sets both attributes.
func checkAlternatives(e *Entity, attr, other string) []error {
	if e.Str(attr) != "" && e.Str(other) != "" {
		return []error{attrErrorf(e.Type, attr, "Invalid value for '%s': it cannot be combined with %s", attr, other)}
	}
	return nil
}

// checkTokenGroups returns why the items of a group's tokenGroups are invalid, or "".
func checkTokenGroups(items []string) string {
	for _, item := range items {
		if issuer, value, _ := strings.Cut(item, ":"); issuer == "" || value == "" {
			return fmt.Sprintf("policy key 'tokenGroups' item '%s' must be the name of a tokenIssuer, a colon, and a value of its groupsClaim", item)
		}
	}
	return ""
}

// IsSelectedByName reports whether a token of any issuer selects the group if its groups claim has the group's name.
func (g *VhostGroup) IsSelectedByName() bool {
	return !g.Has("tokenGroups") && g.Name != "$default" && g.Name != "$connector"
}

// groupIssuers returns the tokenIssuer sections whose tokens select groups.
func (c *Config) groupIssuers() []*Entity {
	return slices.DeleteFunc(slices.Clone(c.Of("tokenIssuer")), func(e *Entity) bool { return e.Str("groupsClaim") == "" })
}

// tokenWarnings returns the ways in which tokens probably give other rights than the author intended.
func (c *Config) tokenWarnings() (problems []*Problem) {
	note := func(e *Entity, attr, format string, args ...any) {
		problems = append(problems, e.Problem(attr, "", fmt.Sprintf(format, args...)))
	}
	forClients, choosesVhost := map[string]bool{}, false
	for _, e := range c.Of("listener") {
		if name := e.Str("tokenIssuer"); name != "" && e.Str("role") != "inter-router" {
			forClients[name], choosesVhost = true, choosesVhost || e.Str("policyVhost") == ""
		}
	}
	for _, e := range c.Of("listener") {
		if e.Str("role") == "inter-router" && forClients[e.Str("tokenIssuer")] {
			note(e, "tokenIssuer", "any client with a token can join as a router, to which no policy applies: use a tokenIssuer with an audience for routers only")
		}
	}
	issuers := c.groupIssuers()
	if !c.Policy().Bool("enableVhostPolicy") {
		for _, e := range issuers {
			note(e, "groupsClaim", "it is ignored, and every token has all rights, unless enableVhostPolicy of the policy section is yes")
		}
		return problems
	}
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
			case other != "" && choosesVhost:
				note(e, "groups", "'%s' admits the same tokens as the group of that name in vhost '%s': set tokenGroups to separate them", g.Name, other)
			default:
				vhostOf[g.Name] = e.Str("hostname")
			}
		}
	}
	return problems
}
