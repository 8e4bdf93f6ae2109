package policy

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"qdrouter/amqp/sasl"
	"qdrouter/internal/problem"
	"qdrouter/internal/ratelimit"
)

// A rateKey identifies a user for rate limits. Unauthenticated clients have no name, so those of one host count as one user.
type rateKey struct {
	vhost, user, host string
	forwarding        bool // the account is that of a tenant's forwardTo, whatever its users are called
}

func (k rateKey) String() string {
	if k.host != "" {
		return k.user + " at " + k.host
	}
	return k.user
}

// A rateAccount has the usage of a user in one group. It outlives the user's connections until that usage is paid for.
type rateAccount struct {
	*ratelimit.Account
	group       *group
	selectGroup func(*rules) *group
	connections int
}

// rateAccounts has the accounts of all vhosts. Users without limits have one too, so that a new limit reaches their connections.
type rateAccounts struct {
	byUser  map[rateKey][]*rateAccount // several, if a user's tokens select different groups
	sweepAt int                        // the size of byUser at which idle accounts are removed
}

// ofClient returns the account of a client in group g.
func (all *rateAccounts) ofClient(m *member, g *group) *rateAccount {
	key := rateKey{vhost: m.vhost.name, user: m.user}
	if m.user == "" || m.user == sasl.AnonymousUser {
		key.host = m.host.String()
	}
	return all.find(key, m.vhost, g, func(r *rules) *group { return r.groupOf(m.user, m.token) })
}

// ofConnector returns the account of the peer of a connector to hostPort.
func (all *rateAccounts) ofConnector(v *vhost, hostPort string) *rateAccount {
	return all.find(rateKey{vhost: v.name, user: groupConnector, host: hostPort}, v, v.rules.connector, func(r *rules) *group { return r.connector })
}

func (all *rateAccounts) find(key rateKey, v *vhost, g *group, selectGroup func(*rules) *group) *rateAccount {
	for _, a := range all.byUser[key] {
		if a.group.name == g.name {
			a.group, a.selectGroup = g, selectGroup
			a.SetLimits(g.rates, &v.delays)
			return a
		}
	}
	all.sweep()
	a := &rateAccount{Account: ratelimit.NewAccount(g.rates, &v.delays), group: g, selectGroup: selectGroup}
	all.byUser[key] = append(all.byUser[key], a)
	return a
}

func (all *rateAccounts) sweep() {
	if len(all.byUser) < all.sweepAt {
		return
	}
	inUse := map[rateKey][]*rateAccount{}
	for key, list := range all.byUser {
		if list = slices.DeleteFunc(list, func(a *rateAccount) bool { return a.connections == 0 && a.IsIdle() }); len(list) > 0 {
			inUse[key] = list
		}
	}
	all.byUser, all.sweepAt = inUse, 2*len(inUse)+64
}

// updateRates gives each account the limits that a new connection would get. One that would be refused keeps its limits.
func (p *Policy) updateRates() {
	for key, list := range p.rates.byUser {
		v := p.vhosts[key.vhost]
		if key.vhost == p.sites.name {
			v = p.sites
		}
		for _, a := range list {
			if !p.enabled && v != p.sites {
				a.SetLimits(new(ratelimit.Limits), new(ratelimit.Delays))
			} else if v != nil {
				a.group = cmp.Or(a.selectGroup(v.rules), a.group)
				a.SetLimits(a.group.rates, &v.delays)
			}
		}
	}
}

// RateStats describe the effect of a vhost's rate limits.
type RateStats struct {
	SlowedUsers map[string][]string // the settings for which each user is waiting, or just was
	Delays      map[string]int64    // by setting, how often users had to wait
}

// Rates returns the statistics of all vhosts, by name.
func (p *Policy) Rates() map[string]RateStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(map[string]RateStats, len(p.vhosts))
	vhosts := slices.Collect(maps.Values(p.vhosts))
	if p.roster.Load() != nil {
		vhosts = append(vhosts, p.sites)
	}
	for _, v := range vhosts {
		name := v.name
		all[name] = RateStats{map[string][]string{}, map[string]int64{}}
		for k := range ratelimit.Kinds {
			all[name].Delays[k.String()] = v.delays[k].Load()
		}
	}
	for key, list := range p.rates.byUser {
		var settings []string
		for _, a := range list {
			settings = append(settings, a.SlowedBy()...)
		}
		if s, exists := all[key.vhost]; exists && settings != nil {
			slices.Sort(settings)
			s.SlowedUsers[key.String()] = slices.Compact(settings)
		}
	}
	return all
}

// DetectProblems raises the users that a rate limit slows at this router.
func (p *Policy) DetectProblems(router string, raise problem.Raise) {
	for vhost, stats := range p.Rates() {
		for user, limits := range stats.SlowedUsers {
			raise(problem.RateLimit.New(problem.Warning, user+" of "+vhost, "User %s of vhost %s is slowed by %s at router %s", user, vhost, strings.Join(limits, " and "), router))
		}
	}
}
