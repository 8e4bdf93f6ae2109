package security

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"unicode"

	"qdrouter/amqp/sasl/proof"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// defaultIterations is the PBKDF2 iteration count of new keys, above the minimum of 4,096 in RFC 7677 §4. The router pays this
// cost for a PLAIN login, and the client for a SCRAM login.
const defaultIterations = 15_000

// deriveKeys returns the keys of a password with the mechanisms, salts and iteration counts of like.
// If like is nil, it uses every SCRAM mechanism and new salts.
func deriveKeys(password string, like map[string]proof.Keys) (keys map[string]proof.Keys, err error) {
	keys = map[string]proof.Keys{}
	for _, m := range proof.SCRAMs {
		k, ok := like[m.Name]
		if like == nil {
			salt := make([]byte, saltSize)
			rand.Read(salt)
			k.Salt, k.Iters = string(salt), defaultIterations
		} else if !ok {
			continue
		}
		if keys[m.Name], err = m.Keys(password, k.Salt, k.Iters); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// formatKeys returns a line of a users file.
func formatKeys(user string, keys map[string]proof.Keys) string {
	var words []string
	for _, m := range proof.SCRAMs {
		if k, ok := keys[m.Name]; ok {
			b64 := base64.StdEncoding.EncodeToString
			words = append(words, fmt.Sprintf("%s$%d:%s$%s:%s", m.Name, k.Iters, b64([]byte(k.Salt)), b64(k.StoredKey), b64(k.ServerKey)))
		}
	}
	return user + ":" + strings.Join(words, " ") + "\n"
}

// formatUserLine returns a line of a users file with new keys for every SCRAM mechanism.
func formatUserLine(user, password string) (string, error) {
	keys, err := deriveKeys(password, nil)
	return formatKeys(user, keys), err
}

// Errors of the functions that edit a users file.
var (
	errNoUser    = errors.New("there is no such user")
	errIsUser    = errors.New("the user already exists")
	errHasFormer = errors.New("the user already has a former password: end it with drop-former first")
	errUserName  = errors.New("a user name must not be empty, start with #, or contain a colon or a control character")
)

// AddUser adds a user to the file, and creates the file if necessary.
func AddUser(path, user, password string) error {
	if user == "" || user[0] == '#' || strings.ContainsFunc(user, func(r rune) bool { return r == ':' || unicode.IsControl(r) }) {
		return errUserName
	}
	if err := checkPrepared(user); err != nil {
		return err
	}
	return editUsers(path, user, true, func(old string, _ secret) (string, error) {
		if old != "" {
			return "", errIsUser
		}
		return formatUserLine(user, password)
	})
}

// ChangeUser sets the password of an existing user, and ends any former one. An unchanged password
// keeps its keys unless they are weaker than new ones, so that its connections stay open.
func ChangeUser(path, user, password string) error {
	return editUsers(path, user, false, func(_ string, s secret) (string, error) {
		isStrong := len(s.keys) == len(proof.SCRAMs) && s.keys[preferredSCRAM].Iters >= defaultIterations
		if keys, err := deriveKeys(password, s.keys); err == nil && isStrong && (shareKey(keys, s.keys) || shareKey(keys, s.former)) {
			return formatKeys(user, keys), nil
		}
		return formatUserLine(user, password)
	})
}

// RotatePassword is like ChangeUser, but the present password stays valid until [DropFormerPassword].
func RotatePassword(path, user, password string) error {
	return editUsers(path, user, false, func(_ string, s secret) (_ string, err error) {
		former := s.keys
		if former == nil && s.password == "" {
			return "", errUnknownScheme
		} else if former == nil {
			if former, err = deriveKeys(s.password, nil); err != nil {
				return "", err
			}
		}
		keys, err := deriveKeys(password, former)
		if s.former != nil {
			if !shareKey(keys, s.keys) {
				return "", errHasFormer
			}
			former = s.former // the same command again changes nothing
		}
		return formatKeys(user, keys) + formerPrefix + formatKeys(user, former), err
	})
}

// DropFormerPassword ends the former password of a user, if there is one.
func DropFormerPassword(path, user string) error {
	return editUsers(path, user, false, func(old string, _ secret) (string, error) { return old, nil })
}

// RemoveUser removes a user from the file.
func RemoveUser(path, user string) error {
	return editUsers(path, user, false, func(string, secret) (string, error) { return "", nil })
}

// A User is an entry of a users file.
type User struct {
	Name        string
	IsPlaintext bool // the password is stored in plain text
	HasFormer   bool // a former password is still valid
}

// ListUsers returns the users of the file in order.
func ListUsers(path string) (users []User, err error) {
	data, err := safefile.ReadArgument(path, safefile.Large)
	if err != nil {
		return nil, err
	}
	t, err := parseUsers(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	text, _ := textfile.Decode(data) // parseUsers has succeeded
	for line := range strings.Lines(text) {
		if user, _, ok := splitUserLine(line); ok {
			s := t.secrets[user]
			users = append(users, User{user, s.keys == nil && t.refused[user] == nil, s.former != nil})
		}
	}
	return users, nil
}

// withoutUsers is the content of a file whose last user was removed. A blank file would close no connection (SEC 4.10).
const withoutUsers = "# Edit this file with qdusers.\n"

// editUsers replaces a user's line, and that of its former password, by the result of change; "" stands for no line. Unless create is
// set, the user must exist. All other lines are kept, including comments, and are saved in UTF-8 with Unix line ends. The file is
// replaced atomically, and concurrent edits are serialized by a file lock.
func editUsers(path, user string, create bool, change func(old string, s secret) (string, error)) error {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real // replace the target, not the symbolic link
	}
	if err := safefile.Check(path); err != nil {
		return err
	}
	f, err := openLocked(path, create)
	if err != nil {
		return err
	}
	defer f.Close()
	var data bytes.Buffer
	if _, err := data.ReadFrom(f); err != nil {
		return err
	}
	t, err := parseUsers(data.Bytes())
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	var before, after, old string
	text, _ := textfile.Decode(data.Bytes()) // parseUsers has succeeded
	for line := range strings.Lines(text) {
		owner, _, isFormer := splitFormerLine(line)
		switch name, _, ok := splitUserLine(line); {
		case isFormer && owner == user:
		case ok && name == user:
			old = line
		case old == "":
			before += line
		default:
			after += line
		}
	}
	if old == "" && !create {
		return errNoUser
	}
	line, err := change(old, t.secrets[user])
	if err != nil {
		return err
	}
	if old == "" && before != "" && !strings.HasSuffix(before, "\n") {
		before += "\n"
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if text = before + line + after; strings.TrimSpace(text) == "" {
		text = withoutUsers
	}
	return diskio.Replace(path, []byte(text), diskio.ReplaceOptions{Like: info, Durable: true})
}

// openLocked opens a users file and locks it exclusively. With create, a missing file is created with mode 0600.
func openLocked(path string, create bool) (*os.File, error) {
	flags := os.O_RDWR
	if create {
		flags |= os.O_CREATE
	}
	for {
		f, err := os.OpenFile(path, flags, 0o600)
		if err != nil {
			return nil, err
		}
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
			f.Close()
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		mine, err1 := f.Stat()
		now, err2 := os.Stat(path)
		if err1 == nil && err2 == nil && os.SameFile(mine, now) {
			return f, nil
		}
		f.Close() // another editor replaced the file while this one waited for the lock
		if err := cmp.Or(err1, err2); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
}
