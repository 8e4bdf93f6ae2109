package security

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Adding, changing and removing users stores no plain-text password and preserves the rest of the file.
func TestEditUsers(t *testing.T) {
	path := usersOf(t, "# staff\nbob:clear\n\n# guests")
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	u := userDirectory{[]credentialStore{newUsersFile(link)}}
	for _, step := range []struct {
		what     string
		err      error
		want     error
		user, pw string // a login that must succeed afterwards
	}{
		{"add", AddUser(link, "alice@x", "first"), nil, "alice@x", "first"},
		{"add again", AddUser(link, "alice@x", "second"), errIsUser, "alice@x", "first"},
		{"change", ChangeUser(link, "bob", "correct horse"), nil, "bob", "correct horse"},
		{"change an unknown user", ChangeUser(link, "carol", "x"), errNoUser, "bob", "correct horse"},
		{"remove an unknown user", RemoveUser(link, "carol"), errNoUser, "bob", "correct horse"},
		{"a name that breaks the file", AddUser(link, "a:b", "x"), errUserName, "bob", "correct horse"},
		{"a comment", AddUser(link, "#a", "x"), errUserName, "bob", "correct horse"},
		{"another line", AddUser(link, "a\nb", "x"), errUserName, "bob", "correct horse"},
	} {
		if !errors.Is(step.err, step.want) {
			t.Errorf("%s: %v, want %v", step.what, step.err, step.want)
		}
		if err := u.verify(step.user, step.pw); err != nil {
			t.Errorf("%s: %s cannot log in: %v", step.what, step.user, err)
		}
	}
	for _, m := range passwordMechanisms {
		if want := m != "DIGEST-MD5"; u.allSupport(m) != want {
			t.Errorf("%s for all: %v, want %v", m, !want, want)
		}
	}
	if err := RemoveUser(link, "alice@x"); err != nil {
		t.Error(err)
	}
	if u.verify("alice@x", "first") == nil {
		t.Error("a removed user can log in")
	}
	data, err := os.ReadFile(path)
	lines := strings.Split(string(data), "\n")
	if err != nil || len(lines) != 5 || lines[0] != "# staff" || !strings.HasPrefix(lines[1], "bob:SCRAM-SHA-512$15000:") || lines[3] != "# guests" {
		t.Errorf("%v, %s", err, data)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := AddUser(path, "a", "b"); err == nil || !strings.Contains(err.Error(), "line 1") {
		t.Errorf("a broken file is edited: %v", err)
	}
}

// Concurrent edits lose no change.
func TestEditorsWaitForEachOther(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if err := AddUser(path, fmt.Sprint("u", i), "x"); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if users, err := ListUsers(path); err != nil || len(users) != 8 {
		t.Errorf("%v, %v, want 8 users", users, err)
	}
	if left, _ := filepath.Glob(path + ".*"); len(left) > 0 {
		t.Errorf("left over: %v", left)
	}
}

// No file makes the parser panic, and the entries that it accepts verify as written.
func FuzzUsersFile(f *testing.F) {
	f.Add("# users\nalice:secret\nbob:" + pencil256 + "\n")
	f.Add("carol:SCRAM-SHA-1$1:YQ==$YQ==:YQ== SCRAM-SHA-256$")
	f.Add("a:b\r\n:c\nd\n")
	f.Fuzz(func(t *testing.T, text string) {
		table, err := parseUsers([]byte(text))
		if err != nil {
			return
		}
		for name, s := range table.secrets {
			if name == "" || s.keys == nil && s.password == "" || s.keys != nil && len(s.keys) == 0 {
				t.Errorf("%q has no secret", name)
			}
		}
	})
}
