package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/security/routerkey"
	"qdrouter/server/internal/shared"
)

// This file lets a site follow the hubs' addresses and keys in its shared text (CFG B50).

// uplinkState has the hubs that have worked for a site. Server.reloading guards it.
type uplinkState struct {
	proven   shared.ProvenHubs
	path     string    // of the file that keeps proven; "" = none
	failedAt time.Time // when the last write of that file has failed; zero if it has succeeded
}

// provenFor returns the addresses and keys that a site with this roster section uses beside those of its text.
func (u *uplinkState) provenFor(section *config.Entity) shared.ProvenHubs {
	return u.proven.For(shared.Hubs{Addresses: section.HubAddresses(), Keys: section.HubKeys()}, section.Str("joinedAt"))
}

// withProvenHubs returns a router's own configuration with a site's connectors to the hubs that have worked.
func (u *uplinkState) withProvenHubs(own *config.Config) (*config.Config, error) {
	if !own.IsSite() {
		return own, nil
	}
	return own.WithProvenHubs(u.provenFor(own.Roster()).Addresses)
}

// load reads the file beside a follower's copy of the shared file. Without a usable one, a site starts from the
// hubs in its own file again.
func (u *uplinkState) load(own *config.Config, stateDir string) error {
	paths := sharedCopyPaths(own, stateDir)
	if len(paths) == 0 {
		return nil
	}
	u.path = strings.TrimSuffix(paths[0], sharedSuffix) + ".hubs"
	content, err := safefile.Read(u.path, safefile.Small)
	if err == nil {
		u.proven, err = shared.DecodeProvenHubs(content)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is unusable, so the site also tries the hubs in its own file: %w", u.path, err)
	}
	return nil
}

// An openUplink is a site's connection to a hub.
type openUplink struct{ hub, address, key string }

// notingHub returns a connection's TLS settings and its callback for the peer's open, extended so that they record the
// hub in c.hub, and then call noted. Only the open shows that the peer has the key that it has presented.
func (c *connector) notingHub(e *config.Entity, secure *tls.Config, opened func(*amqp.Open, func() string), noted func()) (*tls.Config, func(*amqp.Open, func() string)) {
	u := openUplink{address: e.HubAddress()}
	secure = withVerification(secure, func(state tls.ConnectionState) error {
		u.key = routerkey.Fingerprint(state.PeerCertificates[0])
		return nil
	})
	return secure, func(o *amqp.Open, text func() string) {
		u.hub = o.ContainerID
		c.hub.Store(&u)
		opened(o, text)
		noted()
	}
}

// rosterUplinks returns the open connections of the connectors that the roster section implies.
func (s *Server) rosterUplinks() (open []openUplink) {
	s.mu.Lock()
	connectors := slices.Collect(s.connectors.All())
	s.mu.Unlock()
	for _, c := range connectors {
		if u := c.hub.Load(); u != nil && c.established() {
			open = append(open, *u)
		}
	}
	return open
}

// reachedHubs returns the ids of the hubs that a site's connectors have reached last.
func (s *Server) reachedHubs() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.connectors.All() {
		if u := c.hub.Load(); u != nil {
			ids = append(ids, u.hub)
		}
	}
	return ids
}

// proveHubs drops a site's former hub addresses or keys once a listed one has worked.
func (s *Server) proveHubs() {
	open := s.rosterUplinks()
	if len(open) == 0 {
		return
	}
	defer s.lockReload()()
	u, cfg := &s.uplinks, s.current
	if !cfg.IsSite() {
		return
	}
	var worked shared.Hubs
	for _, o := range open {
		worked.Addresses, worked.Keys = append(worked.Addresses, o.address), append(worked.Keys, o.key)
	}
	before, listed := u.provenFor(cfg.Roster()), cfg.Shared.Roster()
	next := before.After(shared.Hubs{Addresses: listed.HubAddresses(), Keys: listed.HubKeys()}, worked)
	changes := !next.Equal(before.Hubs)
	if u.proven = next; changes || (!u.failedAt.IsZero() && time.Since(u.failedAt) >= stateRetryInterval) {
		s.storeProvenHubs()
	}
	if !changes {
		return
	}
	s.applyRoster(cfg)
	if !slices.ContainsFunc(before.Addresses, func(address string) bool { return !slices.Contains(next.Addresses, address) }) {
		s.current = cfg.NotingProvenHubs(next.Addresses) // the connectors stay the same
		return
	}
	s.logf(logging.Server, logging.Notice, "The site now connects only to the hubs in the shared file: %s", strings.Join(next.Addresses, ", "))
	cfg, err := cfg.WithProvenHubs(next.Addresses)
	if err == nil {
		_, err = s.apply(cfg)
	}
	if err != nil {
		s.logf(logging.Server, logging.Error, "The connectors to the former hubs stay until the next reload: %s", summarizeErrors(err))
	}
}

func (s *Server) storeProvenHubs() {
	u := &s.uplinks
	if u.path == "" {
		return
	}
	err := writeState(u.path, u.proven.Encode())
	if err != nil && u.failedAt.IsZero() {
		s.logf(logging.Server, logging.Warning, "After a restart, the site will try its former hubs again, because %s cannot be written: %s", u.path, systemErrorText(err))
	}
	if u.failedAt = (time.Time{}); err != nil {
		u.failedAt = time.Now()
	}
}

// explainRefusedKey adds the likely cause to the error of a site whose hub has ended the TLS handshake.
func (s *Server) explainRefusedKey(err error) error {
	p := s.profiles.get(config.HubsProfile)
	if p == nil || err == nil || !strings.Contains(err.Error(), "tls: bad certificate") { // crypto/tls exports no type for an alert over TCP
		return err
	}
	return fmt.Errorf(problem.MissingSiteLine+"site { name: %s; key: %s; group: ... }", s.cfg.Router().Str("id"), routerkey.Fingerprint(p.Certificate()))
}
