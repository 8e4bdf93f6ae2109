package certs

import (
	"bytes"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"hash"
	"strings"
	"sync"

	"github.com/youmark/pkcs8"

	"qdrouter/internal/safefile"
)

// LoadPair reads a certificate chain and its private key, which may be encrypted. If keyFile is empty, the key is read from
// certFile. An error that concerns only the key is a *KeyError.
func LoadPair(certFile, keyFile, password string) (tls.Certificate, error) {
	return loadPair(safefile.ReadArgument, certFile, keyFile, password)
}

// LoadRegularPair is like LoadPair but accepts only regular files, because a server must not block on a pipe.
func LoadRegularPair(certFile, keyFile, password string) (tls.Certificate, error) {
	return loadPair(safefile.Read, certFile, keyFile, password)
}

func loadPair(read func(path string, limit int64) ([]byte, error), certFile, keyFile, password string) (tls.Certificate, error) {
	certPEM, err := read(certFile, safefile.Small)
	if err != nil {
		return tls.Certificate{}, err
	}
	keyPEM := certPEM
	if keyFile == "" {
		keyFile = certFile
	} else if keyPEM, err = read(keyFile, safefile.Small); err != nil {
		return tls.Certificate{}, &KeyError{err}
	}
	if keyPEM, err = decryptKeys(keyPEM, password); err != nil {
		return tls.Certificate{}, &KeyError{fmt.Errorf("%s: %w", keyFile, err)}
	}
	if _, err := ParseAll(certPEM); err != nil {
		return tls.Certificate{}, fmt.Errorf("%s: %w", certFile, err)
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%s with the key of %s: %w", certFile, keyFile, err)
	}
	return pair, nil
}

// A KeyError reports a problem with a private key or its file.
type KeyError struct{ Err error }

func (e *KeyError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *KeyError) Unwrap() error { return e.Err }

// ParseAll returns the certificates in PEM text. It skips those that Go cannot parse, so that one bad entry does not invalidate a
// CA bundle. A truncated block is an error, because the file is probably still being written.
func ParseAll(text []byte) (list []*x509.Certificate, err error) {
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			break
		}
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			list = append(list, c)
		}
		text = rest
	}
	switch {
	case bytes.Contains(text, []byte("-----BEGIN")):
		return nil, errors.New("the file ends within a certificate or key")
	case len(list) == 0:
		return nil, errors.New("the file contains no certificate")
	}
	return list, nil
}

// decryptKeys returns the PEM blocks of data with the encrypted ones decrypted.
func decryptKeys(data []byte, password string) ([]byte, error) {
	var plain []byte
	found := false
	for {
		var block *pem.Block
		if block, data = pem.Decode(data); block == nil {
			if !found {
				return nil, errNoKey
			}
			return plain, nil
		}
		found = found || strings.HasSuffix(block.Type, "PRIVATE KEY")
		encrypted := block.Type == "ENCRYPTED PRIVATE KEY"
		var err error
		switch {
		case password == "" && (encrypted || block.Headers["DEK-Info"] != ""):
			err = errNoPassword
		case encrypted:
			block.Type = "PRIVATE KEY"
			block.Bytes, err = decryptPKCS8(block.Bytes, password)
		case block.Headers["DEK-Info"] != "":
			// The form of RFC 1423 is weak; old installations still have it.
			block.Bytes, err = x509.DecryptPEMBlock(block, []byte(password)) //lint:ignore SA1019 see above
			block.Headers = nil
		}
		if err != nil {
			return nil, fmt.Errorf("private key: %w", err)
		}
		plain = append(plain, pem.EncodeToMemory(block)...)
	}
}

var (
	errNoKey      = errors.New("the file contains no private key")
	errNoPassword = errors.New("it is encrypted, and no password is given")
)

// decryptPKCS8 decrypts a private key in PBES2 form (RFC 8018 §6.2), the default since OpenSSL 1.1, and returns it as unencrypted
// PKCS #8.
func decryptPKCS8(der []byte, password string) (plain []byte, err error) {
	defer func() {
		if recover() != nil { // the library does not check the lengths of the IV and the data
			err = errors.New("malformed encrypted key")
		}
	}()
	registerPBKDF2()
	key, err := pkcs8.ParsePKCS8PrivateKey(der, []byte(password))
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS8PrivateKey(key)
}

// registerPBKDF2 replaces the library's PBKDF2, which supports only two pseudorandom functions.
var registerPBKDF2 = sync.OnceFunc(func() {
	pkcs8.RegisterKDF(asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 12}, func() pkcs8.KDFParameters { return &pbkdf2Params{} })
})

// pbkdf2Params is PBKDF2-params of RFC 8018 appendix A.2.
type pbkdf2Params struct {
	Salt       []byte
	Iterations int
	KeyLength  int                      `asn1:"optional"`
	PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
}

// prfs maps the last component of an OID to its pseudorandom function (RFC 8018 appendix B.1.2). The OIDs share all other
// components.
var prfs = map[int]func() hash.Hash{7: sha1.New, 8: sha256.New224, 9: sha256.New, 10: sha512.New384, 11: sha512.New}

// maxIterations bounds the work that a key file can ask for.
const maxIterations = 10_000_000

// DeriveKey implements pkcs8.KDFParameters.
func (p *pbkdf2Params) DeriveKey(password []byte, size int) ([]byte, error) {
	if p.Iterations < 1 || p.Iterations > maxIterations {
		return nil, fmt.Errorf("%d iterations are not supported", p.Iterations)
	}
	prf := prfs[7] // the default of the standard
	if id := p.PRF.Algorithm; id != nil {
		if last := len(id) - 1; id[:last].Equal(asn1.ObjectIdentifier{1, 2, 840, 113549, 2}) {
			prf = prfs[id[last]]
		} else {
			prf = nil
		}
	}
	if prf == nil {
		return nil, fmt.Errorf("pseudorandom function %v is not supported", p.PRF.Algorithm)
	}
	return pbkdf2.Key(prf, string(password), p.Salt, p.Iterations, size)
}
