package security

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/internal/files/format"
)

func loadUsers(t *testing.T, text string) (path string, u *userDirectory, faults []Fault) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, faults, err := LoadSASL(t.TempDir(), "none", path)
	if err != nil {
		t.Fatal(err)
	}
	return path, s.users, faults
}

func TestUsersFileOfRelease7557758(t *testing.T) {
	text, err := os.ReadFile("testdata/users-7557758")
	if err != nil {
		t.Fatal(err)
	}
	_, users, faults := loadUsers(t, string(text))
	if len(faults) > 0 {
		t.Errorf("faults: %v", faults)
	}
	for user, password := range map[string]string{
		"alice": "correct horse", "plain": "battery staple", "dollars": "pa$$word", "leading": "$ecret$auce", "price": "US$100",
		"phrase": "pw$correct-horse-battery-staple", "braces": "{OPEN}sesame", "colons": "a:b$c:d",
	} {
		if !users.findAccount(user).verifyPassword(password) || users.findAccount(user).verifyPassword("wrong") {
			t.Errorf("%s does not log in with exactly the password %q", user, password)
		}
	}
}

func TestUnknownSchemeIsNotAPassword(t *testing.T) {
	const digest = "c2FsdHNhbHRzYWx0c2FsdHNhbHQ="
	line, err := formatUserLine("new", "secret")
	if err != nil {
		t.Fatal(err)
	}
	keys := strings.TrimSpace(strings.TrimPrefix(line, "new:"))
	for _, entry := range []string{
		"SCRAM-SHA3-512$4096:c2FsdA==$a2V5:a2V5", "scram-sha-256$x", "FUTURE-KDF$1:c2FsdA==$a2V5:a2V5", "QD$v2$c2FsdA==$a2V5",
		"$argon2id$v=19$m=65536,t=3,p=4$c2FsdA$aGFzaA", "$2b$12$" + digest, "pbkdf2_sha256$600000$salt$a2V5", "{SSHA}" + digest,
		" " + keys, keys + " SCRAM-SHA3-512$4096:c2FsdA==$a2V5:a2V5",
	} {
		path, users, faults := loadUsers(t, "old:secret\nnew:"+entry+"\n")
		if users.findAccount("new").verifyPassword(entry) || users.findAccount("new").verifyPassword("") || !users.findAccount("old").verifyPassword("secret") {
			t.Errorf("%q: the entry logs in, or the other user does not", entry)
		}
		if len(faults) != 1 || faults[0].Attr != "usersFile" || !strings.Contains(faults[0].Text, "line 2: user new") || strings.Contains(faults[0].Text, entry) {
			t.Errorf("%q: faults %v", entry, faults)
		}
		if !errors.Is(users.loginError("new"), errUnknownScheme) || !errors.Is(CheckUsers(path), errUnknownScheme) {
			t.Errorf("%q: a failed login says %v, and the check %v", entry, users.loginError("new"), CheckUsers(path))
		}
		if users, err := ListUsers(path); err != nil || len(users) != 2 || !users[0].IsPlaintext || users[1].IsPlaintext {
			t.Errorf("%q: listed as plain text: %v, %v", entry, users, err)
		}
	}
}

func TestPasswordThatLooksLikeAHashCanBeSet(t *testing.T) {
	const password = "bcrypt$fan"
	path, users, _ := loadUsers(t, "fan:"+password+"\n")
	if err := ChangeUser(path, "fan", password); err != nil || !users.findAccount("fan").verifyPassword(password) {
		t.Errorf("the user cannot log in after a change: %v", err)
	}
}

func TestUsersFileVersion(t *testing.T) {
	if _, users, _ := loadUsers(t, versionPrefix+" 1\nuser:secret\n"); !users.findAccount("user").verifyPassword("secret") {
		t.Error("version 1 is refused")
	}
	path, users, faults := loadUsers(t, versionPrefix+" 2\nuser:secret\n")
	if users.findAccount("user").verifyPassword("secret") || len(faults) != 1 {
		t.Errorf("version 2 is accepted; faults %v", faults)
	}
	if err := AddUser(path, "other", "secret"); !errors.Is(err, format.ErrNewer) {
		t.Errorf("editing a file of version 2: %v", err)
	}
}
