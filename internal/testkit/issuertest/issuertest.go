// Package issuertest signs tokens for tests.
package issuertest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// The default issuer and audience of the tokens.
const (
	Issuer   = "https://login.example.com"
	Audience = "qdrouter"
)

// A Key is a provider's private key.
type Key struct{ jose.JSONWebKey }

// Claims are added to a token's defaults. A nil value removes a claim.
type Claims = map[string]any

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NewKey generates a key with an id.
func NewKey(id string) *Key {
	return &Key{jose.JSONWebKey{Key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), KeyID: id, Algorithm: string(jose.ES256)}}
}

// Token returns a token for a subject that is valid for at least lifetime, and less than a second more. more may be nil.
func (k *Key) Token(subject string, lifetime time.Duration, more Claims) string {
	claims := Claims{"iss": Issuer, "aud": Audience, "sub": subject, "exp": time.Now().Add(lifetime + time.Second - 1).Unix()}
	maps.Copy(claims, more)
	maps.DeleteFunc(claims, func(_ string, v any) bool { return v == nil })
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(k.Algorithm), Key: k.JSONWebKey}, nil))
	return must(jwt.Signed(signer).Claims(claims).Serialize())
}

// KeySet returns the public keys as a JSON Web Key Set.
func KeySet(keys ...*Key) []byte {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, k := range keys {
		set.Keys = append(set.Keys, k.Public())
	}
	return must(json.Marshal(set))
}

// Section returns a tokenIssuer section that trusts the key, and reads the groups from the claim "groups".
func (k *Key) Section(t testing.TB, name string) string {
	file := filepath.Join(t.TempDir(), "keys.json")
	WriteFile(t, file, string(KeySet(k)))
	return "tokenIssuer {\n name: " + name + "\n issuer: " + Issuer + "\n audience: " + Audience + "\n groupsClaim: groups\n jwksFile: " + file + "\n}\n"
}

// WriteFile replaces a file atomically, as Kubernetes does with a token.
func WriteFile(t testing.TB, path, text string) {
	t.Helper()
	err := os.WriteFile(path+".new", []byte(text), 0o600)
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		t.Error(err)
	}
}
