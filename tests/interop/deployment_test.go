//go:build interop

package interop

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// A deployment is three routers on 127.0.0.1 to 127.0.0.3 that find each other by host name. Its directory has the files hosts, ca.crt,
// admin.password and app.password.
type deployment struct {
	t     *testing.T
	dir   string
	host  string            // the name by which clients reach 127.0.0.1
	ports map[string]string // a free port for each documented one
}

func newDeployment(t *testing.T, host string) *deployment {
	d := &deployment{t: t, dir: t.TempDir(), host: host, ports: map[string]string{}}
	d.write("hosts", "")
	return d
}

var documentedPort = regexp.MustCompile(`\b(5?5[67]\d\d|8080)\b`)

// withFreePorts replaces the documented ports in a text.
func (d *deployment) withFreePorts(text string) string {
	return documentedPort.ReplaceAllStringFunc(text, func(port string) string {
		if d.ports[port] == "" {
			d.ports[port] = fmt.Sprint(freeport.Get(d.t))
		}
		return d.ports[port]
	})
}

func (d *deployment) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *deployment) write(name, text string) {
	path := filepath.Join(d.dir, name)
	d.check(os.MkdirAll(filepath.Dir(path), 0o700))
	d.check(os.WriteFile(path, []byte(text), 0o600))
}

func (d *deployment) read(name string) string {
	text, err := os.ReadFile(filepath.Join(d.dir, name))
	d.check(err)
	return strings.TrimSpace(string(text))
}

// command returns a shell script that sees the deployment's hosts file as /etc/hosts. Its private namespace needs no root.
func (d *deployment) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "unshare", "-rm", "bash", "-euc", "mount --bind hosts /etc/hosts\n"+script)
	cmd.Dir, cmd.Env = d.dir, append(os.Environ(), "PATH="+rig.ProgramDir()+":"+os.Getenv("PATH"))
	return cmd
}

// run returns the output of a script, which must succeed.
func (d *deployment) run(script string) string {
	d.t.Helper()
	rig.ProgramDir() // builds the programs before the time limit starts
	ctx, cancel := context.WithTimeout(d.t.Context(), 2*patience)
	defer cancel()
	out, err := d.command(ctx, script).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// follow writes the files of a guide, and runs its commands.
func (d *deployment) follow(page string) {
	for _, block := range rig.FencedBlocks(page, "conf") {
		d.write(strings.Fields(block)[1], block)
	}
	d.run(strings.Join(rig.FencedBlocks(page, "sh"), ""))
}

// start runs a router, whose configuration must cause no warning.
func (d *deployment) start(command string) *rig.Router {
	d.run(command + " --check --strict")
	return rig.Run(d.t, d.command(context.Background(), "exec "+command))
}

func (d *deployment) tlsConfig() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(d.read("ca.crt")))
	return &tls.Config{RootCAs: roots, ServerName: d.host}
}

// browser returns a function that makes HTTP requests with one set of cookies. Its result is the status and the body, or the error.
func (d *deployment) browser() func(method, url, body string) string {
	jar, _ := cookiejar.New(nil)
	client := &http.Client{Jar: jar, Timeout: patience, Transport: &http.Transport{TLSClientConfig: d.tlsConfig(), DisableKeepAlives: true}}
	return func(method, url, body string) string {
		request, err := http.NewRequest(method, d.withFreePorts(url), strings.NewReader(body))
		d.check(err)
		request.Header.Set("Content-Type", "application/json")
		response, err := client.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return fmt.Sprintf("%d %s", response.StatusCode, text)
	}
}

func (d *deployment) await(want string, get func() string) {
	d.t.Helper()
	var got string
	rig.Eventually(d.t, patience, func() bool {
		got = get()
		return regexp.MustCompile(want).MatchString(got)
	}, func() string { return fmt.Sprintf("got %.2000s, want %s", got, want) })
}

// attach logs in at the first router, and attaches a receiver.
func (d *deployment) attach(login amqp.SASLType, address string) error {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	conn, err := amqp.Dial(ctx, d.withFreePorts("amqps://127.0.0.1:5671"), &amqp.ConnOptions{TLSConfig: d.tlsConfig(), SASLType: login})
	if err != nil {
		return err
	}
	defer conn.Close()
	session, err := conn.NewSession(ctx, nil)
	if err == nil {
		_, err = session.NewReceiver(ctx, address, nil)
	}
	return err
}

// verify checks what every whole deployment offers.
func (d *deployment) verify(consolePort string) {
	request := d.browser()
	for n := 1; n <= 3; n++ {
		d.await("^200", func() string { return request("GET", fmt.Sprintf("http://127.0.0.%d:8080/readyz", n), "") })
	}
	d.verifyApplication()
	d.await(`(?m)^qdr_.*"orders"`, func() string { return request("GET", "http://127.0.0.1:8080/metrics", "") })
	d.await("^401", func() string { return request("GET", "http://127.0.0.1:8080/metrics/detailed?family=link", "") })

	console := "https://127.0.0.1:" + consolePort + "/console/"
	d.await("^200", func() string { return request("GET", console, "") })
	for user, want := range map[string]string{"app": "^403", "admin": "^200"} {
		login := fmt.Sprintf(`{"user": %q, "password": %q}`, user, d.read(user+".password"))
		d.await(want, func() string { return request("POST", console+"api/login", login) })
	}
	d.await("^200 .*orders", func() string { return request("GET", console+"api/network", "") })

	if d.attach(amqp.SASLTypeAnonymous(), "orders") == nil {
		d.t.Error("an anonymous client is admitted")
	}
	for _, port := range []string{"5671", consolePort} {
		for version, want := range map[uint16]bool{tls.VersionTLS10: false, tls.VersionTLS11: false, tls.VersionTLS12: true} {
			c := d.tlsConfig()
			c.MinVersion, c.MaxVersion = version, version
			conn, err := tls.Dial("tcp", "127.0.0.1:"+d.ports[port], c)
			if err == nil {
				conn.Close()
			}
			if (err == nil) != want {
				d.t.Errorf("port %s, %s: error %v, want success %v", port, tls.VersionName(version), err, want)
			}
		}
	}
}

// verifyApplication runs a transacted JMSContext as the user app.
func (d *deployment) verifyApplication() {
	out := d.run(fmt.Sprintf(`keytool -J-XX:TieredStopAtLevel=1 -importcert -noprompt -file ca.crt -keystore trust.p12 -storepass changeit
exec java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp '%s/classes:%[1]s/lib/*' interop.TransactedContext \
    'amqps://%s:%s?transport.trustStoreLocation=trust.p12&transport.trustStorePassword=changeit' app "$(cat app.password)"`,
		filepath.Join(rig.Root(), "tests/interop/target"), d.host, d.ports["5671"]))
	if want := "committed\npayroll refused\n"; !strings.HasSuffix(out, want) {
		d.t.Errorf("the JMS application prints %q, want %q", out, want)
	}
}

// The files of the production guide work with the host names mq1 to mq3 in place of its addresses.
func TestDeploymentFromThePage(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "mq1")
	page, _, _ := strings.Cut(rig.ReadFile(t, "docs/deploy/production.md"), "## Start and check")
	page = d.withFreePorts(strings.NewReplacer("IP:127.0.0.$n,", "", "127.0.0.", "mq").Replace(page))
	d.follow(page)

	d.write("hosts", "127.0.1.1 mq1\n192.0.2.2 mq2\n192.0.2.3 mq3\n") // as Debian writes it
	if out := d.run("qdrouterd --check -c node1.conf"); !strings.Contains(out, "set listen to 0.0.0.0:") {
		t.Errorf("no warning about a member on loopback:\n%s", out)
	}

	d.write("hosts", "127.0.0.1 mq1\n127.0.0.2 mq2\n127.0.0.3 mq3\n")
	for n := 1; n <= 3; n++ {
		d.start(fmt.Sprintf("qdrouterd -c node%d.conf", n))
	}
	d.verify("5673")
}
