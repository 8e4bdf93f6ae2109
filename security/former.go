package security

import (
	"maps"
	"strings"

	"qdrouter/amqp/sasl/proof"
)

// This file lets a user keep a former password while the clients change to the new one (SEC 4.11).

// formerPrefix starts the line with a user's former keys. The line is a comment, so the file keeps
// its version: a release that ignores the line only refuses the former password.
const formerPrefix = "#qdrouter-former-password:"

// splitFormerLine is splitUserLine for a line with former keys.
func splitFormerLine(line string) (user, keys string, ok bool) {
	if line, ok = strings.CutPrefix(line, formerPrefix); !ok {
		return "", "", false
	}
	return splitUserLine(line)
}

// addFormer gives a user the former keys in text, if they have the salts of the current keys. SCRAM
// needs that, because it sends the salt before it learns which password the client has. It also
// voids the line once anything else has replaced the user's entry.
func (t *userTable) addFormer(user, text string) (ok bool) {
	s := t.secrets[user]
	former, err := parseSecret(text)
	hasSameSalt := func(a, b proof.Keys) bool { return a.KeyFactors == b.KeyFactors }
	if err != nil || s.keys == nil || !maps.EqualFunc(s.keys, former.keys, hasSameSalt) {
		return false
	}
	s.former = former.keys
	t.secrets[user] = s
	return true
}

// formerKeys returns the keys of the account's former password for a SCRAM login, if it has one.
func (a *account) formerKeys(m proof.SCRAM) (keys proof.Keys, ok bool) {
	keys, a.usedFormer = a.former[m.Name]
	return keys, a.usedFormer
}
