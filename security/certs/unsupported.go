package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
)

// Unsupported returns why a certificate that OpenSSL accepts cannot be used here, and the remedy. It returns "" for a usable
// certificate. A trust anchor's own signature is never verified, so its algorithm does not matter.
func Unsupported(c *x509.Certificate, trustAnchor bool) string {
	signatureMatters := !trustAnchor && !bytes.Equal(c.RawIssuer, c.RawSubject)
	var why string
	switch algorithm := c.SignatureAlgorithm; {
	case c.PublicKeyAlgorithm == x509.UnknownPublicKeyAlgorithm, c.PublicKeyAlgorithm == x509.DSA:
		why = "has an unsupported type of key, such as RSA-PSS, DSA or Ed448; reissue it with an RSA, ECDSA or Ed25519 key"
	case c.Version == 3 && c.KeyUsage&x509.KeyUsageCertSign != 0 && !c.BasicConstraintsValid:
		why = "cannot act as a CA because it lacks basicConstraints; reissue it with the same key and basicConstraints=critical,CA:TRUE"
	case !signatureMatters:
		return ""
	case algorithm == x509.SHA1WithRSA, algorithm == x509.ECDSAWithSHA1, algorithm == x509.MD5WithRSA:
		why = fmt.Sprintf("is signed with %v, which is insecure and not supported; reissue it with SHA-256", algorithm)
	case algorithm == x509.UnknownSignatureAlgorithm:
		why = "has an unsupported type of signature; reissue it with SHA-256 and, for RSA-PSS, with -sigopt rsa_pss_saltlen:digest"
	default:
		return ""
	}
	return fmt.Sprintf("the certificate of %.200s %s", Shown(c), why)
}

// Explain adds the subject of a refused certificate to the error of a TLS handshake, because the peer's address may not identify it.
// If the peer's chain has an unsupported certificate, it adds the cause and the remedy.
func Explain(err error) error {
	failed, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || len(failed.UnverifiedCertificates) == 0 {
		return err
	}
	chain := failed.UnverifiedCertificates
	if Unsupported(chain[0], false) == "" { // otherwise explainChain names it
		// A recorded failure is shortened, so the subject precedes the cause.
		err = fmt.Errorf("tls: failed to verify certificate %.200q: %w", Shown(chain[0]), failed.Err)
	}
	return explainChain(err, chain)
}

func explainChain(err error, chain []*x509.Certificate) error {
	if err == nil {
		return nil
	}
	for _, c := range chain {
		if why := Unsupported(c, false); why != "" {
			return fmt.Errorf("%w; %s", err, why)
		}
	}
	return err
}
