package security

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"qdrouter/internal/safefile"
)

// A userTable is the parsed contents of one credentials file.
type table struct {
	secrets map[string]secret
	refused map[string]error // users whose entry has an unknown scheme; they are not in secrets
	seed    []byte           // for account.seed: a hash of the file, so it is as stable and as secret as the file
	work    int              // the highest iteration count among the keys
	clear   bool             // some user has a plain-text password
	lacking map[string]bool  // mechanisms for which some user has no credentials
	memo    *memo            // discarded when the file changes
}

func newTable(data []byte) table {
	seed := sha256.Sum256(data)
	return table{secrets: map[string]secret{}, refused: map[string]error{}, seed: seed[:], lacking: map[string]bool{}, memo: newMemo()}
}

func (t *table) add(name string, s secret) {
	t.secrets[name] = s
	t.clear = t.clear || s.keys == nil
	for _, k := range s.keys {
		t.work = max(t.work, k.Iters)
	}
	for _, m := range withPassword {
		if !s.has(m) {
			t.lacking[m] = true
		}
	}
}

// A credentialStore is a source of users and their secrets.
type store interface {
	// load returns the current users. After an error, none of them can be verified.
	load() (table, error)
	// lookupKeys returns the keys under which the table may hold a user.
	names(user string) []string
	// displayName formats one of those keys for the log.
	shown(name string) string
}

// A userDirectory looks up users in several stores. The first store that has a user wins.
type users struct{ stores []store }

var errNoMatch = errors.New("user not found or wrong password")

// findAccount returns the account that verifies a login as user, whether or not the user exists.
func (u *users) find(user string) *account {
	a := &account{name: user}
	for _, st := range u.stores {
		t, err := st.load()
		if err != nil {
			continue // loginError reports it
		}
		a.seed = append(a.seed, t.seed...)
		if !a.found {
			a.memo = t.memo
		}
		a.work, a.clear = max(a.work, t.work), a.clear || t.clear
		for _, name := range st.names(user) {
			if s, ok := t.secrets[name]; ok && !a.found {
				a.secret, a.found = s, true
			}
		}
	}
	return a
}

// loginError returns the error to log for a failed login. It includes any errors of the stores and of the user's entry.
func (u *users) wrong(user string) error {
	var names []string
	var errs []error
	for _, st := range u.stores {
		t, err := st.load()
		errs = append(errs, err)
		for _, name := range st.names(user) {
			names, errs = append(names, st.shown(name)), append(errs, t.refused[name])
		}
	}
	slices.Sort(names)
	return errors.Join(append(errs, fmt.Errorf("%w: %.200q", errNoMatch, strings.Join(slices.Compact(names), ", ")))...)
}

// allSupport reports whether every user can log in with a mechanism. Offering one that fails for some users would keep their
// clients from trying a mechanism that works.
func (u *users) allHave(mechanism string) bool {
	for _, st := range u.stores {
		if t, err := st.load(); err == nil && t.lacking[mechanism] {
			return false
		}
	}
	return true
}

// A credentialsFile is reloaded when it changes.
type file struct {
	path  string
	parse func([]byte) (table, error)

	mu    sync.Mutex // guards the fields below
	table table      // the last table that was parsed successfully
	seen  look       // the file version that table came from; zero after an error
}

// load returns the file's current contents. An unreadable file is an error, with no fallback to the previous table: a broken file
// must not restore a removed user.
func (f *file) load() (table, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := lookAt([]string{f.path})[0]
	if f.seen.info != nil && f.seen.same(now) {
		return f.table, nil
	}
	f.seen = look{}
	data, err := safefile.Read(f.path, safefile.Large)
	if err != nil {
		return table{}, err
	}
	if seed := sha256.Sum256(data); !bytes.Equal(seed[:], f.table.seed) { // unchanged contents keep their password cache
		t, err := f.parse(data)
		if err != nil {
			return table{}, fmt.Errorf("%s: %w", f.path, err)
		}
		f.table = t
	}
	f.seen = now
	return f.table, nil
}

// sasldb is a store in the format of Cyrus SASL (CFG M15).
type sasldb struct {
	file
	realms []string // tried for user names without `@`
}

func newSASLDB(path string, realms []string) *sasldb {
	return &sasldb{file: file{path: path, parse: parseSASLDB}, realms: realms}
}

// lookupKeys returns database keys of the form user NUL realm (CFG M7).
func (d *sasldb) names(user string) []string {
	if name, realm, ok := strings.Cut(user, "@"); ok {
		return []string{name + "\x00" + realm}
	}
	names := make([]string, len(d.realms))
	for i, realm := range d.realms {
		names[i] = user + "\x00" + realm
	}
	return names
}

func (d *sasldb) shown(name string) string { return strings.Replace(name, "\x00", "@", 1) }

// parseSASLDB extracts the plain-text passwords from a sasldb file.
func parseSASLDB(data []byte) (table, error) {
	t := newTable(data)
	err := readHash(data, func(key, value []byte) {
		name, ok := strings.CutSuffix(string(key), "\x00userPassword")
		if ok && strings.Count(name, "\x00") == 1 && len(value) > 0 {
			t.add(name, secret{password: string(value)})
		}
	})
	return t, err
}

// A usersFile is a text store with lines of the form `user:keys` or `user:password` (CFG M16).
type usersFile struct{ file }

func newUsersFile(path string) *usersFile {
	return &usersFile{file{path: path, parse: parseUsers}}
}

func (*usersFile) names(user string) []string { return []string{user} }

func (*usersFile) shown(name string) string { return name }

func parseUsers(data []byte) (table, error) {
	t := newTable(data)
	n := 0
	for line := range strings.Lines(string(data)) {
		n++
		if err := checkVersion(line); err != nil {
			return table{}, fmt.Errorf("line %d: %w", n, err)
		}
		user, rest, ok := userLine(line)
		if !ok {
			continue
		}
		if user == "" || rest == "" {
			return table{}, fmt.Errorf("line %d: want user:password", n)
		}
		if _, twice := t.secrets[user]; twice || t.refused[user] != nil {
			return table{}, fmt.Errorf("line %d: user %s is listed twice", n, user)
		}
		s, err := parseSecret(rest)
		if errors.Is(err, errUnknownScheme) {
			t.refused[user] = fmt.Errorf("line %d: user %s cannot log in: %w", n, user, err)
			continue
		}
		if err != nil {
			return table{}, fmt.Errorf("line %d: %w", n, err)
		}
		t.add(user, s)
	}
	return t, nil
}

// splitUserLine splits a line of a users file. ok is false for blank lines and comments. Spaces are part of the password.
func userLine(line string) (user, secret string, ok bool) {
	line = strings.TrimRight(line, "\r\n")
	if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
		return "", "", false
	}
	user, secret, _ = strings.Cut(line, ":")
	return user, secret, true
}
