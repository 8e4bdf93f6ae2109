package security

import (
	"bytes"
	"fmt"

	"qdrouter/amqp/sasl/proof"
)

// This file decides whether the password of an open connection is still valid (SEC 4.10).

// A Login records the credential with which a client has logged in.
type Login struct {
	User string

	secret  secret // without former keys
	store   credentialStore
	version []byte // the seed of the store's table at the login
}

// Login returns the login of a client that has authenticated, or nil if it has used no password of the router's users.
func (p *Peer) Login() *Login {
	a := p.account
	if a == nil || !a.found {
		return nil
	}
	l := &Login{User: a.name, secret: secret{password: a.password, keys: a.keys}, store: a.store, version: a.version}
	if a.usedFormer {
		l.secret.keys = a.former
	}
	return l
}

// A loadedStore is a credentialStore as it was at one moment.
type loadedStore struct {
	credentialStore
	table userTable
	err   error
}

func (s loadedStore) load() (userTable, error) { return s.table, s.err }

// LoginCheck rereads the users, and returns a function that fails for a login whose account or
// password is gone. An unreadable or blank file fails no login, because it may be half written.
func (s *SASL) LoginCheck() func(*Login) error {
	var now userDirectory
	loaded := map[credentialStore]loadedStore{}
	for _, st := range s.stores() {
		t, err := st.load()
		loaded[st] = loadedStore{st, t, err}
		now.stores = append(now.stores, loaded[st])
	}
	return func(l *Login) error {
		if own := loaded[l.store]; own.err != nil || own.table.blank || bytes.Equal(own.table.seed, l.version) {
			return nil
		}
		switch a := now.findAccount(l.User); {
		case !a.found:
			return fmt.Errorf("the user %.100q has been removed", l.User)
		case !a.has(l.secret):
			return fmt.Errorf("the password of the user %.100q is no longer valid", l.User)
		}
		return nil
	}
}

// has reports whether s is the account's current or former password. Keys with different salts count
// as different passwords, because nothing else is known about them.
func (a *account) has(s secret) bool {
	if s.keys == nil {
		return a.verifyPassword(s.password)
	}
	return shareKey(s.keys, a.keys) || shareKey(s.keys, a.former)
}

func shareKey(a, b map[string]proof.Keys) bool {
	for mechanism, keys := range a {
		if bytes.Equal(keys.StoredKey, b[mechanism].StoredKey) {
			return true
		}
	}
	return false
}
