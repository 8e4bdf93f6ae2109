package security

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/security/certs"
)

// DetectProblems raises the files of users that cannot be read, and the users in them who cannot log in.
func (s *SASL) DetectProblems(raise problem.Raise) {
	for _, st := range s.stores() {
		t, err := st.load()
		severity := problem.Critical
		if _, cyrus := st.(*sasldb); cyrus { // its packages configure one, whether or not anybody uses passwords
			severity = problem.Info
		}
		if err != nil {
			raise(problem.CredentialsFile.New(severity, err.Error(), "A users file is unusable, so none of its users can log in: %v", err))
		}
		for user, err := range t.refused {
			raise(problem.CredentialsFile.New(problem.Warning, "user "+user, "The users file has an error in %v", err))
		}
	}
}

func (s *SASL) stores() []credentialStore {
	if s.users == nil {
		return nil
	}
	return s.users.stores
}

// UsersDigest returns a hash of the users' names. It leaves out their secrets, which have random salts, and their realms, which are host names.
func (s *SASL) UsersDigest() string {
	var names []string
	for _, st := range s.stores() {
		t, _ := st.load() // an unusable file has no users
		for key := range t.secrets {
			name, _, _ := strings.Cut(key, "\x00")
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.Join(slices.Compact(names), "\x00"))))
}

// DetectProblems raises the faults of the profile with a name, and its certificates that are not valid or expire soon.
func (p *Profile) DetectProblems(name string, raise problem.Raise) {
	for _, f := range p.Faults() {
		raise(problem.CredentialsFile.New(problem.Warning, name+" "+f.Attr, "The sslProfile %s has an error in its %s: %s", name, f.Attr, f.Text))
	}
	now := time.Now()
	for _, c := range p.watchedCertificates(now) {
		text, severity := validityWarning(c.Certificate, now), problem.Warning
		switch {
		case text == "":
			continue
		case !c.own:
			severity = problem.Info
		case now.Before(c.NotBefore) || c.NotAfter.Sub(now) < urgentExpiry:
			severity = problem.Critical
		}
		found := problem.CertificateExpiry.New(severity, name+" "+certs.Shown(c.Certificate), "%s (%s %s of sslProfile %s)", problem.Capitalize(text), c.attr, c.file, name)
		if now.Before(c.NotBefore) {
			found = found.Advising("check this machine's clock, which shows " + now.UTC().Format(time.DateOnly))
		}
		raise(found)
	}
}

// urgentExpiry is the time before its end from which a certificate cannot wait for working hours.
const urgentExpiry = 3 * 24 * time.Hour
