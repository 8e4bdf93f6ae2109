package security

import (
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"qdrouter/internal/files/format"
)

// A users file declares its format in a comment that starts with versionPrefix. A file without one has version 1.
const (
	versionPrefix    = "#qdrouter-users-version:"
	usersFileVersion = 1
)

// checkVersion refuses a line that declares another version of the users file.
func checkVersion(line string) error {
	text, ok := strings.CutPrefix(line, versionPrefix)
	if !ok {
		return nil
	}
	version, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return errors.New("the format version is not a number")
	}
	return format.Check("the users file", version, usersFileVersion)
}

// refusals returns an error for each refused entry, sorted by user.
func (t *userTable) refusals() (errs []error) {
	for _, user := range slices.Sorted(maps.Keys(t.refused)) {
		errs = append(errs, t.refused[user])
	}
	return errs
}

// CheckUsers returns an error that lists the entries of a users file that are refused.
func CheckUsers(path string) error {
	t, err := newUsersFile(path).load()
	if err != nil {
		return err
	}
	return errors.Join(t.refusals()...)
}

// errUnknownScheme refuses one entry of a users file. It does not quote the entry, which may be a password after all.
var errUnknownScheme = errors.New("the entry looks like a password hash of a scheme that this release does not support: " +
	"upgrade qdrouter, or set the password with qdusers change")

// passwordHash matches the usual notations of stored credentials. If such an entry counted as a plain-text password,
// anyone who had seen the hash could log in with it. The patterns are narrow enough to pass passwords such as pa$$word.
var passwordHash = regexp.MustCompile(`^\s*(?:` + strings.Join([]string{
	`(?i:[${]?(?:scram-|argon2|pbkdf2|bcrypt|scrypt|yescrypt)[\w./+-]*[$}])`, // a known family of schemes
	`[\w./+-]+\$\d+:\S+\$\S+:\S`,                  // RFC 5803
	`\$?[\w./+-]+\$v=?\d+[$:,]`,                   // a scheme and its version
	`\$?[\w./+-]+\$\S*[$:][\w./+=-]{20,}(?:\s|$)`, // crypt(3), PHC and RFC 3112
	`\{[A-Z][A-Z0-9._-]*\}[\w./+=$-]{20,}`,        // RFC 2307
}, "|") + `)`)
