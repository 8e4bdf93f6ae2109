package certs

import (
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

// VerifyServer verifies a server's chain, leaf first, against roots. It requires neither an extended key usage nor subject
// alternative names (SEC 1.6, 1.7).
func VerifyServer(chain []*x509.Certificate, roots *x509.CertPool) error {
	return VerifyChain(chain, roots, time.Now())
}

// VerifyChain is VerifyServer for either end of a connection, at a given time.
func VerifyChain(chain []*x509.Certificate, roots *x509.CertPool, at time.Time) error {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		CurrentTime:   at,
		Roots:         roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return explainChain(err, chain)
}

// VerifyHost checks that one of a certificate's alternative names or common names matches host (CFG S9).
func VerifyHost(c *x509.Certificate, host string) error {
	host = strings.TrimSuffix(strings.Trim(host, "[]"), ".")
	if ip := net.ParseIP(host); ip != nil && slices.ContainsFunc(c.IPAddresses, ip.Equal) {
		return nil
	}
	common := subjectValues(c.RawSubject, oidCommonName)
	if slices.ContainsFunc(slices.Concat(c.DNSNames, common), func(name string) bool { return matchHost(name, host) }) {
		return nil
	}
	return fmt.Errorf("certificate is for %.200q, not %q", strings.Join(append(hostNames(c), common...), ", "), host)
}

// hostNames returns the DNS names and IP addresses among the subject alternative names.
func hostNames(c *x509.Certificate) []string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// matchHost compares label by label, ignoring case. A `*` matches any part of one label.
func matchHost(pattern, host string) bool {
	want, have := strings.Split(strings.ToLower(pattern), "."), strings.Split(strings.ToLower(host), ".")
	return slices.EqualFunc(want, have, func(pattern, label string) bool {
		first, rest, wild := strings.Cut(pattern, "*")
		if !wild {
			return pattern == label
		}
		label, ok := strings.CutPrefix(label, first)
		if !ok {
			return false
		}
		parts := strings.Split(rest, "*")
		for _, part := range parts[:len(parts)-1] {
			i := strings.Index(label, part)
			if i < 0 {
				return false
			}
			label = label[i+len(part):]
		}
		return strings.HasSuffix(label, parts[len(parts)-1])
	})
}
