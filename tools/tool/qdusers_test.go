package tool

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

// Package security tests the changes to the file. This test checks the command's output, which must never contain a password.
func TestQdusers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	for _, tt := range []struct {
		args, in  string
		status    int
		out, errs string // a part of them
	}{
		{"add alice", "hunter2\n", 0, "", ""},
		{"add alice", "hunter2", 1, "UsersError: alice: the user already exists\n", ""},
		{"add bob", "\n", 1, "no password given", ""},
		{"add b:b", "hunter2", 1, "contain a colon", ""},
		{"add Jose\u0301", "hunter2", 1, `as "Jos\u00e9" (SASLprep)`, ""},
		{"change alice", "hunter2 hunter2", 0, "", ""},
		{"change bob", "hunter2", 1, "UsersError: bob: there is no such user\n", ""},
		{"change --keep-former alice", "hunter2", 0, "", ""},
		{"change --keep-former alice", "hunter2", 0, "", ""},
		{"change --keep-former alice", "hunter2 again", 1, "already has a former password", ""},
		{"list", "", 0, "alice  (former password still valid", ""},
		{"drop-former alice", "", 0, "", ""},
		{"drop-former bob", "", 1, "there is no such user", ""},
		{"add --keep-former bob", "hunter2", 2, "", "--keep-former needs the operation change"},
		{"list", "", 0, "alice\n", ""},
		{"remove alice", "", 0, "", ""},
		{"remove alice", "", 1, "there is no such user", ""},
		{"remove", "", 2, "", "No user specified"},
		{"", "", 2, "", "No operation specified"},
		{"delete alice", "", 2, "", "Unknown operation delete: choose from add, change, drop-former, remove, list"},
		{"list alice", "", 2, "", "Unexpected arguments: alice"},
	} {
		var out, errs strings.Builder
		status := Qdusers("").Main(append([]string{"-f", path}, strings.Fields(tt.args)...),
			cli.Streams{In: strings.NewReader(tt.in), Out: &out, Err: &errs})
		if status != tt.status || !strings.Contains(out.String(), tt.out) || !strings.Contains(errs.String(), tt.errs) ||
			strings.Contains(out.String()+errs.String(), "hunter2") {
			t.Errorf("%s: status %d, %q, %q, want %d, %q, %q", tt.args, status, out.String(), errs.String(), tt.status, tt.out, tt.errs)
		}
		if data, _ := os.ReadFile(path); strings.Contains(string(data), "hunter2") {
			t.Errorf("%s: the password is in the file", tt.args)
		}
	}
}

func TestQdusersReportsUnknownSchemes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte("bob:$argon2id$v=19$c2FsdA$aGFzaA\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	status := Qdusers("").Main([]string{"-f", path, "list"}, cli.Streams{Out: &out, Err: &out})
	if want := "bob\nUsersError: line 1: user bob cannot log in"; status != 1 || !strings.HasPrefix(out.String(), want) {
		t.Errorf("status %d, output %q, want 1 and %q", status, out.String(), want)
	}
}
