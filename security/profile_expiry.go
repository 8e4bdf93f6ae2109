package security

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"math"
	"slices"
	"time"

	"qdrouter/security/certs"
)

// expiryWarning is how long before a certificate expires the warnings start.
const expiryWarning = 30 * 24 * time.Hour

// Expires returns the earliest expiry in the profile's own certificate chain, up to its CA, or the zero time if it has none. The remarks name the
// certificates that are not valid yet, expire soon or have expired.
func (p *Profile) Expires(now time.Time) (first time.Time, remarks []Fault) {
	for _, c := range p.watchedCertificates(now) {
		if c.own && (first.IsZero() || c.NotAfter.Before(first)) {
			first = c.NotAfter
		}
		if text := validityWarning(c.Certificate, now); text != "" {
			remarks = append(remarks, Fault{c.attr, text})
		}
	}
	return first, remarks
}

// A watchedCertificate is one whose validity matters.
type watchedCertificate struct {
	*x509.Certificate
	attr, file string
	own        bool // the profile's certificate depends on it
}

// watchedCertificates returns the profile's chain and its CAs. Of expired CAs, which files keep for years, it has only those of the chain.
func (p *Profile) watchedCertificates(now time.Time) (all []watchedCertificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.refresh(false) // Faults reports the error
	for _, der := range p.keyPair.value.Certificate {
		if c, err := x509.ParseCertificate(der); err == nil {
			all = append(all, watchedCertificate{c, "certFile", p.certFile, true})
		}
	}
	isNew := func(c *x509.Certificate) bool {
		return c != nil && !slices.ContainsFunc(all, func(w watchedCertificate) bool { return w.Equal(c) })
	}
	var ca *x509.Certificate
	for i := 0; i < len(all) && ca == nil; i++ { // peers stop at the first CA that they trust
		ca = issuerOf(all[i].Certificate, p.cas.value)
	}
	if isNew(ca) {
		all = append(all, watchedCertificate{ca, "caCertFile", p.caFile, true})
	}
	for _, c := range p.cas.value {
		if c.NotAfter.After(now) && validityWarning(c, now) != "" && isNew(c) {
			all = append(all, watchedCertificate{c, "caCertFile", p.caFile, false})
		}
	}
	return all
}

// issuerOf returns the longest-lived of the CAs that have signed c, or nil.
func issuerOf(c *x509.Certificate, cas []*x509.Certificate) (best *x509.Certificate) {
	for _, ca := range cas {
		if bytes.Equal(ca.RawSubject, c.RawIssuer) && (best == nil || ca.NotAfter.After(best.NotAfter)) && c.CheckSignatureFrom(ca) == nil {
			best = ca
		}
	}
	return best
}

// Certificate returns the profile's own certificate, or nil if it has no usable one.
func (p *Profile) Certificate() *x509.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.refresh(false) // Faults reports the error
	if !p.keyPair.ok {
		return nil
	}
	c, _ := x509.ParseCertificate(p.keyPair.value.Certificate[0]) // it was parsed successfully when it was loaded
	return c
}

// validityWarning returns a warning if c is not valid yet, has expired or expires soon, and otherwise "".
func validityWarning(c *x509.Certificate, now time.Time) string {
	text := fmt.Sprintf("the certificate of %.200s", certs.Shown(c))
	end := c.NotAfter.UTC().Format(time.DateOnly)
	switch {
	case c.NotBefore.After(now):
		return text + " is not valid before " + c.NotBefore.UTC().Format(time.DateTime) + " UTC"
	case c.NotAfter.Before(now):
		return text + " expired on " + end
	case c.NotAfter.Before(now.Add(expiryWarning)):
		return fmt.Sprintf("%s expires in %d days, on %s", text, DaysLeft(c.NotAfter, now), end)
	}
	return ""
}

// DaysLeft returns the whole days from now until end, rounded down. It is negative once end has passed.
func DaysLeft(end, now time.Time) int64 { return int64(math.Floor(end.Sub(now).Hours() / 24)) }
