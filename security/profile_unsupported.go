package security

import (
	"crypto/x509"
	"fmt"

	"qdrouter/security/certs"
)

// maxCAFaults bounds the faults of one caCertFile, which may be a bundle of hundreds of certificates.
const maxCAFaults = 5

// unsupportedCertificates returns a fault for each certificate of the profile that cannot work. The caller holds p.mu.
func (p *Profile) unsupportedCertificates() (faults []Fault) {
	for _, der := range p.keyPair.value.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			faults = append(faults, Fault{"certFile", fmt.Sprintf("a certificate of the chain is invalid: %.200v", err)})
		} else if why := certs.Unsupported(c, false); why != "" {
			faults = append(faults, Fault{"certFile", "other routers and the tools will refuse this chain: " + why})
		}
	}
	var texts []string
	for _, err := range p.skippedCAs {
		texts = append(texts, err.Error())
	}
	for _, c := range p.cas.value {
		if why := certs.Unsupported(c, true); why != "" {
			texts = append(texts, why)
		}
	}
	if more := len(texts) - maxCAFaults; more > 0 {
		texts = append(texts[:maxCAFaults], fmt.Sprintf("%d more certificates cannot be used", more))
	}
	for _, text := range texts {
		faults = append(faults, Fault{"caCertFile", text})
	}
	return faults
}
