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

// A table is one file of users as read.
type table struct {
	secrets map[string]secret
	refused map[string]error // users whose entry has an unknown scheme; they are not in secrets
	seed    []byte           // as account has it; the same for the same file, and as secret as that
	work    int              // most iterations of any keys in it
	clear   bool             // some password is known
	lacking map[string]bool  // mechanisms by which not every user can log in
	memo    *memo            // forgotten when the file changes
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

// A store is where secrets of users are kept.
type store interface {
	// load returns the users as they are now. An error means that none of them can be verified.
	load() (table, error)
	// names are those that a user is looked up by in the table.
	names(user string) []string
	// shown is one of these names as log readers know it.
	shown(name string) string
}

// users asks several stores for one user.
type users struct{ stores []store }

var errNoMatch = errors.New("user not found or wrong password")

// find gathers what the question whether somebody is user is decided with.
func (u *users) find(user string) *account {
	a := &account{name: user}
	for _, st := range u.stores {
		t, err := st.load()
		if err != nil {
			continue // wrong tells of it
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

// wrong words for the log that nobody is user, or somebody else.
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

// allHave tells whether every user can log in by a mechanism. One that is offered and fails for some would
// keep their clients from trying what works.
func (u *users) allHave(mechanism string) bool {
	for _, st := range u.stores {
		if t, err := st.load(); err == nil && t.lacking[mechanism] {
			return false
		}
	}
	return true
}

// A file is a credentials file that is read again when it has changed.
type file struct {
	path  string
	parse func([]byte) (table, error)

	mu    sync.Mutex // guards what follows
	table table      // the last good one
	seen  look       // of the file that it was read from; none when that is of no use
}

// load returns the contents as they are now. What cannot be read is an error,
// not the state before: a removed user must not come back by a broken file.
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
	if seed := sha256.Sum256(data); !bytes.Equal(seed[:], f.table.seed) { // else what is remembered of users is good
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
	realms []string // of names without `@`
}

func newSASLDB(path string, realms []string) *sasldb {
	return &sasldb{file: file{path: path, parse: parseSASLDB}, realms: realms}
}

// names are the keys of the database: user NUL realm (CFG M7).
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

// parseSASLDB keeps the clear-text passwords.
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

// A usersFile is a store in lines `user:keys` or `user:password` (CFG M16).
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

// userLine takes a line of a users file apart. Blank lines and those that start with # are of no user.
// Blanks belong to the password.
func userLine(line string) (user, secret string, ok bool) {
	line = strings.TrimRight(line, "\r\n")
	if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
		return "", "", false
	}
	user, secret, _ = strings.Cut(line, ":")
	return user, secret, true
}
