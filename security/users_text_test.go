package security

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
)

func TestUsersFileInEveryEncoding(t *testing.T) {
	const text = "alice:one\r\nbob:two\r\n"
	for _, data := range []string{"\uFEFF" + text, strings.ReplaceAll(text, "\n", ""), "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
		path, users, faults := loadUsers(t, data)
		if err := users.verify("alice", "one"); err != nil || len(faults) > 0 {
			t.Errorf("%q: %v, faults %v", data, err, faults)
		}
		if err := RemoveUser(path, "alice"); err != nil {
			t.Fatalf("%q: %v", data, err)
		}
		if got, _ := os.ReadFile(path); string(got) != "bob:two\n" {
			t.Errorf("%q without alice is %q", data, got)
		}
	}
}

func TestSlipsInAUsersFile(t *testing.T) {
	for _, tt := range []struct{ user, password, want string }{
		{"alice", " hunter2", "line 1: the password of \"alice\" starts or ends with white space"},
		{"alice ", "hunter2", "part of the name"},
		{"Jose\u0301", "hunter2", `as "Jos\u00e9" (SASLprep)`},
	} {
		_, users, faults := loadUsers(t, tt.user+":"+tt.password+"\n")
		if len(faults) != 1 || faults[0].Attr != "usersFile" || !strings.Contains(faults[0].Text, tt.want) || strings.Contains(faults[0].Text, "hunter2") {
			t.Errorf("%q: faults %v, want %q", tt.user, faults, tt.want)
		}
		if err := users.verify(tt.user, tt.password); err != nil {
			t.Errorf("%q no longer logs in: %v", tt.user, err)
		}
	}
}

func TestCheckReadable(t *testing.T) {
	dir, err := os.MkdirTemp("/tmp", "readable") // the parents of t.TempDir are private
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "users")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	stranger := &user.User{Username: "stranger", Uid: "54321", Gid: "54321"}
	colleague := &user.User{Username: "colleague", Uid: "54321", Gid: me.Gid}
	for _, tt := range []struct {
		dir, file os.FileMode
		account   *user.User
		want      string
	}{
		{0o755, 0o600, me, ""},
		{0o755, 0o600, colleague, "cannot read"},
		{0o750, 0o640, colleague, ""},
		{0o755, 0o640, stranger, "cannot read"},
		{0o755, 0o644, stranger, ""},
		{0o750, 0o644, stranger, "cannot enter the directory"},
	} {
		if os.Chmod(dir, tt.dir) != nil || os.Chmod(path, tt.file) != nil {
			t.Fatal("chmod failed")
		}
		if err := CheckReadable(path, tt.account); (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s with directory %o and file %o: %v, want %q", tt.account.Username, tt.dir, tt.file, err, tt.want)
		}
	}
}
