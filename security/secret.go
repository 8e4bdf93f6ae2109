package security

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"qdrouter/amqp/sasl"
	"qdrouter/amqp/sasl/proof"
)

// A secret is one user's stored credential: either a plain-text password, or SCRAM keys derived from it for one or more mechanisms.
type secret struct {
	password string
	keys     map[string]proof.Keys // by mechanism; nil for a plain-text password
	former   map[string]proof.Keys // of a former password that is still valid, with the salts of keys; or nil
}

// preferredSCRAM is the mechanism whose keys verify a PLAIN login if a user has several. It needs the least CPU per iteration.
const preferredSCRAM = "SCRAM-SHA-256"

func scramByName(name string) (proof.SCRAM, bool) {
	i := slices.IndexFunc(proof.SCRAMs, func(m proof.SCRAM) bool { return m.Name == name })
	if i < 0 {
		return proof.SCRAM{}, false
	}
	return proof.SCRAMs[i], true
}

// parseSecret parses the text after the user name in a users file: a plain-text password, or the keys of one or more SCRAM
// mechanisms, separated by spaces. It returns errUnknownScheme for keys or a hash of any other scheme. Keys have the form of RFC
// 5803, with the last three fields in base64:
//
//	SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>
func parseSecret(text string) (secret, error) {
	first, _, _ := strings.Cut(text, "$")
	if _, ok := scramByName(first); !ok {
		if passwordHash.MatchString(text) {
			return secret{}, errUnknownScheme
		}
		return secret{password: text}, nil
	}
	s := secret{keys: map[string]proof.Keys{}}
	for word := range strings.FieldsSeq(text) {
		name, rest, _ := strings.Cut(word, "$")
		m, ok := scramByName(name)
		if !ok && passwordHash.MatchString(word) {
			return secret{}, errUnknownScheme
		}
		if _, twice := s.keys[name]; !ok || twice {
			return secret{}, errors.New("malformed keys: expected one entry for each of one or more SCRAM mechanisms")
		}
		keys, ok := parseKeys(rest, m.Size())
		if !ok {
			return secret{}, fmt.Errorf("malformed keys for %s", name)
		}
		s.keys[name] = keys
	}
	return s, nil
}

func parseKeys(text string, size int) (k proof.Keys, ok bool) {
	work, pair, ok1 := strings.Cut(text, "$")
	count, salt, ok2 := strings.Cut(work, ":")
	stored, server, ok3 := strings.Cut(pair, ":")
	iterations, err := strconv.Atoi(count)
	if !ok1 || !ok2 || !ok3 || err != nil || iterations < 1 || iterations > proof.MaxIterations {
		return k, false
	}
	var errs [3]error
	var fields [3][]byte
	for i, s := range []string{salt, stored, server} {
		fields[i], errs[i] = base64.StdEncoding.DecodeString(s)
	}
	if errors.Join(errs[:]...) != nil || len(fields[0]) == 0 || len(fields[1]) != size || len(fields[2]) != size {
		return k, false
	}
	k.Salt, k.Iters, k.StoredKey, k.ServerKey = string(fields[0]), iterations, fields[1], fields[2]
	return k, true
}

// supports reports whether the secret can verify a login with the given password mechanism.
func (s secret) supports(mechanism string) bool {
	if s.keys == nil {
		return true
	}
	_, ok := s.keys[mechanism]
	return ok || mechanism == sasl.Plain
}

// An account holds the data that verifies a PLAIN, SCRAM or DIGEST-MD5 login. Unknown user names get an account too, so that
// neither the replies nor their timing reveal whether a user exists.
type account struct {
	secret
	found         bool
	store         credentialStore // the store that has the user
	version       []byte          // the seed of that store's table
	usedFormer    bool            // the login is checked against the former password
	name          string          // the user name that the client sent
	seed          []byte          // the key from which fake credentials are derived
	maxIterations int             // the highest iteration count among all users' keys; 0 if there are no keys
	anyPlaintext  bool            // some user has a plain-text password
	cache         *passwordCache  // the cache of the file that contains the user
}

// A passwordCache remembers the passwords of successful logins, as HMACs under a random per-process key. Key derivation is slow by
// design, and would take minutes when thousands of clients reconnect at once.
type passwordCache struct {
	key     [sha256.Size]byte
	digests sync.Map // by cacheKey; bounded by the number of passwords in the file
}

type cacheKey struct {
	user   string
	former bool
}

func newPasswordCache() *passwordCache {
	m := &passwordCache{}
	rand.Read(m.key[:])
	return m
}

func (m *passwordCache) digest(password string) []byte {
	mac := hmac.New(sha256.New, m.key[:])
	mac.Write([]byte(password))
	return mac.Sum(nil)
}

func (m *passwordCache) contains(key cacheKey, password string) bool {
	digest := m.digest(password) // computed even for an unknown user, to keep the timing uniform
	known, ok := m.digests.Load(key)
	return ok && hmac.Equal(known.([]byte), digest)
}

// fakeBytes returns n bytes that are constant for the user name and purpose, and that a client cannot predict.
func (a *account) fakeBytes(what string, n int) []byte {
	var b []byte
	for len(b) < n {
		mac := hmac.New(sha256.New, a.seed)
		fmt.Fprintf(mac, "%s %d %s", what, len(b), a.name)
		b = mac.Sum(b)
	}
	return b[:n]
}

// saltSize is the length in bytes of generated salts.
const saltSize = 16

// verifyPassword checks the password of a PLAIN login. If any user has SCRAM keys, it derives a key for every login, so that only a
// client with the correct password can observe a difference in timing.
func (a *account) verifyPassword(password string) bool {
	for _, former := range []bool{false, true} {
		if a.cache != nil && a.cache.contains(cacheKey{a.name, former}, password) && a.found {
			a.usedFormer = former
			return true
		}
	}
	name := preferredSCRAM
	if _, ok := a.keys[name]; !ok && len(a.keys) > 0 {
		for _, m := range proof.SCRAMs {
			if _, ok := a.keys[m.Name]; ok {
				name = m.Name
			}
		}
	}
	m, _ := scramByName(name)
	want, hasKeys := a.keys[name]
	if !hasKeys {
		want.Salt, want.Iters = string(a.fakeBytes("salt", saltSize)), a.maxIterations
	}
	var got proof.Keys
	if want.Iters > 0 {
		got, _ = m.Keys(password, want.Salt, want.Iters) // an error leaves got empty, which does not match
	}
	if hasKeys {
		isCurrent := subtle.ConstantTimeCompare(got.StoredKey, want.StoredKey) == 1
		a.usedFormer = !isCurrent && a.former != nil && subtle.ConstantTimeCompare(got.StoredKey, a.former[name].StoredKey) == 1
		if !isCurrent && !a.usedFormer {
			return false
		}
		a.cache.digests.Store(cacheKey{a.name, a.usedFormer}, a.cache.digest(password))
		return true
	}
	// Hashing hides the length, which ConstantTimeCompare alone does not.
	known, claimed := sha256.Sum256([]byte(a.password)), sha256.Sum256([]byte(password))
	return subtle.ConstantTimeCompare(known[:], claimed[:]) == 1 && a.found
}

// scramKeys returns the keys that verify a SCRAM login, which are fake for an unknown user. If any user has a plain-text password,
// keys are derived for every login to keep the timing uniform.
func (a *account) scramKeys(m proof.SCRAM) (proof.Keys, error) {
	keys, hasKeys := a.keys[m.Name]
	made := proof.Keys{StoredKey: a.fakeBytes("stored key", m.Size()), ServerKey: a.fakeBytes("server key", m.Size())}
	made.Salt, made.Iters = string(a.fakeBytes("salt "+m.Name, saltSize)), max(a.maxIterations, proof.MinIterations)
	if a.anyPlaintext {
		derived, err := m.Keys(a.password, made.Salt, made.Iters)
		if err != nil {
			return made, err
		}
		if a.found && a.secret.keys == nil {
			made = derived
		}
	}
	if hasKeys {
		return keys, nil
	}
	return made, nil
}

// plaintextPassword returns the password that verifies a DIGEST-MD5 login. It is fake if the user is unknown or has only keys.
func (a *account) plaintextPassword() string {
	if a.found && a.keys == nil {
		return a.password
	}
	return string(a.fakeBytes("password", saltSize))
}
