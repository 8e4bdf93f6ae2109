package server

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/security/certs/testca"
	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

func TestToolsAtASecuredListener(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), testca.New(t, "CA")
	caFile, _ := ca.Write(t, dir, "ca")
	certFile, keyFile := certificateFor(t, ca, "127.0.0.1").Write(t, dir, "router")
	users, password := filepath.Join(dir, "users"), filepath.Join(dir, "password")
	os.WriteFile(users, []byte("admin:secret\n"), 0o600)
	os.WriteFile(password, []byte("secret\n"), 0o600)
	r := start(t, section("router", "usersFile: "+users)+section("sslProfile", "name: p", "certFile: "+certFile, "privateKeyFile: "+keyFile)+
		section("listener", "name: l", "host: 127.0.0.1", "port: 0", "sslProfile: p", "requireSsl: yes", "authenticatePeer: yes")+
		section("queue", "name: small", "maxSize: 100B"))
	run := func(c *cli.Command, line string) (status int, output string) {
		var out strings.Builder
		return c.Main(strings.Fields("-t 60 "+line), cli.Streams{Out: &out, Err: &out}), out.String()
	}
	bus := "-b " + r.Addr("l").String()

	for _, login := range []string{"", " --sasl-username admin --sasl-password secret"} {
		if _, out := run(tool.Qdstat("test"), bus+login); !strings.Contains(out, "probably needs TLS: try amqps://"+r.Addr("l").String()) {
			t.Errorf("without TLS%s: %s", login, out)
		}
	}

	login := bus + " --ssl-trustfile " + caFile + " --sasl-username admin --sasl-password-file " + password
	_, out := run(tool.Qdmanage("test"), login+" send small "+strings.Repeat("x", 200))
	m := regexp.MustCompile(`run: qdstat (.*)`).FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("qdmanage suggests no command:\n%s", out)
	}
	if status, out := run(tool.Qdstat("test"), m[1]); status != 0 || !strings.Contains(out, "small") {
		t.Errorf("%s: status %d\n%s", m[0], status, out)
	}

	run(tool.Qdmanage("test"), login+" create --type connector host=127.0.0.1 sslProfile=missing") // fails before it connects
	eventually(t, "a suggestion of --doctor", func() bool {
		_, out = run(tool.Qdstat("test"), login+" --doctor")
		m = regexp.MustCompile(`next: qdstat ([^#\n]*)`).FindStringSubmatch(out)
		return m != nil
	})
	if status, out := run(tool.Qdstat("test"), m[1]); status != 0 {
		t.Errorf("%s: status %d\n%s", m[0], status, out)
	}
}
