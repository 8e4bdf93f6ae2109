package server

import (
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/security/certs"
)

const (
	// profileCheckInterval is how often the files of each sslProfile are checked and their faults logged. New connections check the
	// files too.
	watchEvery = time.Minute

	// expiryLogInterval is the minimum interval between warnings about an expiring certificate.
	expirySaid = 24 * time.Hour
)

// A profileSet holds the sslProfiles by name.
type profiles struct {
	mu     sync.Mutex
	byName map[string]*profile
}

type profile struct {
	*security.Profile

	// Owned by checkProfile.
	warned time.Time         // the time of the last expiry warning
	served *x509.Certificate // the certificate at the last check; nil if there was none
}

// profilesOf returns the sslProfiles of a configuration.
func profilesOf(cfg *config.Config) *profiles {
	ps := &profiles{byName: map[string]*profile{}}
	for _, e := range cfg.Of("sslProfile") {
		ps.set(e)
	}
	return ps
}

func (ps *profiles) set(e *config.Entity) *profile {
	p := &profile{Profile: security.NewProfile(security.ProfileSettings{
		Ciphers:            e.Str("ciphers"),
		Protocols:          e.Str("protocols"),
		CACertFile:         e.Str("caCertFile"),
		CertFile:           e.Str("certFile"),
		PrivateKeyFile:     e.Str("privateKeyFile"),
		PasswordFile:       e.PasswordFile(),
		Password:           func() (string, error) { password, _, err := e.Password(); return password, err },
		UIDFormat:          e.Str("uidFormat"),
		UIDNameMappingFile: e.Str("uidNameMappingFile"),
	})}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.byName[e.Str("name")] = p
	return p
}

func (ps *profiles) remove(name string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.byName, name)
}

// names returns the sorted names of all profiles.
func (ps *profiles) names() []string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Sorted(maps.Keys(ps.byName))
}

func (ps *profiles) get(name string) *profile {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.byName[name]
}

// resolver returns a function that yields the current profile with the given name, or nil if name is empty. After the profile is
// deleted, the function keeps returning the last one (CFG S1).
func (ps *profiles) follow(name string) func() *security.Profile {
	if name == "" {
		return nil
	}
	var mu sync.Mutex
	last := security.NoProfile(name)
	current := func() *security.Profile {
		mu.Lock()
		defer mu.Unlock()
		if p := ps.get(name); p != nil {
			last = p.Profile
		}
		return last
	}
	current()
	return current
}

// CreateProfile adds or replaces an sslProfile. It applies to the future connections of every entity that names the profile.
func (s *Server) CreateProfile(e *config.Entity) error {
	if err := checkNames(e); err != nil {
		return err
	}
	_, warnings, _ := e.Password() // an error is reported when the key is loaded
	for _, w := range warnings {
		level, _ := logging.ParseLevel(w.Level)
		s.logf(w.Module, level, "%s (sslProfile %s)", w.Text, e.Str("name"))
	}
	p := s.profiles.set(e)
	s.logf(logging.ConnMgr, logging.Info, "Created SSL Profile with name %s ", e.Str("name"))
	s.watchProfile(e.Str("name"), p, time.Now())
	return nil
}

// DeleteProfile removes an sslProfile.
func (s *Server) DeleteProfile(name string) { s.profiles.remove(name) }

// ProfileDaysLeft returns the days until the profile's certificate chain expires. ok is false if it has no certificate.
func (s *Server) ProfileDaysLeft(name string) (days int64, ok bool) {
	p := s.profiles.get(name)
	if p == nil {
		return 0, false
	}
	now := time.Now()
	first, _ := p.Expires(now)
	return security.DaysLeft(first, now), !first.IsZero()
}

// checkNameMappingFile returns an error if the profile's uidNameMappingFile cannot be read or parsed (CFG S16).
func checkNames(e *config.Entity) error {
	if file := e.Str("uidNameMappingFile"); file != "" {
		if _, err := security.ReadNames(file); err != nil {
			return err
		}
	}
	return nil
}

// checkProfiles runs checkProfile on every sslProfile.
func (s *Server) watchProfiles(now time.Time) {
	s.profiles.mu.Lock()
	all := maps.Clone(s.profiles.byName)
	s.profiles.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		s.watchProfile(name, all[name], now)
	}
}

// checkProfile logs the faults of a profile's files and the certificates that expire soon, and records an event if the certificate
// has been replaced.
func (s *Server) watchProfile(name string, p *profile, now time.Time) {
	for _, fault := range p.Faults() {
		s.warnOfProfile(name, fault)
	}
	if now := p.Certificate(); now != nil {
		if p.served != nil && !now.Equal(p.served) {
			s.router.NoteEvent(router.Failure{What: router.CertificateRead, Reason: fmt.Sprintf("sslProfile %s has a new certificate for %.200s, valid until %s",
				name, certs.Shown(now), now.NotAfter.UTC().Format(time.DateOnly))})
		}
		p.served = now
	}
	if now.Sub(p.warned) < expirySaid {
		return
	}
	if _, soon := p.Expires(now); len(soon) > 0 {
		p.warned = now
		for _, r := range soon {
			s.warnOfProfile(name, r)
		}
	}
}

func (s *Server) warnOfProfile(name string, f security.Fault) {
	text := fmt.Sprintf("sslProfile %s %s: %s", name, f.Attr, f.Text)
	s.logf(logging.ConnMgr, logging.Warning, "%s", text)
	s.router.NoteEvent(router.Failure{What: router.ProfileWarning, Reason: text})
}

// allFaults returns the profile's faults and expiry warnings, for Check.
func (p *profile) remarks(now time.Time) []security.Fault {
	_, remarks := p.Expires(now)
	return append(p.Faults(), remarks...)
}
