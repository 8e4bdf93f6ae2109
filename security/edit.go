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

// formatUserLine returns a line of a users file with new keys for every SCRAM mechanism.
func formatUserLine(user, password string) (string, error) {
	var words []string
	for _, m := range proof.SCRAMs {
		salt := make([]byte, saltSize)
		rand.Read(salt)
		k, err := m.Keys(password, string(salt), defaultIterations)
		if err != nil {
			return "", err
		}
		b64 := base64.StdEncoding.EncodeToString
		words = append(words, fmt.Sprintf("%s$%d:%s$%s:%s", m.Name, k.Iters, b64(salt), b64(k.StoredKey), b64(k.ServerKey)))
	}
	return user + ":" + strings.Join(words, " ") + "\n", nil
}

// Errors of AddUser, ChangeUser and RemoveUser.
var (
	errNoUser   = errors.New("there is no such user")
	errIsUser   = errors.New("the user already exists")
	errUserName = errors.New("a user name must not be empty, start with #, or contain a colon or a control character")
)

// AddUser adds a user to the file, and creates the file if necessary.
func AddUser(path, user, password string) error {
	if user == "" || user[0] == '#' || strings.ContainsFunc(user, func(r rune) bool { return r == ':' || unicode.IsControl(r) }) {
		return errUserName
	}
	if err := checkPrepared(user); err != nil {
		return err
	}
	return editUsers(path, user, true, func(old string) (string, error) {
		if old != "" {
			return "", errIsUser
		}
		return formatUserLine(user, password)
	})
}

// ChangeUser sets the password of an existing user.
func ChangeUser(path, user, password string) error {
	return editUsers(path, user, false, func(old string) (string, error) {
		if old == "" {
			return "", errNoUser
		}
		return formatUserLine(user, password)
	})
}

// RemoveUser removes a user from the file.
func RemoveUser(path, user string) error {
	return editUsers(path, user, false, func(old string) (string, error) {
		if old == "" {
			return "", errNoUser
		}
		return "", nil
	})
}

// ListUsers returns the users of the file in order and, for each, whether the password is stored in plain text.
func ListUsers(path string) (users []string, clear []bool, err error) {
	data, err := safefile.ReadArgument(path, safefile.Large)
	if err != nil {
		return nil, nil, err
	}
	t, err := parseUsers(data)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	text, _ := textfile.Decode(data) // parseUsers has succeeded
	for line := range strings.Lines(text) {
		if user, _, ok := splitUserLine(line); ok {
			users, clear = append(users, user), append(clear, t.secrets[user].keys == nil && t.refused[user] == nil)
		}
	}
	return users, clear, nil
}

// editUsers replaces a user's line by the result of change; "" stands for no line. All other lines are kept, including comments,
// and are saved in UTF-8 with Unix line ends. The file is replaced atomically, and concurrent edits are serialized by a file lock.
func editUsers(path, user string, create bool, change func(old string) (string, error)) error {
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
	if _, err := parseUsers(data.Bytes()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	var before, after, old string
	text, _ := textfile.Decode(data.Bytes()) // parseUsers has succeeded
	for line := range strings.Lines(text) {
		switch name, _, ok := splitUserLine(line); {
		case ok && name == user:
			old = line
		case old == "":
			before += line
		default:
			after += line
		}
	}
	line, err := change(old)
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
	return diskio.Replace(path, []byte(before+line+after), diskio.ReplaceOptions{Like: info, Durable: true})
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
