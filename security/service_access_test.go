package security

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
)

func TestServiceAccessToAUsersFileOfRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir, err := os.MkdirTemp("/tmp", "users") // the parents of t.TempDir are private
	if err != nil || os.Chmod(dir, 0o755) != nil {
		t.Fatal("cannot create a public directory:", err)
	}
	defer os.RemoveAll(dir)
	service := &user.User{Username: "service", Uid: "54321", Gid: "54321"}
	for _, tt := range []struct {
		name    string
		created bool
		service *user.User
		mode    os.FileMode
		warning string
	}{
		{"new", true, service, 0o640, ""},
		{"existing", false, service, 0o600, "user service cannot read"},
		{"no service account", true, nil, 0o600, "only root can read"},
	} {
		path := filepath.Join(dir, tt.name)
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var notes strings.Builder
		OpenToService(path, tt.created, tt.service, &notes)
		info, _ := os.Stat(path)
		if got := notes.String(); info.Mode() != tt.mode || (got == "") != (tt.warning == "") || !strings.Contains(got, tt.warning) {
			t.Errorf("%s: mode %o, warning %q, want %o, %q", tt.name, info.Mode(), got, tt.mode, tt.warning)
		}
	}
}
