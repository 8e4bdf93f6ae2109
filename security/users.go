package security

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/xdg-go/stringprep"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// A userTable is the parsed contents of one credentials file.
type userTable struct {
	secrets       map[string]secret
	refused       map[string]error // users whose entry has an unknown scheme; they are not in secrets
	slips         []error          // entries that are valid, but probably not as intended
	seed          []byte           // for account.seed: a hash of the file, so it is as stable and as secret as the file
	maxIterations int              // the highest iteration count among the keys
	anyPlaintext  bool             // some user has a plain-text password
	unsupported   map[string]bool  // mechanisms for which some user has no credentials
	blank         bool             // the file has nothing but white space
	cache         *passwordCache   // discarded when the file changes
}

func newUserTable(data []byte) userTable {
	seed := sha256.Sum256(data)
	return userTable{secrets: map[string]secret{}, refused: map[string]error{}, seed: seed[:], unsupported: map[string]bool{},
		blank: len(bytes.TrimSpace(data)) == 0, cache: newPasswordCache()}
}

func (t *userTable) add(name string, s secret) {
	t.secrets[name] = s
	t.anyPlaintext = t.anyPlaintext || s.keys == nil
	for _, k := range s.keys {
		t.maxIterations = max(t.maxIterations, k.Iters)
	}
	for _, m := range passwordMechanisms {
		if !s.supports(m) {
			t.unsupported[m] = true
		}
	}
}

// A credentialStore is a source of users and their secrets.
type credentialStore interface {
	// load returns the current users. After an error, none of them can be verified.
	load() (userTable, error)
	// lookupKeys returns the keys under which the table may hold a user.
	lookupKeys(user string) []string
	// displayName formats one of those keys for the log.
	displayName(name string) string
}

// A userDirectory looks up users in several stores. The first store that has a user wins.
type userDirectory struct{ stores []credentialStore }

var errNoMatch = errors.New("user not found or wrong password")

// findAccount returns the account that verifies a login as user, whether or not the user exists.
func (u *userDirectory) findAccount(user string) *account {
	a := &account{name: user}
	for _, st := range u.stores {
		t, err := st.load()
		if err != nil {
			continue // loginError reports it
		}
		a.seed = append(a.seed, t.seed...)
		if !a.found {
			a.cache = t.cache
		}
		a.maxIterations, a.anyPlaintext = max(a.maxIterations, t.maxIterations), a.anyPlaintext || t.anyPlaintext
		for _, name := range st.lookupKeys(user) {
			if s, ok := t.secrets[name]; ok && !a.found {
				a.secret, a.found, a.store, a.version = s, true, st, t.seed
			}
		}
	}
	return a
}

// loginError returns the error to log for a failed login. It includes any errors of the stores and of the user's entry.
func (u *userDirectory) loginError(user string) error {
	var names []string
	var errs []error
	for _, st := range u.stores {
		t, err := st.load()
		errs = append(errs, err)
		for _, name := range st.lookupKeys(user) {
			names, errs = append(names, st.displayName(name)), append(errs, t.refused[name])
		}
	}
	slices.Sort(names)
	return errors.Join(append(errs, fmt.Errorf("%w: %.200q", errNoMatch, strings.Join(slices.Compact(names), ", ")))...)
}

// allSupport reports whether every user can log in with a mechanism. Offering one that fails for some users would keep their
// clients from trying a mechanism that works.
func (u *userDirectory) allSupport(mechanism string) bool {
	for _, st := range u.stores {
		if t, err := st.load(); err == nil && t.unsupported[mechanism] {
			return false
		}
	}
	return true
}

// A credentialsFile is reloaded when it changes.
type credentialsFile struct {
	path  string
	parse func([]byte) (userTable, error)

	mu    sync.Mutex // guards the fields below
	table userTable  // the last table that was parsed successfully
	stamp fileStamp  // the file version that table came from; zero after an error
}

// load returns the file's current contents. An unreadable file is an error, with no fallback to the previous table: a broken file
// must not restore a removed user.
func (f *credentialsFile) load() (userTable, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := stampFiles([]string{f.path})[0]
	if f.stamp.info != nil && f.stamp.unchanged(now) {
		return f.table, nil
	}
	f.stamp = fileStamp{}
	data, err := safefile.Read(f.path, safefile.Large)
	if err != nil {
		return userTable{}, err
	}
	if seed := sha256.Sum256(data); !bytes.Equal(seed[:], f.table.seed) { // unchanged contents keep their password cache
		t, err := f.parse(data)
		if err != nil {
			return userTable{}, fmt.Errorf("%s: %w", f.path, err)
		}
		f.table = t
	}
	f.stamp = now
	return f.table, nil
}

// sasldb is a store in the format of Cyrus SASL (CFG M15).
type sasldb struct {
	credentialsFile
	realms []string // tried for user names without `@`
}

func newSASLDB(path string, realms []string) *sasldb {
	return &sasldb{credentialsFile: credentialsFile{path: path, parse: parseSASLDB}, realms: realms}
}

// lookupKeys returns database keys of the form user NUL realm (CFG M7).
func (d *sasldb) lookupKeys(user string) []string {
	if name, realm, ok := strings.Cut(user, "@"); ok {
		return []string{name + "\x00" + realm}
	}
	names := make([]string, len(d.realms))
	for i, realm := range d.realms {
		names[i] = user + "\x00" + realm
	}
	return names
}

func (d *sasldb) displayName(name string) string { return strings.Replace(name, "\x00", "@", 1) }

// parseSASLDB extracts the plain-text passwords from a sasldb file.
func parseSASLDB(data []byte) (userTable, error) {
	t := newUserTable(data)
	add := func(key, value []byte) {
		name, ok := strings.CutSuffix(string(key), "\x00userPassword")
		if ok && strings.Count(name, "\x00") == 1 && len(value) > 0 {
			t.add(name, secret{password: string(value)})
		}
	}
	var err error
	if order := gdbmOrder(data); order != nil {
		err = readGDBM(data, order, add)
	} else if err = readBDBHash(data, add); err != nil {
		err = fmt.Errorf("%w; a sasldb must be a Berkeley DB hash or GDBM file, so for another format move the users to a usersFile with qdusers", err)
	}
	return t, err
}

// A usersFile is a text store with lines of the form `user:keys` or `user:password` (CFG M16).
type usersFile struct{ credentialsFile }

func newUsersFile(path string) *usersFile {
	return &usersFile{credentialsFile{path: path, parse: parseUsers}}
}

func (*usersFile) lookupKeys(user string) []string { return []string{user} }

func (*usersFile) displayName(name string) string { return name }

func parseUsers(data []byte) (userTable, error) {
	t := newUserTable(data)
	text, err := textfile.Decode(data)
	if err != nil {
		return userTable{}, err
	}
	n := 0
	for line := range strings.Lines(text) {
		n++
		if err := checkVersion(line); err != nil {
			return userTable{}, fmt.Errorf("line %d: %w", n, err)
		}
		if user, keys, ok := splitFormerLine(line); ok && !t.addFormer(user, keys) && len(t.slips) < maxSlips {
			t.slips = append(t.slips, fmt.Errorf("line %d: the former password of %.100q is ignored, because it belongs to no entry above it", n, user))
		}
		user, rest, ok := splitUserLine(line)
		if !ok {
			continue
		}
		if user == "" || rest == "" {
			return userTable{}, fmt.Errorf("line %d: want user:password", n)
		}
		if _, twice := t.secrets[user]; twice || t.refused[user] != nil {
			return userTable{}, fmt.Errorf("line %d: user %s is listed twice", n, user)
		}
		s, err := parseSecret(rest)
		if errors.Is(err, errUnknownScheme) {
			t.refused[user] = fmt.Errorf("line %d: user %s cannot log in: %w", n, user, err)
			continue
		}
		if err != nil {
			return userTable{}, fmt.Errorf("line %d: %w", n, err)
		}
		t.add(user, s)
		if slip := entrySlip(user, s); slip != "" && len(t.slips) < maxSlips {
			t.slips = append(t.slips, fmt.Errorf("line %d: %s", n, slip))
		}
	}
	return t, nil
}

// maxSlips bounds the warnings about one users file.
const maxSlips = 10

// entrySlip describes the likely slip in an entry of a users file, or returns "". The entry keeps its meaning.
func entrySlip(user string, s secret) string {
	switch err := checkPrepared(user); {
	case err != nil:
		return err.Error()
	case user != strings.TrimSpace(user):
		return fmt.Sprintf("the user name %+.100q starts or ends with white space, which is part of the name", user)
	case s.password != strings.TrimSpace(s.password):
		return fmt.Sprintf("the password of %.100q starts or ends with white space, which is part of the password", user)
	}
	return ""
}

// checkPrepared refuses a name that SCRAM clients change before they send it (RFC 5802 §5.1). Treating both spellings as one user
// would be unsafe, because the policy compares names exactly.
func checkPrepared(user string) error {
	if prepared, err := stringprep.SASLprep.Prepare(user); err == nil && prepared != user {
		return fmt.Errorf("SCRAM clients send the user name %+.100q as %+.100q (SASLprep), so they cannot log in; use that spelling", user, prepared)
	}
	return nil
}

// splitUserLine splits a line of a users file. ok is false for blank lines and comments. Spaces are part of the password.
func splitUserLine(line string) (user, secret string, ok bool) {
	line = strings.TrimRight(line, "\r\n")
	if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
		return "", "", false
	}
	user, secret, _ = strings.Cut(line, ":")
	return user, secret, true
}
