package docs

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
)

// The tutorial runs to its end and prints the output that it shows.
func TestTutorial(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the tutorial applies only to the programs of this tree")
	}
	t.Parallel()
	text := rig.ReadFile(t, "docs/start/tutorial.md")
	r := newReader(t)
	r.useFreePorts(text)
	r.instead["make build"] = "make -n build" // the rig has built the programs
	r.instead[`PATH="$PWD/bin:$PATH"`] = `PATH="$PATH:$PWD/bin"`
	r.instead["/tmp/tour"] = filepath.Join(t.TempDir(), "tour")
	r.followPage(text)
	r.waitJobs()
}

// guides returns the pages with commands, other than those that have a test of their own.
func guides(t *testing.T) []string {
	return slices.DeleteFunc(userPages(t), func(name string) bool {
		return !strings.HasPrefix(name, "docs/") || slices.Contains(followedElsewhere, name) || len(rig.FencedBlocks(rig.ReadFile(t, name), "sh")) == 0
	})
}

var followedElsewhere = []string{"README.md", "docs/start/install.md", "docs/start/tutorial.md", "docs/migrate/migration.md", "examples/tenants/README.md"}

// Each guide works from top to bottom in an empty directory, and leaves no process running.
func TestGuides(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the guides apply only to the programs of this tree")
	}
	t.Parallel()
	clients := t.TempDir()
	build := exec.Command("go", "build", "-o", clients+"/", "./examples/go/...")
	build.Dir = rig.Root()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range guides(t) {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".md"), func(t *testing.T) {
			t.Parallel()
			text := rig.ReadFile(t, name)
			if strings.Contains(text, "from proton") {
				rig.NeedProton(t)
			}
			dir := t.TempDir() // before the reader, so that its processes are killed before dir is removed
			if strings.Contains(text, `require("rhea")`) {
				rig.Rhea(t) // skips the test if rhea is not installed
			}
			r := newReader(t, "NODE_PATH="+filepath.Join(rig.Root(), "tests/clients/node/node_modules"))
			r.exec(fmt.Sprintf("cd %q; PATH=%q:$PATH", dir, clients))
			r.useFreePorts(text)
			r.followPage(text)
			r.exec("wait")
		})
	}
}

// The source build and the shell completion of the installation guide work. tests/packages runs its other commands.
func TestInstallGuide(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the guide applies only to the programs of this tree")
	}
	t.Parallel()
	home := t.TempDir()
	r := newReader(t)
	r.instead["make build"] = "make -n build" // the rig has built the programs
	r.instead["-o bin/"], r.instead["$PWD/bin"], r.instead["~/"] = "-o "+home+"/", home, home+"/"
	r.followPage(rig.ReadFile(t, "docs/start/install.md"))
	for _, program := range []string{"qdrouterd", "qdstat", "qdmanage", "qdusers"} {
		script, err := os.ReadFile(filepath.Join(home, ".local/share/bash-completion/completions", program))
		if err != nil || !strings.Contains(string(script), program) {
			t.Errorf("completion of %s: %v, %q", program, err, script)
		}
	}
}

// The migration guides work beside a running router, which stands in for the old one, and the bridge of the
// skupper-router guide receives that router's messages.
func TestMigrationGuides(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the guides apply only to the programs of this tree")
	}
	t.Parallel()
	dir := t.TempDir()
	conf := filepath.Join(dir, "qdrouterd.conf")
	if err := os.WriteFile(conf, []byte("router {\n    mode: interior\n    id: Old\n}\n"+rig.ListenerSection("clients", "normal")), 0o600); err != nil {
		t.Fatal(err)
	}
	old := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", conf))
	r := newReader(t)
	r.exec(fmt.Sprintf("cd %q", dir))
	r.instead["/etc/qpid-dispatch"] = dir
	r.instead["5672"], r.instead["5682"] = fmt.Sprint(old.Port(t, "clients")), "0"
	r.followPage(rig.ReadFile(t, "docs/migrate/migration.md"))

	bridge := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", filepath.Join(dir, "bridge.conf")))
	client, ctx := rig.Dial(t, bridge.URL(t), nil)
	receiver, err := client.NewReceiver(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	go func() { // rig.SendAccepted waits until the message is accepted
		if m, err := receiver.Receive(ctx, nil); err != nil || receiver.AcceptMessage(ctx, m) != nil {
			t.Errorf("the message of the old network: %v", err)
		}
	}()
	rig.SendAccepted(t, old.URL(t), "orders", 1)
}

// userPages returns the paths of the pages for users, relative to the root.
func userPages(t *testing.T) (names []string) {
	t.Helper()
	for _, pattern := range []string{"README.md", "docs/README.md", "docs/*/*.md", "docs/reference/details/*.md", "examples/*/README.md"} {
		matches, err := fs.Glob(os.DirFS(rig.Root()), pattern)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, matches...)
	}
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "docs/spec/") })
}

// A conf block that names no file is a valid part of an interior router's configuration.
func TestConfigurationFragments(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the pages apply only to the programs of this tree")
	}
	dir := t.TempDir()
	ca := testca.New(t, "Example CA")
	caFile, _ := ca.Write(t, dir, "ca")
	certFile, keyFile := ca.For(t, "router").Write(t, dir, "router")
	paths := strings.NewReplacer("/var/lib/qdrouterd", dir, "/var/log/qpid-dispatch", dir)
	for _, name := range userPages(t) {
		for _, block := range rig.FencedBlocks(rig.ReadFile(t, name), "conf") {
			if fileHeader.MatchString(block) {
				continue
			}
			conf := "router {\n    mode: interior\n    id: Router.A\n}\n" + paths.Replace(block)
			if m := regexp.MustCompile(`sslProfile: (\w+)`).FindStringSubmatch(block); m != nil {
				conf += fmt.Sprintf("sslProfile {\n    name: %s\n    caCertFile: %s\n    certFile: %s\n    privateKeyFile: %s\n}\n", m[1], caFile, certFile, keyFile)
			}
			if err := os.WriteFile(filepath.Join(dir, "fragment.conf"), []byte(conf), 0o600); err != nil {
				t.Fatal(err)
			}
			check := exec.Command(rig.Program("qdrouterd"), "--check", "-c", "fragment.conf")
			check.Dir = dir
			if out, err := check.CombinedOutput(); err != nil {
				t.Errorf("%s: %v\n%s\n%s", name, err, block, out)
			}
		}
	}
}

func TestSecureClusterTakes25Lines(t *testing.T) {
	conf := rig.FencedBlocks(rig.ReadFile(t, "docs/deploy/production.md"), "conf")[0]
	if n := strings.Count(fileHeader.ReplaceAllString(conf, ""), "\n"); n > 25 {
		t.Errorf("a node's configuration has %d lines, want at most 25", n)
	}
}
