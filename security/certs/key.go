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

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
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
	if keyPEM, err = decryptKeys(decodePEMText(keyPEM), password); err != nil {
		return tls.Certificate{}, &KeyError{fmt.Errorf("%s: %w", keyFile, err)}
	}
	chain, err := ParseAll(certPEM)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%s: %w", certFile, err)
	}
	pair, err := tls.X509KeyPair(decodePEMText(certPEM), keyPEM)
	if err != nil {
		if chain[0].PublicKeyAlgorithm == x509.UnknownPublicKeyAlgorithm {
			err = explainChain(err, chain[:1])
		}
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
	list, _, err = ParseBundle(text)
	return list, err
}

// ParseBundle is like ParseAll, and also returns the reason for each certificate that it skips.
func ParseBundle(data []byte) (list []*x509.Certificate, skipped []error, err error) {
	text := decodePEMText(data)
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			break
		}
		text = rest
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if block.Type != "CERTIFICATE" {
			err = fmt.Errorf("the form %.40q is not supported; convert it with openssl x509 -in FILE -out NEW", block.Type)
		}
		if err != nil {
			skipped = append(skipped, fmt.Errorf("certificate %d cannot be used: %w", len(list)+len(skipped)+1, err))
		} else {
			list = append(list, c)
		}
	}
	switch {
	case bytes.Contains(text, []byte("-----BEGIN")):
		return nil, nil, errors.New("the file ends within a certificate or key")
	case len(list) > 0:
		return list, skipped, nil
	case len(skipped) > 0:
		return nil, nil, skipped[0]
	case bytes.HasPrefix(data, []byte{0x30, 0x82}): // an ASN.1 sequence
		return nil, nil, errors.New("the file is binary, probably DER or PKCS #12; convert it to PEM with openssl x509 -inform DER or openssl pkcs12")
	}
	return nil, nil, errors.New("the file contains no certificate")
}

// decodePEMText returns the text of a PEM file. Without it, a byte order mark would hide the first block.
func decodePEMText(data []byte) []byte {
	if text, err := textfile.Decode(data); err == nil {
		return []byte(text)
	}
	return data // it is not text, so the caller finds no block in it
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
	if err != nil && strings.Contains(err.Error(), "support") { // the library has no error values
		return nil, fmt.Errorf("%w; encrypt the key again with openssl pkcs8 -topk8 -v2 aes-256-cbc", err)
	}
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
