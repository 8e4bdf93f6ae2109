package server

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/bearer"
	"qdrouter/policy"
	"qdrouter/router"
)

// A ListenerAccess says, for qdrouterd --check, who may use a listener.
type ListenerAccess struct{ Listener, Connect, Manage string }

// DescribeAccess returns who may connect to each listener of a configuration that has passed [Check], and
// who may manage the router through it (SEC 10).
func DescribeAccess(cfg *config.Config) (list []ListenerAccess) {
	p, _ := newPolicy(cfg, nil)
	for _, l := range summarizeListeners(cfg, p) {
		list = append(list, ListenerAccess{fmt.Sprintf("%s (role %s)", hostPort(l.e), l.e.Str("role")), l.connect(), l.manage()})
	}
	return list
}

// sharedLoginWarnings returns a warning for each listener for routers that refuses its own passwords or tokens.
func sharedLoginWarnings(cfg *config.Config) (remarks []*config.Problem) {
	if cfg.Policy().Bool("enableVhostPolicy") || !slices.ContainsFunc(cfg.Of("listener"), (*config.Entity).IsForRouters) {
		return nil
	}
	for _, l := range summarizeListeners(cfg, nil) {
		if refused := l.sharedLogins(); refused != "" {
			remarks = append(remarks, l.e.Problem("", "", hostPort(l.e)+" "+refused))
		}
	}
	return remarks
}

// summarizeListeners returns nothing if the SASL configuration cannot be loaded. p may be nil.
func summarizeListeners(cfg *config.Config, p *policy.Policy) (all []listenerSummary) {
	s := &Server{cfg: cfg, policy: p} // it never runs
	if s.sasl, _, _ = loadSASL(cfg); s.sasl == nil {
		return nil
	}
	profiles := profilesOf(cfg)
	for _, e := range cfg.Of("listener") {
		plan, _ := planListener(e, s.sasl, nil, profiles)
		l := listenerSummary{s: s, e: e, plan: plan, terms: s.termsOf(e, &plan)}
		if p != nil && p.IsEnabled() && e.Str("role") != "inter-router" {
			l.policy = p
		}
		s.terms.put(l.terms)
		all = append(all, l)
	}
	return all
}

type listenerSummary struct {
	s      *Server
	e      *config.Entity
	plan   listenerPlan
	terms  *terms
	policy *policy.Policy // nil unless vhost policy applies to the listener
}

const ownAccountText = "root and the router's account, on loopback and without a login (a local proxy that runs as one of them passes that right on to its clients)"

func (l listenerSummary) connect() string {
	e, settings := l.e, l.plan.settings
	who := "any client, without a login"
	switch {
	case l.plan.websocketRefusal != "" && !e.Bool("console"):
		return "HTTP clients only"
	case e.Has("cluster") && l.plan.profile != nil:
		return "the members of the cluster"
	case e.IsOfRoster():
		return "the sites that the shared file lists"
	case e.Str("sslProfile") == config.HubsProfile:
		return "routers that have the hubs' key"
	case e.IsForRouters() && l.policy == nil && len(e.Managers()) > 0:
		who = "as a router, " + describeUsers(e.Managers())
	case l.sharedLogins() != "":
		who = "as a router, any user who logs in, except with a password or token that is valid for applications"
	case e.IsForRouters() && settings.AuthenticatePeer && l.policy == nil && l.s.policy != nil && l.s.policy.IsEnabled():
		who = "as a router, any user who logs in and whom no policy group restricts"
	case e.IsForRouters() && settings.AuthenticatePeer:
		who = "as a router, any user who logs in"
	case e.IsForRouters() && e.InvitesAnonymous():
		who = "as a router, any peer, without a login"
	case e.IsForRouters() && e.TrustsOwnAccount():
		return "as a router, only " + ownAccountText
	case e.IsForRouters():
		return "no router: set up a login, or set authenticatePeer to no"
	case settings.AuthenticatePeer:
		who = "any user who logs in"
	}
	who += map[bool]string{true: ", from this machine", false: ", from any machine"}[e.OnLoopback()]
	if settings.RequireSSL || settings.RequireEncryption {
		who += ", with TLS"
	}
	if l.policy != nil {
		who += ", if the policy admits it"
	}
	return who
}

// sharedLogins says which logins a listener for routers refuses because applications have them too, or returns "".
func (l listenerSummary) sharedLogins() string {
	if !l.e.IsForRouters() || len(l.e.Managers()) > 0 || !l.plan.settings.AuthenticatePeer || l.s.cfg.Policy().Bool("enableVhostPolicy") {
		return ""
	}
	var kinds []string
	passwords, tokens := l.s.sasl.Accepts(l.plan.settings)
	o := l.terms.options
	if o.SASL, o.Authenticated = sasl.Plain, true; passwords && l.s.isApplicationsLogin(l.terms, &o) {
		kinds = append(kinds, "passwords")
	}
	if o.Token = new(bearer.Login); tokens && l.s.isApplicationsLogin(l.terms, &o) {
		kinds = append(kinds, "tokens")
	}
	if len(kinds) == 0 {
		return ""
	}
	return "refuses routers' " + strings.Join(kinds, " and ") + ", because applications can log in with them too: list the routers' accounts in managers"
}

func (l listenerSummary) manage() string {
	e := l.e
	switch {
	case e.IsOfRoster():
		return "no site"
	case e.Str("role") == "broker", !servesAMQP(e):
		return "no client"
	case l.policy == nil && e.Str("role") == "edge" && e.Bool("multiTenant"):
		return "no site"
	case l.policy == nil && e.IsForRouters():
		return "every router that connects"
	case l.policy == nil && slices.Contains(e.Managers(), "*"):
		return "every client that connects"
	}
	var who []string
	if users := slices.DeleteFunc(e.Managers(), func(user string) bool { return !l.canManageAs(user) }); len(users) > 0 {
		who = append(who, describeUsers(users))
	}
	who = append(who, l.managingGroups()...)
	if e.Bool("multiTenant") && !e.IsForRouters() {
		who = append(who, "a tenant that may use its whole address space, within that space")
	}
	if e.TrustsOwnAccount() && l.canManageAs(sasl.AnonymousUser) {
		who = append(who, ownAccountText)
	}
	switch {
	case l.policy != nil && e.Str("role") == "edge":
		return cmp.Or(strings.Join(who, "; "), "no site: that needs a group with managementScope network or router, allowDynamicSource and $management among its targets")
	case l.policy != nil:
		return cmp.Or(strings.Join(who, "; "), "no client: that needs a group with managementScope, allowDynamicSource and $management among its targets")
	case len(who) == 0:
		return "no client, but all have read-only access: set managers, or add a listener with host: 127.0.0.1 and authenticatePeer: no"
	}
	return strings.Join(who, "; ") + "; other clients have read-only access"
}

// canManageAs reports whether a user who has a grant can connect to the listener and make a change. Under a
// policy, that depends on the group in the vhost that the tools get.
func (l listenerSummary) canManageAs(user string) bool {
	isAnonymous, settings := user == sasl.AnonymousUser, l.plan.settings
	passwords, tokens := l.s.sasl.Accepts(settings)
	hasLogin := passwords || tokens || settings.SASLPlugin != "" || strings.Contains(strings.ToUpper(settings.SASLMechanisms), sasl.External)
	switch {
	case user == "*":
		return l.policy == nil || slices.ContainsFunc(l.policy.Groups(l.e.Str("policyVhost")), func(r *router.Rights) bool { return l.reachesAgent(r, "") })
	case isAnonymous && settings.AuthenticatePeer, !isAnonymous && !hasLogin:
		return false
	case l.policy == nil:
		return true
	}
	rights := l.policy.RightsOf(cmp.Or(l.e.Str("policyVhost"), l.e.Str("host")), user)
	return (rights == nil && tokens && !isAnonymous) || (rights != nil && l.reachesAgent(rights, user)) // a token may select a group
}

// reachesAgent reports whether a user of a group can change the router through the listener, given a grant.
func (l listenerSummary) reachesAgent(r *router.Rights, user string) bool {
	isSiteWithoutScope := l.e.Str("role") == "edge" && policy.SiteScope(r, l.e.Bool("multiTenant")) == access.None
	return r.ReachesAgent(user) && !isSiteWithoutScope
}

func describeUsers(managers []string) string {
	if slices.Contains(managers, "*") {
		return "any peer"
	}
	var parts []string
	if users := slices.DeleteFunc(slices.Clone(managers), func(user string) bool { return user == sasl.AnonymousUser }); len(users) > 0 {
		parts = append(parts, "the users '"+strings.Join(users, "', '")+"'")
	}
	if slices.Contains(managers, sasl.AnonymousUser) {
		parts = append(parts, "peers without a login")
	}
	return strings.Join(parts, " and ")
}

// managingGroups names the groups that the listener's peers can be in, and that may change the router.
func (l listenerSummary) managingGroups() (names []string) {
	if l.policy == nil {
		return nil
	}
	for _, r := range l.policy.Groups(l.e.Str("policyVhost")) {
		if (r.NamesManagement || (r.ListsAgent && l.e.Str("role") != "edge")) && l.reachesAgent(r, "") {
			names = append(names, r.Group)
		}
	}
	return names
}
