package server

import (
	"cmp"
	"crypto/x509"
	"errors"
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
	profileCheckInterval = time.Minute

	// expiryLogInterval is the minimum interval between warnings about an expiring certificate.
	expiryLogInterval = 24 * time.Hour
)

// A profileSet holds the sslProfiles by name.
type profileSet struct {
	mu     sync.Mutex
	byName map[string]*profile
	keys   map[string]*profile // those that the keyFile of a roster section implies
}

type profile struct {
	*security.Profile

	// Owned by checkProfile.
	expiryWarnedAt  time.Time         // the time of the last expiry warning
	lastCertificate *x509.Certificate // the certificate at the last check; nil if there was none
}

// profilesOf returns the sslProfiles of a configuration.
func profilesOf(cfg *config.Config) *profileSet {
	ps := &profileSet{byName: map[string]*profile{}}
	for _, e := range cfg.Of("sslProfile") {
		ps.set(e)
	}
	refuse := func(string, string) error { return errors.New("the router is not running") }
	ps.setKeys(cfg.Roster(), refuse, refuse)
	return ps
}

// setKeys replaces the profiles for the key of a roster section, which may be nil.
func (ps *profileSet) setKeys(section *config.Entity, ofHub, ofSite security.KeyCheck) {
	keys := map[string]*profile{}
	if section != nil && section.Has("keyFile") {
		keys[config.HubsProfile] = &profile{Profile: security.NewKeyProfile(section.Str("keyFile"), ofHub)}
		if !section.Has("hubs") {
			keys[config.SitesProfile] = &profile{Profile: security.NewKeyProfile(section.Str("keyFile"), ofSite)}
		}
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.keys = keys
}

// set creates a profile from an sslProfile entity and stores it, in place of any with the same name.
func (ps *profileSet) set(e *config.Entity) *profile {
	p := &profile{Profile: security.NewProfile(security.ProfileSettings{
		Ciphers:            e.Str("ciphers"),
		Protocols:          e.Str("protocols"),
		CACertFile:         e.Str("caCertFile"),
		CRLFile:            e.Str("crlFile"),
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

func (ps *profileSet) remove(name string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.byName, name)
}

// names returns the sorted names of all sslProfiles.
func (ps *profileSet) names() []string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Sorted(maps.Keys(ps.byName))
}

// get returns the profile with that name, or nil.
func (ps *profileSet) get(name string) *profile {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return cmp.Or(ps.keys[name], ps.byName[name])
}

// resolver returns nil if name is empty, and otherwise a function that yields the current profile with that name. The function
// yields security.NoProfile until the profile exists, and keeps returning the last one after it is deleted (CFG S1).
func (ps *profileSet) resolver(name string) func() *security.Profile {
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

// CreateProfile adds or replaces an sslProfile. It applies to the future connections of every entity that names the profile. It
// fails only for an invalid uidNameMappingFile; other faults are logged.
func (s *Server) CreateProfile(e *config.Entity) error {
	if err := checkNameMappingFile(e); err != nil {
		return err
	}
	_, warnings, _ := e.Password() // an error is reported when the key is loaded
	for _, w := range warnings {
		level, _ := logging.ParseLevel(w.Level)
		s.logf(w.Module, level, "%s (sslProfile %s)", w.Text, e.Str("name"))
	}
	p := s.profiles.set(e)
	s.logf(logging.ConnMgr, logging.Info, "Created SSL Profile with name %s ", e.Str("name"))
	s.checkProfile(e.Str("name"), p, time.Now())
	return nil
}

// DeleteProfile removes an sslProfile.
func (s *Server) DeleteProfile(name string) { s.profiles.remove(name) }

// ProfileDaysLeft returns the days until the profile's certificate chain expires. ok is false if there is no such profile or it has
// no certificate.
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
func checkNameMappingFile(e *config.Entity) error {
	if file := e.Str("uidNameMappingFile"); file != "" {
		if _, err := security.ReadNames(file); err != nil {
			return err
		}
	}
	return nil
}

// checkProfiles runs checkProfile on every sslProfile.
func (s *Server) checkProfiles(now time.Time) {
	s.profiles.mu.Lock()
	all := maps.Clone(s.profiles.byName)
	s.profiles.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		s.checkProfile(name, all[name], now)
	}
}

// checkProfile reports the faults of a profile's files and, at most once per expiryLogInterval, the certificates that expire soon.
// It records an event if the certificate has been replaced.
func (s *Server) checkProfile(name string, p *profile, now time.Time) {
	for _, fault := range p.Faults() {
		s.reportProfileFault(name, fault)
	}
	if now := p.Certificate(); now != nil {
		if p.lastCertificate != nil && !now.Equal(p.lastCertificate) {
			s.router.NoteEvent(router.Failure{What: router.CertificateRead, Reason: fmt.Sprintf("sslProfile %s has a new certificate for %.200s, valid until %s",
				name, certs.Shown(now), now.NotAfter.UTC().Format(time.DateOnly))})
		}
		p.lastCertificate = now
	}
	if now.Sub(p.expiryWarnedAt) < expiryLogInterval {
		return
	}
	if _, soon := p.Expires(now); len(soon) > 0 {
		p.expiryWarnedAt = now
		for _, r := range soon {
			s.reportProfileFault(name, r)
		}
	}
}

// reportProfileFault logs a fault of the named profile as a warning, and records it as an event.
func (s *Server) reportProfileFault(name string, f security.Fault) {
	text := fmt.Sprintf("sslProfile %s %s: %s", name, f.Attr, f.Text)
	s.logf(logging.ConnMgr, logging.Warning, "%s", text)
	s.router.NoteEvent(router.Failure{What: router.ProfileWarning, Reason: text})
}

// allFaults returns the profile's faults and expiry warnings, for Check.
func (p *profile) allFaults(now time.Time) []security.Fault {
	_, remarks := p.Expires(now)
	return append(p.Faults(), remarks...)
}
