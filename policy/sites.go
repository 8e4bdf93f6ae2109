package policy

import (
	"context"
	"fmt"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/router"
)

// This file gives the sites of a roster their rights (SEC 13.3). They are the users of a vhost that only the
// roster's listener selects, and that applies even if vhost policy is off.

// SetRoster replaces the sites that the router admits. r may be nil.
func (p *Policy) SetRoster(r *roster.Roster) {
	p.mu.Lock()
	maxMessageSize := p.maxMessageSize
	p.mu.Unlock()
	made, _ := compile(context.Background(), nil, config.SitesVhost(r), maxMessageSize) // only a host name could fail
	p.mu.Lock()
	defer p.mu.Unlock()
	p.roster.Store(r)
	for _, g := range made.groups {
		g.rights.AnswersRequests = true
		g.rights.IsHub = func(id string) bool { return p.roster.Load().IsHub(id) }
	}
	p.sites.rules = made
	p.updateRates()
	if p.changed != nil {
		p.changed()
	}
}

func isSite(o *router.Opening) bool { return o.Conn != nil && o.Conn.Granted.AdmitsSites }

// describeGroup names a group of a vhost in errors and log lines.
func describeGroup(e *config.Entity, name string) string {
	if e.Str("hostname") == config.SitesVhostName {
		return fmt.Sprintf("siteGroup '%s'", name)
	}
	return fmt.Sprintf("group '%s' of vhost '%s'", name, e.Str("hostname"))
}
