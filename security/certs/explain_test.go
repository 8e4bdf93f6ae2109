package certs

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"strings"
	"testing"
)

// Behind a NAT, only the subject says which site's certificate was refused.
func TestExplainNamesTheSubject(t *testing.T) {
	subject, err := asn1.Marshal(pkix.Name{CommonName: "shop1"}.ToRDNSequence())
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{RawSubject: subject, PublicKeyAlgorithm: x509.ECDSA, SignatureAlgorithm: x509.ECDSAWithSHA256}
	refusal := &tls.CertificateVerificationError{UnverifiedCertificates: []*x509.Certificate{c}, Err: x509.CertificateInvalidError{Cert: c, Reason: x509.Expired}}
	if got, want := Explain(refusal).Error(), `tls: failed to verify certificate "CN=shop1": x509: certificate has expired`; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
