package security

import (
	"crypto/x509"
	"fmt"
	"math"
	"time"

	"qdrouter/security/certs"
)

// ExpiryWarning is how long before a certificate expires the warnings start.
const ExpiryWarning = 30 * 24 * time.Hour

// Expires returns the earliest expiry in the profile's own certificate chain, or the zero time if it has none. The remarks name the
// certificates that are not valid yet, expire soon or have expired. Expired CAs are not reported, because CA files keep them for
// years.
func (p *Profile) Expires(now time.Time) (first time.Time, remarks []Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.refresh(false) // Faults reports the error
	for _, der := range p.keyPair.value.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			continue
		}
		if first.IsZero() || c.NotAfter.Before(first) {
			first = c.NotAfter
		}
		if text := validityWarning(c, now); text != "" {
			remarks = append(remarks, Fault{"certFile", text})
		}
	}
	for _, c := range p.cas.value {
		if text := validityWarning(c, now); text != "" && c.NotAfter.After(now) {
			remarks = append(remarks, Fault{"caCertFile", text})
		}
	}
	return first, remarks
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
	case c.NotAfter.Before(now.Add(ExpiryWarning)):
		return fmt.Sprintf("%s expires in %d days, on %s", text, DaysLeft(c.NotAfter, now), end)
	}
	return ""
}

// DaysLeft returns the whole days from now until end, rounded down. It is negative once end has passed.
func DaysLeft(end, now time.Time) int64 { return int64(math.Floor(end.Sub(now).Hours() / 24)) }
