package security

import (
	"crypto/x509"
	"slices"
)

// SharesCA reports whether two profiles trust a common CA. It reads no file.
func (p *Profile) SharesCA(other *Profile) bool {
	theirs := other.trustedCAs()
	return slices.ContainsFunc(p.trustedCAs(), func(ca *x509.Certificate) bool { return slices.ContainsFunc(theirs, ca.Equal) })
}

func (p *Profile) trustedCAs() []*x509.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cas.value
}
