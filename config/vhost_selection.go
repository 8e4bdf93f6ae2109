package config

import "fmt"

// selectableVhosts returns the names of the vhosts whose policy can apply to the connections of a listener or connector (CFG P5, P12).
func (c *Config) selectableVhosts(e *Entity, vhosts *Vhosts, all []string) []string {
	name, role := e.Str("policyVhost"), e.Str("role")
	switch {
	case role == "inter-router", e.Type.Name == "connector" && (name == "" || role == "edge"):
		return nil
	case name == "":
		return all
	}
	if host, found := vhosts.Find(name); found {
		return []string{host}
	}
	return []string{c.Policy().Str("defaultVhost")}
}

// unselectedVhostWarnings returns a warning for each vhost that applies to no connection, because the listeners name other vhosts.
func (c *Config) unselectedVhostWarnings(vhosts *Vhosts, byName map[string]*Entity) (problems []*Problem) {
	selected, hasClients := map[string]bool{}, false
	for _, e := range c.Entities {
		isListener := e.Type.Name == "listener" && c.admitsUsers(e)
		if !isListener && e.Type.Name != "connector" {
			continue
		}
		if isListener && e.Str("policyVhost") == "" {
			return nil
		}
		for _, host := range c.selectableVhosts(e, vhosts, nil) {
			selected[host] = true
			hasClients = hasClients || (isListener && byName[host] != nil)
		}
	}
	for _, e := range c.Of("vhost") {
		if host := e.Str("hostname"); hasClients && !selected[host] {
			problems = append(problems, e.Problem("hostname", "", fmt.Sprintf("no listener can select the vhost '%s', so it restricts no client: "+
				"each listener's policyVhost names another vhost", host)))
		}
	}
	return problems
}

// admitsUsers reports whether a listener has peers to which policy applies. One for routers, or only for public HTTP pages, has none.
func (c *Config) admitsUsers(l *Entity) bool {
	onlyPublicPages := l.Bool("http") && !l.Bool("websockets") && !l.Bool("console") && !l.Bool("multiTenant") &&
		!l.RequiresLogin(hasUsersFile(c.Entities))
	return l.Str("role") != "inter-router" && !onlyPublicPages
}
