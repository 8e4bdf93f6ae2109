package policy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/internal/bearer"
	"qdrouter/internal/ratelimit"
	"qdrouter/router"
)

// A Policy admits or refuses the connections of one router. Its methods may be called from any goroutine.
type Policy struct {
	log    router.Logger
	lookup lookup

	denials router.Denials                // totals over all vhosts
	roster  atomic.Pointer[roster.Roster] // the one that sites is compiled from

	mu sync.Mutex // guards the fields below; never held while blocking
	settings
	enabled bool // vhost policy is enforced
	names   *config.Vhosts
	vhosts  map[string]*vhost // by hostname
	sites   *vhost            // of the roster's sites
	rates   rateAccounts
	changed func() // see OnChange
}

// OnChange makes each later change call f, which must not block.
func (p *Policy) OnChange(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed = f
}

// settings are the attributes of the policy section.
type settings struct {
	enables        func(hasVhosts bool) bool // see [config.Entity.EnablesVhosts]
	patterns       bool                      // vhost names are patterns
	defaultVhost   string
	maxMessageSize int64
}

func settingsOf(section *config.Entity) settings {
	return settings{
		enables: section.EnablesVhosts, patterns: section.Bool("enableVhostNamePatterns"),
		defaultVhost: section.Str("defaultVhost"), maxMessageSize: section.Int("maxMessageSize"),
	}
}

// A vhost holds the open connections and counters of a virtual host, which survive a change of its rules.
type vhost struct {
	name    string
	rules   *rules
	denials router.Denials
	delays  ratelimit.Delays

	approved, denied, current int64
	byUser                    map[string]map[*member]struct{}
	byHost                    map[netip.Addr]map[*member]struct{}

	rateUsers        int64 // how many rate accounts of clients have a connection
	forwardingShares int64 // the number of users for which the rates of forwarding were last set
}

// A member is a connection that a vhost has admitted.
type member struct {
	vhost *vhost
	user  string
	host  netip.Addr
	from  string           // host and port
	token *bearer.Identity // of the login, or nil
	rates *rateAccount
}

// lookupTimeout limits the time that a change of vhosts spends resolving host names.
const lookupTimeout = 10 * time.Second

// New returns the policy of a configuration; log may be nil. The error joins a *config.Problem for each vhost with a host name that
// cannot be resolved.
func New(cfg *config.Config, log router.Logger) (*Policy, error) {
	p := &Policy{log: log, lookup: lookupHost, names: config.NewVhosts(false), vhosts: map[string]*vhost{}}
	p.sites = p.newVhost(config.SitesVhostName)
	p.SetRoster(nil)
	commit, err := p.Change(cfg.Policy(), nil, cfg.Of("vhost"))
	if err != nil {
		return nil, err
	}
	commit()
	return p, nil
}

func lookupHost(ctx context.Context, name string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", name)
}

// Change prepares to remove the vhosts in gone, to add those in come, and to replace the policy section unless section is nil. A
// vhost is updated by listing its hostname in both. commit applies all of this at once; no other change may happen in between. On
// error nothing has changed, and the error joins a *config.Problem for each refused vhost.
func (p *Policy) Change(section *config.Entity, gone, come []*config.Entity) (commit func(), err error) {
	p.mu.Lock()
	is, names := p.settings, p.names
	if section != nil {
		is = settingsOf(section)
	}
	if is.patterns != p.patterns || is.maxMessageSize != p.maxMessageSize { // these settings affect every vhost
		gone, come = p.includeUnchanged(gone, come)
	}
	if is.patterns != p.patterns {
		names = config.NewVhosts(is.patterns)
	}
	p.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	var errs []error
	made := make([]*rules, 0, len(come))
	for _, e := range come {
		r, err := p.compile(ctx, e, is.maxMessageSize)
		if err != nil {
			errs = append(errs, policyProblem(e, err))
			continue
		}
		made = append(made, r)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(errs) == 0 { // check the names for conflicts, then undo
		updateNames(names, gone, come, &errs)()
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		isRunning := p.enables != nil
		p.settings, p.names = is, names
		updateNames(names, gone, come, new([]error)) // cannot fail: checked above
		p.replaceRules(gone, made)
		p.setEnabled(p.enables(len(p.vhosts) > 0), isRunning)
		p.updateRates()
		if p.changed != nil {
			p.changed()
		}
	}, nil
}

// setEnabled also logs a change in a running router, because adding or removing a vhost can cause it. The caller holds p.mu.
func (p *Policy) setEnabled(enabled, isRunning bool) {
	switch {
	case !isRunning, enabled == p.enabled:
	case enabled:
		p.logf(router.Warning, "Vhost policy is now enforced: a client that no vhost admits is refused, unless enableVhostPolicy is no")
	default:
		p.logf(router.Warning, "Vhost policy is no longer enforced, because there is no vhost or enableVhostPolicy is no")
	}
	p.enabled = enabled
}

// includeUnchanged extends a change so that it also rebuilds every vhost that it did not mention.
func (p *Policy) includeUnchanged(gone, come []*config.Entity) (allGone, allCome []*config.Entity) {
	goes := map[string]bool{}
	for _, e := range gone {
		goes[e.Str("hostname")] = true
	}
	for _, name := range slices.Sorted(maps.Keys(p.vhosts)) {
		if !goes[name] {
			e := p.vhosts[name].rules.entity
			gone, come = append(gone[:len(gone):len(gone)], e), append(come[:len(come):len(come)], e)
		}
	}
	return gone, come
}

func (p *Policy) compile(ctx context.Context, e *config.Entity, maxMessageSize int64) (*rules, error) {
	warnings, err := config.CheckVhost(e)
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		if e.File != "" {
			break // already logged when the file was read
		}
		p.logf(router.Warning, "%s", w.Text)
	}
	return compile(ctx, p.lookup, e, maxMessageSize)
}

func policyProblem(e *config.Entity, why error) error {
	return e.Problem("", "PolicyError", why.Error())
}

// updateNames removes the names of gone and adds those of come, appending conflicts to errs. It returns a function that undoes
// this.
func updateNames(names *config.Vhosts, gone, come []*config.Entity, errs *[]error) (undo func()) {
	var removed, added []*config.Entity
	for _, e := range gone {
		if host, ok := names.Host(e.Str("hostname")); ok && host == e.Str("hostname") {
			names.Remove(e)
			removed = append(removed, e)
		}
	}
	for _, e := range come {
		if err := names.Add(e); err != nil {
			*errs = append(*errs, policyProblem(e, err))
			continue
		}
		added = append(added, e)
	}
	return func() {
		for _, e := range added {
			names.Remove(e)
		}
		for _, e := range removed {
			_ = names.Add(e) // cannot fail: it was present before
		}
	}
}

// replaceRules deletes the vhosts in gone and installs the new rules. A vhost that is in both keeps its connections and counters.
func (p *Policy) replaceRules(gone []*config.Entity, made []*rules) {
	was := map[string]*vhost{}
	for _, e := range gone {
		host := e.Str("hostname")
		was[host] = p.vhosts[host]
		delete(p.vhosts, host)
	}
	for _, r := range made {
		host := r.entity.Str("hostname")
		v, verb := was[host], "Updated"
		if v == nil {
			v, verb = p.newVhost(host), "Created"
		}
		v.rules = r
		p.vhosts[host] = v
		p.logf(router.Info, "%s policy rules for vhost %s", verb, host)
	}
}

func (p *Policy) newVhost(name string) *vhost {
	v := &vhost{name: name, byUser: map[string]map[*member]struct{}{}, byHost: map[netip.Addr]map[*member]struct{}{}}
	v.denials.Of = &p.denials
	return v
}

func (p *Policy) logf(level router.Level, format string, args ...any) {
	if p.log != nil && p.log.Enabled("POLICY", level) {
		p.log.Log("POLICY", level, fmt.Sprintf(format, args...))
	}
}

// Stats are the counters of a vhost (CFG P25).
type Stats struct {
	Vhost                                         string
	Approved, Denied, Current                     int64               // connections
	ByUser, ByHost                                map[string][]string // host and port of each open connection
	Sessions, Senders, Receivers, MaxMessageSizes int64               // denied
}

// Denied returns the numbers of sessions, links and messages that were denied to admitted connections, over all vhosts.
func (p *Policy) Denied() (sessions, links, messages int64) {
	d := &p.denials
	return d.Sessions.Load(), d.Senders.Load() + d.Receivers.Load(), d.Messages.Load()
}

// Vhosts returns the counters of all vhosts, by name.
func (p *Policy) Vhosts() []Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]Stats, 0, len(p.vhosts))
	for _, name := range slices.Sorted(maps.Keys(p.vhosts)) {
		v := p.vhosts[name]
		d := &v.denials
		s := Stats{
			Vhost: name, Approved: v.approved, Denied: v.denied, Current: v.current,
			ByUser: make(map[string][]string, len(v.byUser)), ByHost: make(map[string][]string, len(v.byHost)),
			Sessions: d.Sessions.Load(), Senders: d.Senders.Load(), Receivers: d.Receivers.Load(), MaxMessageSizes: d.Messages.Load(),
		}
		for user, members := range v.byUser {
			s.ByUser[user] = peers(members)
		}
		for host, members := range v.byHost {
			s.ByHost[host.String()] = peers(members)
		}
		list = append(list, s)
	}
	return list
}

func peers(members map[*member]struct{}) []string {
	list := make([]string, 0, len(members))
	for m := range members {
		list = append(list, m.from)
	}
	slices.SortFunc(list, strings.Compare)
	return list
}
