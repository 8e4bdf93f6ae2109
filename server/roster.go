package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"regexp"
	"slices"
	"sync/atomic"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/security/certs"
	"qdrouter/security/routerkey"
	"qdrouter/transport"
)

// This file makes a router admit the hubs and sites that its roster lists (SEC 13).

// A rosterState has what the handshakes of a hub or site read.
type rosterState struct {
	sites         atomic.Pointer[roster.Roster] // nil unless the router is a hub that its shared text lists
	hubKeys       atomic.Pointer[[]string]      // the fingerprints of the keys that the router accepts from a hub
	isHub, isSite atomic.Bool
}

// Sites returns the roster whose sites the router admits, or nil if it is not a hub of one.
func (s *Server) Sites() *roster.Roster { return s.roster.sites.Load() }

// HubStatus returns the key that the router presents as a hub, and the edge routers whose uplinks have outdated rights.
func (s agentServer) HubStatus() (key string, outdated []string) {
	if p := s.profiles.get(config.SitesProfile); p != nil && s.roster.isHub.Load() {
		key = p.OwnKey()
	}
	return key, s.router.OutdatedEdges()
}

// SetRoster gives the router the key of a roster section. e is nil if the section is removed.
func (s agentServer) SetRoster(e *config.Entity) {
	s.profiles.setKeys(e, s.checkHubKey, func(key, _ string) error {
		_, err := s.siteWithKey(key)
		return err
	})
}

// checkHubKey returns an error unless a peer's key is one of the hubs'. A hub always accepts its own, so that a
// cluster can form before it has a roster.
func (s *Server) checkHubKey(key, own string) error {
	if listed := s.roster.hubKeys.Load(); (listed != nil && slices.Contains(*listed, key)) || (key == own && s.roster.isHub.Load()) {
		return nil
	}
	return fmt.Errorf("the key %s"+problem.WrongHubKey, key)
}

func (s *Server) siteWithKey(key string) (*roster.Site, error) {
	if site := s.Sites().SiteWithKey(key); site != nil {
		return site, nil
	}
	return nil, fmt.Errorf(problem.UnlistedSite+"key %s", key)
}

// siteOf returns the site that a verified certificate logs in.
func (s *Server) siteOf(p *security.Profile, c *x509.Certificate) (*roster.Site, error) {
	if p.HasKey() {
		return s.siteWithKey(routerkey.Fingerprint(c))
	}
	user, _ := p.User(c)
	if site := s.Sites().SiteWithUser(user); site != nil {
		return site, nil
	}
	return nil, fmt.Errorf(problem.UnlistedSite+"user '%.200s', from the certificate of %.200s", user, certs.Shown(c))
}

// unlistedLogin matches the key or the user in the errors of siteWithKey and siteOf.
var unlistedLogin = regexp.MustCompile(problem.UnlistedSite + `(?:key (SHA256:[\w+/-]+)|user '(.+?)', from)`)

// isRefusalOfListedSite reports whether an incident is the refusal of a login that the roster has admitted since.
// A new site usually starts before its line is applied.
func (s *Server) isRefusalOfListedSite(p problem.Problem) bool {
	if p.Kind != problem.HandshakeFailed {
		return false
	}
	m := unlistedLogin.FindStringSubmatch(p.Text)
	return m != nil && cmp.Or(s.Sites().SiteWithKey(m[1]), s.Sites().SiteWithUser(m[2])) != nil
}

// admitOnlySites makes the roster's listener refuse the handshake of any other peer. A site's user is its
// name, and its connection lasts only while its login belongs to that name.
func (s *Server) admitOnlySites(in *transport.Incoming, profile func() *security.Profile) {
	nameOf := func(c *x509.Certificate) (string, error) {
		site, err := s.siteOf(profile(), c)
		if err != nil {
			return "", err
		}
		return site.Name, nil
	}
	in.TLS = func() (*tls.Config, error) {
		settings, err := profile().Server(true)
		return withVerification(settings, func(state tls.ConnectionState) error {
			_, err := nameOf(state.PeerCertificates[0])
			return err
		}), err
	}
	in.User = func(c *x509.Certificate) (string, rune) {
		name, _ := nameOf(c) // SASL refuses an empty name
		return name, 0
	}
	in.Secured = func(nc net.Conn, state tls.ConnectionState) {
		admitted, _ := nameOf(state.PeerCertificates[0])
		presented := profile().OwnKey()
		s.certified.addListed(nc, state, profile, func() error {
			switch name, err := nameOf(state.PeerCertificates[0]); {
			case err != nil:
				return err
			case name != admitted:
				return fmt.Errorf("the login of the site %s now belongs to the site %s", admitted, name)
			case presented != "" && !s.Sites().HasHubKey(presented) && presented != profile().OwnKey():
				// The site trusts the former key until it has connected with a listed one.
				return fmt.Errorf("the site %s has connected with a former key of the hubs", admitted)
			}
			return nil
		})
	}
}

// applyRoster admits the hubs and sites of the configuration in force, and cuts off those that have left it.
// The caller holds s.reloading.
func (s *Server) applyRoster(cfg *config.Config) {
	listed := cfg.Shared.Roster()
	keys := listed.HubKeys()
	if cfg.IsSite() {
		keys = slices.Concat(keys, s.uplinks.provenFor(cfg.Roster()).Keys)
	}
	s.roster.isHub.Store(cfg.IsHub())
	s.roster.isSite.Store(cfg.IsSite())
	s.roster.hubKeys.Store(&keys)
	if !cfg.IsHub() || !listed.IsHub(cfg.Router().Str("id")) {
		listed = nil
	}
	if listed != s.Sites() {
		s.policy.SetRoster(listed) // first, so that a site whose handshake succeeds has its rights
		s.roster.sites.Store(listed)
	}
	if cfg.Roster() != nil || s.profiles.get(config.HubsProfile) != nil {
		s.closeRevokedCertificates()
	}
}

// hubFault returns why a hub cannot serve the sites of a text, or "".
func (s *Server) hubFault(t *config.SharedText) string {
	r, id := t.Roster(), s.cfg.Router().Str("id")
	if r == nil {
		return "it has no hubs section"
	}
	if !r.IsHub(id) {
		return fmt.Sprintf("the addresses of its hubs section lack %s", id)
	}
	if p := s.profiles.get(config.SitesProfile); p != nil && !r.HasHubKey(p.OwnKey()) {
		return fmt.Sprintf("its hubs section lacks the key that %s presents, which is %s", id, p.OwnKey())
	}
	return ""
}

// HasRetired reports whether the shared text in force has a confirmed retirement of the site.
func (s agentServer) HasRetired(site string) bool {
	t := s.shared.inForce.Load()
	return t != nil && slices.ContainsFunc(t.Retired, func(r config.Retirement) bool { return r.Site == site })
}

// forgetRetired removes the offline brokers of the sites whose retirement is confirmed. It spares the broker of a
// later router that has such an id, and is not a site.
func (s *Server) forgetRetired() {
	t := s.shared.inForce.Load()
	if t == nil || len(t.Retired) == 0 || s.Sites() == nil {
		return
	}
	isRetired := map[string]bool{}
	for _, r := range t.Retired {
		isRetired[r.Site] = true
	}
	for _, b := range s.router.KnownBrokers() {
		site, _ := b.Host.Names()
		if b.Online || !isRetired[site] || !b.MayBeOf(router.SiteSponsor(site)) {
			continue
		}
		if s.router.ForgetBroker(b.ID) == nil {
			s.logf(logging.Server, logging.Notice, "The site %s is retired, so the network forgets its broker", site)
		}
	}
}

// rosterProblems returns why a router cannot use the key of its roster section.
func rosterProblems(cfg *config.Config) []*config.Problem {
	e := cfg.Roster()
	if e == nil || !e.Has("keyFile") {
		return nil
	}
	_, err := routerkey.Load(e.Str("keyFile"))
	if err == nil {
		return nil
	}
	advice := "copy the key from another hub, or make the fleet's first with qdrouterd --new-key"
	if cfg.IsSite() {
		advice = "qdrouterd --join makes a site's key"
	}
	return []*config.Problem{e.Problem("keyFile", "CError", fmt.Sprintf("%v; %s", err, advice))}
}
