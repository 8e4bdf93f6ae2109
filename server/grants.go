package server

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/transport"
)

// This file gives a listener's connections the rights that its section grants, and decides who may join
// as a router (SEC 10).

// The terms of a listener are the settings that decide on its peers' rights.
type terms struct {
	options    router.ConnOptions
	ownAccount bool                     // the listener recognizes the router's own account
	servesAMQP bool                     // false for a listener that has only probes, metrics and files
	passwords  bool                     // the listener takes passwords
	profile    func() *security.Profile // nil without TLS
}

// listenerTerms holds the terms of the present listeners. The router's core reads them, so no other
// lock is taken under mu.
type listenerTerms struct {
	mu         sync.Mutex
	byIdentity map[string]*terms
}

// applyTerms adds the grants of a new listener to its plan, and applies them to the open connections of
// a listener that it replaces.
func (s *Server) applyTerms(e *config.Entity, p *listenerPlan) {
	s.terms.put(s.termsOf(e, p))
	s.router.ReviewAdmissions()
}

// termsOf adds a listener's grants to its plan, and returns its terms.
func (s *Server) termsOf(e *config.Entity, p *listenerPlan) *terms {
	identity, _ := config.Identity(e, nil)
	p.options.Granted = router.ListenerGrants{
		Listener: identity, NeedsLogin: p.settings.AuthenticatePeer, NeedsTLS: p.settings.RequireSSL || p.settings.RequireEncryption,
		Managers: e.Managers(), Anonymous: e.InvitesAnonymous(), UserIDProxy: e.Bool("allowUserIdProxy"), AdmitsSites: e.IsOfRoster(),
		Mechanisms: strings.Fields(strings.ToUpper(p.settings.SASLMechanisms)), Profile: p.settings.SSLProfile, Issuer: p.settings.TokenIssuer, Plugin: p.settings.SASLPlugin,
	}
	p.options.Granted.Origins, _ = e.AllowedOrigins()                                        // validated with the configuration
	if (e.Has("cluster") && p.profile != nil) || e.Str("sslProfile") == config.HubsProfile { // its TLS admits only the members or hubs
		p.options.Granted.Managers = []string{"*"}
	}
	if e.Str("role") == "broker" { // managers has no effect there, so it must not admit anybody to a replicationSource
		p.options.Granted.Managers = nil
	}
	passwords, _ := s.sasl.Accepts(p.settings)
	return &terms{p.options, e.TrustsOwnAccount(), servesAMQP(e), passwords || p.settings.SASLPlugin != "", p.profile}
}

func servesAMQP(e *config.Entity) bool {
	return !isHTTP(e) || e.Bool("websockets") || e.Bool("console")
}

func (l *listenerTerms) put(t *terms) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byIdentity == nil {
		l.byIdentity = map[string]*terms{}
	}
	l.byIdentity[t.options.Granted.Listener] = t
}

func (l *listenerTerms) remove(identity string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byIdentity, identity)
}

func (l *listenerTerms) all() []*terms {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.byIdentity))
}

// of returns the terms of a connection's listener, or of the one that has taken its name or address. It
// returns nil if there is none.
func (l *listenerTerms) of(o *router.ConnOptions) *terms {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.byIdentity[o.Granted.Listener]; t != nil || o.Granted.Listener == "" {
		return t
	}
	for _, identity := range slices.Sorted(maps.Keys(l.byIdentity)) {
		t := l.byIdentity[identity]
		if (o.Name != "" && t.options.Name == o.Name) || (t.options.Listener == o.Listener && !strings.HasSuffix(o.Listener, ":0")) {
			return t
		}
	}
	return nil
}

// admitPeer implements [router.Options.Admit]: it applies the listener's terms, and then the policy.
func (s *Server) admitPeer(o *router.Opening) router.Admission {
	if told, why := s.listenerRefusalOf(o); told != "" {
		return router.Admission{Refused: told + why, Told: &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: told}}
	}
	a := s.policy.Admit(o)
	byPolicy := a.Review
	a.Review = func() (string, *router.Rights) {
		if told, why := s.listenerRefusalOf(o); told != "" {
			return told + why, nil
		}
		return byPolicy()
	}
	return a
}

// listenerRefusalOf returns why a peer cannot have the rights with which it has connected: the text that it
// may be told, and the details for the log. told is "" if it can.
func (s *Server) listenerRefusalOf(o *router.Opening) (told, why string) {
	now := *o.Conn
	t := s.terms.of(o.Conn)
	if t == nil { // a connector's peer, or the listener is deleted (CFG L7)
		t = &terms{options: now, ownAccount: true}
	}
	now.Granted, now.OwnAccount = t.options.Granted, now.OwnAccount && t.ownAccount
	switch was, is := o.Conn, &t.options; {
	case !o.Incoming:
		return "", ""
	case was.Role != is.Role, was.PolicyVhost != is.PolicyVhost, was.MultiTenant != is.MultiTenant, was.Granted.AdmitsSites != is.Granted.AdmitsSites,
		!was.HasLoggedIn() && is.Granted.NeedsLogin && !was.Granted.NeedsLogin,
		!was.Encrypted && is.Granted.NeedsTLS && !was.Granted.NeedsTLS,
		!keepsLogin(was, &is.Granted),
		was.IsManager() != now.IsManager(),
		was.HasLoggedIn() && was.Granted.UserIDProxy != is.Granted.UserIDProxy:
		return "the listener's settings have changed", ""
	case !now.Role.OfRouters(), now.IsManager():
		return "", ""
	case !now.HasLoggedIn() && !now.Granted.Anonymous:
		return "this listener admits routers of other accounts and machines only with a login: set one up, or give the listener authenticatePeer: no", ""
	case now.Granted.AdmitsSites, now.Role == router.RoleEdge && s.policy.IsEnabled(): // the peer gets the rights of its group
		return "", ""
	case len(now.Granted.Managers) > 0:
		return fmt.Sprintf("a router has all rights, and the user %s is not among the listener's managers", now.User), ""
	case !now.HasLoggedIn(), now.Granted.Anonymous && !now.Granted.NeedsLogin: // any peer may join without a login
		return "", ""
	case !s.policy.IsEnabled() && s.isApplicationsLogin(t, &now):
		return fmt.Sprintf("a router has all rights, and applications log in like the user %s: list the routers' accounts in the listener's managers", now.User), ""
	}
	if group, isListed := s.policy.RestrictingGroup(o); group != "" && (isListed || s.isPolicyLogin(t, &now)) {
		return fmt.Sprintf("a router has all rights, but the policy restricts the user %s: use another account, or list it in the listener's managers", now.User), " (" + group + ")"
	}
	return "", ""
}

// keepsLogin reports whether a listener's later section still takes the way in which a peer has got in.
func keepsLogin(o *router.ConnOptions, is *router.ListenerGrants) bool {
	was := &o.Granted
	isRemoved := func(origin string) bool {
		return !slices.Contains(is.Origins, origin) && !slices.Contains(is.Origins, "*")
	}
	switch {
	case o.SASL != "" && len(is.Mechanisms) > 0 && !slices.Contains(is.Mechanisms, o.SASL) && !slices.Equal(was.Mechanisms, is.Mechanisms):
		return false
	case o.Token != nil:
		return was.Issuer == is.Issuer
	case o.HasLoggedIn() && o.SASL != sasl.External:
		return was.Plugin == is.Plugin
	case o.IsRelayed && slices.ContainsFunc(was.Origins, isRemoved):
		return false
	}
	return o.SASL != sasl.External || was.Profile == is.Profile
}

// sharesLogin reports whether the credentials with which a peer has logged in at the listener t are valid at
// another listener too.
func (t *terms) sharesLogin(o *router.ConnOptions, other *terms) bool {
	switch {
	case o.Token != nil:
		return other.options.Granted.Issuer == t.options.Granted.Issuer
	case o.SASL == sasl.External:
		return t.profile != nil && other.profile != nil && t.profile().SharesCA(other.profile())
	}
	return other.passwords && other.options.Granted.Plugin == t.options.Granted.Plugin
}

// isPolicyLogin reports whether a router's credentials are also valid at a listener to which the policy applies.
func (s *Server) isPolicyLogin(t *terms, o *router.ConnOptions) bool {
	return slices.ContainsFunc(s.terms.all(), func(other *terms) bool {
		return other.options.Role != router.RoleInterRouter && t.sharesLogin(o, other)
	})
}

// isApplicationsLogin reports whether a router's token or password is also valid at a listener that requires
// a login from applications. Certificates and Cyrus databases do not count, because files of Qpid Dispatch
// share them on purpose.
func (s *Server) isApplicationsLogin(t *terms, o *router.ConnOptions) bool {
	if o.Token == nil && (o.SASL == sasl.External || t.options.Granted.Plugin != "" || !s.sasl.HasUsersFile()) {
		return false
	}
	return slices.ContainsFunc(s.terms.all(), func(other *terms) bool {
		asClient := router.ConnOptions{Security: o.Security, Granted: other.options.Granted}
		return !other.options.Role.OfRouters() && other.servesAMQP && asClient.Granted.NeedsLogin && !asClient.IsListed() && t.sharesLogin(o, other)
	})
}

// ownAccountTest returns the function with which a listener recognizes root and the router's own
// account, or nil if it must not.
func (s *Server) ownAccountTest(e *config.Entity) func(net.Conn) bool {
	switch {
	case !e.TrustsOwnAccount():
		return nil
	case s.opts.Network != nil: // its peers are in this process
		return func(nc net.Conn) bool { return numericAddr(nc.RemoteAddr()).Addr().IsLoopback() }
	}
	return transport.IsOwnAccount
}
