package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"testing"

	"qdrouter/security/certs/testca"
)

// SEC 1.6, 1.7: trust depends on the signatures; a certificate needs no extended key usage.
func TestVerifyServer(t *testing.T) {
	right, wrong := testca.New(t, "Authority"), testca.New(t, "Authority")
	for _, tt := range []struct {
		name  string
		leaf  x509.Certificate
		trust testca.Pair
		ok    bool
	}{
		{"no extension at all", x509.Certificate{}, right, true},
		{"for clients, it says", x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}, right, true},
		{"another CA of the same name", x509.Certificate{}, wrong, false},
	} {
		chain := []*x509.Certificate{right.Issue(t, tt.leaf).Cert}
		if err := VerifyServer(chain, tt.trust.Pool()); (err == nil) != tt.ok {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

// CFG S9.
func TestVerifyHost(t *testing.T) {
	ca := testca.New(t, "Authority")
	loopback := net.IPv4(127, 0, 0, 1)
	for _, tt := range []struct {
		common string
		dns    []string
		ips    []net.IP
		host   string
		ok     bool
	}{
		{"x", []string{"a.example"}, nil, "A.Example", true},
		{"x", []string{"a.example"}, nil, "a.example.", true},
		{"x", nil, []net.IP{loopback}, "127.0.0.1", true},
		{"x", nil, []net.IP{net.IPv6loopback}, "[::1]", true},
		{"LocalHost", nil, nil, "localhost", true},
		{"localhost", []string{"a.example"}, nil, "localhost", true},
		{"localhost", nil, nil, "127.0.0.1", false},
		{"x", []string{"a.example"}, nil, "b.example", false},
		{"*.example", nil, nil, "a.example", true},
		{"*.example", nil, nil, "a.b.example", false},
		{"*.example", nil, nil, "example", false},
		{"n*-*x.example", nil, nil, "node-1x.example", true},
		{"n*-*x.example", nil, nil, "node1x.example", false},
		{"a*a.example", nil, nil, "a.example", false},
		{"", nil, nil, "localhost", false},
	} {
		c := ca.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: tt.common}, DNSNames: tt.dns, IPAddresses: tt.ips})
		if err := VerifyHost(c.Cert, tt.host); (err == nil) != tt.ok {
			t.Errorf("certificate of %q, %v, %v for host %q: %v", tt.common, tt.dns, tt.ips, tt.host, err)
		}
	}
}
