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

// A secret is what is known of one user: the password, or keys made from it for one or more of the
// SCRAM mechanisms, from which nobody can read it.
type secret struct {
	password string
	keys     map[string]proof.Keys // by mechanism; nil when the password itself is known
}

// byFile is the mechanism whose keys PLAIN is checked with if there are several: the one that takes
// processors the least for the same rounds.
const byFile = "SCRAM-SHA-256"

func scramOf(name string) (proof.SCRAM, bool) {
	i := slices.IndexFunc(proof.SCRAMs, func(m proof.SCRAM) bool { return m.Name == name })
	if i < 0 {
		return proof.SCRAM{}, false
	}
	return proof.SCRAMs[i], true
}

// parseSecret reads what stands behind a user's name in a text file: keys for one mechanism or several,
// with a blank between them, or a plain-text password. The error is errUnknownScheme for keys or a hash of any other
// scheme. Keys are written as in RFC 5803:
// SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>, the last three in base64.
func parseSecret(text string) (secret, error) {
	first, _, _ := strings.Cut(text, "$")
	if _, ok := scramOf(first); !ok {
		if passwordHash.MatchString(text) {
			return secret{}, errUnknownScheme
		}
		return secret{password: text}, nil
	}
	s := secret{keys: map[string]proof.Keys{}}
	for word := range strings.FieldsSeq(text) {
		name, rest, _ := strings.Cut(word, "$")
		m, ok := scramOf(name)
		if !ok && passwordHash.MatchString(word) {
			return secret{}, errUnknownScheme
		}
		if _, twice := s.keys[name]; !ok || twice {
			return secret{}, errors.New("malformed keys: want those of one SCRAM mechanism or of several")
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
	var octets [3][]byte
	for i, s := range []string{salt, stored, server} {
		octets[i], errs[i] = base64.StdEncoding.DecodeString(s)
	}
	if errors.Join(errs[:]...) != nil || len(octets[0]) == 0 || len(octets[1]) != size || len(octets[2]) != size {
		return k, false
	}
	k.Salt, k.Iters, k.StoredKey, k.ServerKey = string(octets[0]), iterations, octets[1], octets[2]
	return k, true
}

// has tells whether the user can log in by a mechanism that needs a password.
func (s secret) has(mechanism string) bool {
	if s.keys == nil {
		return true
	}
	_, ok := s.keys[mechanism]
	return ok || mechanism == sasl.Plain
}

// An account is what PLAIN, SCRAM and DIGEST-MD5 are decided with. There is one for every name that
// somebody may claim, and who does not know whether it is a user's cannot tell by answers or by the
// time they take.
type account struct {
	secret
	found bool
	name  string // as claimed
	seed  []byte // of what is made up for names that are nobody's
	work  int    // most iterations that any user's keys need; 0 when there are none
	clear bool   // some user's password is known
	memo  *memo  // of the file that the user is in
}

// A memo knows the passwords with which users of a file have come in, as digests under a key of this
// process. Deriving keys is slow on purpose: when thousands come back at once, it would take minutes.
type memo struct {
	key     [sha256.Size]byte
	digests sync.Map // of a user's name; there are no more than users in the file
}

func newMemo() *memo {
	m := &memo{}
	rand.Read(m.key[:])
	return m
}

func (m *memo) digest(password string) []byte {
	mac := hmac.New(sha256.New, m.key[:])
	mac.Write([]byte(password))
	return mac.Sum(nil)
}

func (m *memo) knows(user, password string) bool {
	digest := m.digest(password) // in any case: see account
	known, ok := m.digests.Load(user)
	return ok && hmac.Equal(known.([]byte), digest)
}

// madeUp is something of n octets that is always the same for the name and that nobody else can know.
func (a *account) madeUp(what string, n int) []byte {
	var b []byte
	for len(b) < n {
		mac := hmac.New(sha256.New, a.seed)
		fmt.Fprintf(mac, "%s %d %s", what, len(b), a.name)
		b = mac.Sum(b)
	}
	return b[:n]
}

// saltSize is how many octets the salts have that we make.
const saltSize = 16

// matches is PLAIN's question. It derives a key whatever is known, if that is needed for any user; only
// who has the right password may notice a difference.
func (a *account) matches(password string) bool {
	if a.memo != nil && a.memo.knows(a.name, password) && a.found {
		return true
	}
	name := byFile
	if _, ok := a.keys[name]; !ok && len(a.keys) > 0 {
		for _, m := range proof.SCRAMs {
			if _, ok := a.keys[m.Name]; ok {
				name = m.Name
			}
		}
	}
	m, _ := scramOf(name)
	want, hasKeys := a.keys[name]
	if !hasKeys {
		want.Salt, want.Iters = string(a.madeUp("salt", saltSize)), a.work
	}
	var got proof.Keys
	if want.Iters > 0 {
		got, _ = m.Keys(password, want.Salt, want.Iters) // no keys on an error
	}
	if hasKeys {
		if subtle.ConstantTimeCompare(got.StoredKey, want.StoredKey) != 1 {
			return false
		}
		a.memo.digests.Store(a.name, a.memo.digest(password))
		return true
	}
	// Hashing hides the length, which ConstantTimeCompare alone does not.
	known, claimed := sha256.Sum256([]byte(a.password)), sha256.Sum256([]byte(password))
	return subtle.ConstantTimeCompare(known[:], claimed[:]) == 1 && a.found
}

// keysFor is SCRAM's question. Where some user's password is known, and keys have to be made from it, they are
// made for everybody.
func (a *account) keysFor(m proof.SCRAM) (proof.Keys, error) {
	keys, hasKeys := a.keys[m.Name]
	made := proof.Keys{StoredKey: a.madeUp("stored key", m.Size()), ServerKey: a.madeUp("server key", m.Size())}
	made.Salt, made.Iters = string(a.madeUp("salt "+m.Name, saltSize)), max(a.work, proof.MinIterations)
	if a.clear {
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

// clearPassword is DIGEST-MD5's question.
func (a *account) clearPassword() string {
	if a.found && a.keys == nil {
		return a.password
	}
	return string(a.madeUp("password", saltSize))
}
