// Package issuer verifies the JSON Web Tokens of an identity provider as RFC 8725 recommends, and keeps that provider's public keys
// up to date (SEC 8).
package issuer

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/time/rate"

	"qdrouter/amqp/sasl"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/bearer"
	"qdrouter/internal/problem"
)

// Settings are those of a tokenIssuer section.
type Settings struct {
	Name, Audience                     string
	UserClaim, UserPrefix, GroupsClaim string
	KeySource

	IssuerAliases      []string // further values of iss
	AudienceClaim      string   // "" = aud
	Type               TokenType
	RequiredClaims     map[string]any // for each claim, a scalar or a list of alternatives
	MaxLifetimeSeconds int64          // 0 = no limit

	FetchTokenFile string                                                      // authorizes the fetches; "" = none
	TLS            func(host string) (*tls.Config, error)                      // nil = the system's CAs
	Dial           func(ctx context.Context, address string) (net.Conn, error) // to host:port
	// Note is called when the keys cannot be loaded, and with nil when they can again.
	Note func(error)
	// NoteOmittedGroups is called, at most once a minute, for a valid token from which the provider has left out the groups.
	NoteOmittedGroups func(user string)
}

// A KeySource says where the keys are. Without a URL or file, they are found by OpenID Connect discovery.
type KeySource struct{ Issuer, URL, File string }

// An Issuer verifies tokens. It is safe for concurrent use.
type Issuer struct {
	Settings
	keys      *keyCache
	omissions rate.Sometimes
}

// New returns an issuer, which loads its keys in the background until Close. Meanwhile it uses those of previous, if that is not nil
// and has the same source.
func New(s Settings, previous *Issuer) *Issuer {
	i := &Issuer{Settings: s, omissions: rate.Sometimes{Interval: time.Minute}}
	var known keyState
	if previous != nil && previous.KeySource == s.KeySource {
		known = previous.keys.current()
	}
	i.keys = newKeyCache(&i.Settings, known)
	return i
}

// Close stops the loading of keys and waits for it.
func (i *Issuer) Close() { i.keys.close() }

// algorithms are the signatures that only the holder of a private key can make.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// maxHeaderNesting bounds the lists and objects of a header, which go-jose decodes recursively before it checks the signature.
const maxHeaderNesting = 32

var (
	errMalformed = errors.New("the token is malformed: it must be a signed JSON Web Token, not an opaque or encrypted one")
	errSignature = errors.New("the token has a bad signature")
)

// Verify is a [bearer.Verifier]. The error wraps sasl.ErrTemporary if the token's key is unknown and the keys may be out of date.
func (i *Issuer) Verify(ctx context.Context, token string) (bearer.Identity, error) {
	signed, err := parse(strings.TrimSpace(token))
	if err != nil {
		return bearer.Identity{}, err
	}
	payload, err := i.verifySignature(ctx, signed)
	if err != nil {
		return bearer.Identity{}, err
	}
	return i.identify(headerType(signed), payload)
}

func parse(token string) (*jose.JSONWebSignature, error) {
	if len(token) > bearer.MaxToken {
		return nil, bearer.ErrTooLarge
	}
	encoded, _, _ := strings.Cut(token, ".")
	header, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || bytes.Count(header, []byte("["))+bytes.Count(header, []byte("{")) > maxHeaderNesting {
		return nil, errMalformed
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if e, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, fmt.Errorf("the token's algorithm %s is not allowed: it must be signed with RSA, ECDSA or EdDSA", quote(string(e.Got)))
	}
	if err != nil { // its text may quote the token
		return nil, errMalformed
	}
	if kind := headerType(signed); !slices.Contains(headerTypes, kind) {
		return nil, fmt.Errorf("the token's type %s is not that of an access token", quote(kind))
	}
	return signed, nil
}

// verifySignature returns the payload of a token that one of the issuer's keys has signed. It fetches the keys again before it refuses
// one, because the provider may have rotated them.
func (i *Issuer) verifySignature(ctx context.Context, signed *jose.JSONWebSignature) ([]byte, error) {
	keys, fresh := i.keys.forLogin()
	before := keys.fetches
	payload, err := keys.verify(signed)
	for err != nil && !fresh {
		var fetched bool
		if keys, fetched = i.keys.refresh(ctx); fetched {
			fresh = keys.fetches > before || keys.err != nil
		}
		if payload, err = keys.verify(signed); !fetched {
			break
		}
	}
	switch {
	case err == nil, err == errSignature && keys.has(signed.Signatures[0].Header.KeyID):
		return payload, err
	case i.isForeign(signed.UnsafePayloadWithoutVerification()):
		return nil, fmt.Errorf("%w, and a wrong issuer: expected %s", err, quote(i.Issuer))
	case keys.err != nil:
		return nil, fmt.Errorf("%w, and the keys of tokenIssuer '%s' cannot be loaded (see its lastError): %w", err, i.Name, sasl.ErrTemporary)
	case !fresh:
		return nil, fmt.Errorf("%w, and the keys cannot be fetched again yet: %w", err, sasl.ErrTemporary)
	}
	return nil, err
}

// has reports whether id names one of the keys. Otherwise a bad signature may be that of a new key.
func (k *keyState) has(id string) bool {
	return id != "" && slices.ContainsFunc(k.keys, func(key jose.JSONWebKey) bool { return key.KeyID == id })
}

// verify checks a token's signature. It ignores any key or URL in the token's own header.
func (k *keyState) verify(signed *jose.JSONWebSignature) ([]byte, error) {
	header := signed.Signatures[0].Header
	refusal := fmt.Errorf("%s %s", problem.UnknownTokenKey, quote(header.KeyID))
	for _, key := range k.keys {
		if header.KeyID != "" && key.KeyID != "" && header.KeyID != key.KeyID {
			continue
		}
		if refusal = errSignature; key.Algorithm != "" && key.Algorithm != header.Algorithm {
			continue
		}
		if payload, err := signed.Verify(key.Key); err == nil {
			return payload, nil
		}
	}
	return nil, refusal
}

// quote formats a value of a token or of the provider for an error.
func quote(value string) string { return "'" + safetext.Truncate(value, 100) + "'" }
