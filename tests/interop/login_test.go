//go:build interop

package interop

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// Cyrus SASL clients log in with every password mechanism, as a user created by saslpasswd2. Every mechanism refuses a wrong
// password.
func TestCyrusClientsLogIn(t *testing.T) {
	dir := t.TempDir()
	db := filepath.Join(dir, "users.sasldb")
	add := exec.Command("/usr/sbin/saslpasswd2", "-c", "-p", "-f", db, "-u", "example.com", "alice")
	add.Stdin = strings.NewReader("secret")
	if out, err := add.CombinedOutput(); err != nil {
		t.Fatalf("saslpasswd2: %v, %s", err, out)
	}
	conf := "pwcheck_method: auxprop\nauxprop_plugin: sasldb\nsasldb_path: " + db + "\n" +
		"mech_list: SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 DIGEST-MD5 PLAIN\n"
	if err := os.WriteFile(filepath.Join(dir, "qdrouterd.conf"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	r := rig.Start(t, rig.Config{Router: "    saslConfigDir: " + dir,
		Extra: "listener {\n    name: users\n    host: 127.0.0.1\n    port: 0\n    authenticatePeer: yes\n}\n"})
	url := "amqp://127.0.0.1:" + strconv.Itoa(r.Port(t, "users"))
	python := filepath.Join(rig.Root(), "tests/interop/target/cyrus/bin/python")
	login := filepath.Join(rig.Root(), "tests/interop/login.py")
	for _, mechanism := range []string{"SCRAM-SHA-512", "SCRAM-SHA-256", "SCRAM-SHA-1", "DIGEST-MD5", "PLAIN"} {
		for password, want := range map[string]string{"secret": mechanism, "wrong": "refused"} {
			out, err := exec.Command(python, login, url, mechanism, "alice@example.com", password).CombinedOutput()
			if got := strings.TrimSpace(string(out)); err != nil || got != want {
				t.Errorf("%s with the password %s: %q, %v, want %q", mechanism, password, got, err, want)
			}
		}
	}
}
