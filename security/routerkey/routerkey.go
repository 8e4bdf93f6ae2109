// Package routerkey makes and reads the Ed25519 keys with which the routers of a fleet log in (SEC 13).
// A key is known by its fingerprint. TLS needs a certificate, but that only carries the public key: no
// router checks its signature, names or dates.
package routerkey

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"time"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

const pemType = "PRIVATE KEY"

// Create writes a new key to a file that only its owner can read. It fails if the file exists.
func Create(path string) error {
	_, key, _ := ed25519.GenerateKey(nil) // crypto/rand does not fail
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = errors.Join(pem.Encode(f, &pem.Block{Type: pemType, Bytes: der}), f.Sync(), f.Close()); err != nil {
		_ = os.Remove(path) // a partial file would block the next attempt
	}
	return err
}

// Load returns the key in a file, with a certificate for it. An error never quotes the file's content.
func Load(path string) (tls.Certificate, error) {
	data, err := safefile.Read(path, safefile.Small)
	if err != nil {
		return tls.Certificate{}, err
	}
	var key ed25519.PrivateKey
	text, _ := textfile.DecodeUnicode(data) // an undecodable file has no key
	if block, _ := pem.Decode([]byte(text)); block != nil && block.Type == pemType {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		key, _ = parsed.(ed25519.PrivateKey)
	}
	if key == nil {
		return tls.Certificate{}, fmt.Errorf("%s has no unencrypted Ed25519 key in PEM format", path)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "qdrouter"}, NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// Fingerprint returns the fingerprint of a certificate's public key.
func Fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return "SHA256:" + base64.RawStdEncoding.EncodeToString(sum[:])
}

// FingerprintOf returns the fingerprint of the key in a file.
func FingerprintOf(path string) (string, error) {
	pair, err := Load(path)
	if err != nil {
		return "", err
	}
	return Fingerprint(pair.Leaf), nil
}
