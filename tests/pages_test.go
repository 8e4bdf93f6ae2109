package tests

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// readPage returns a page of the documentation.
func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(rig.Root(), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// fenced returns the blocks of a page that are fenced with a language.
func fenced(text, language string) []string {
	var blocks []string
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// A reader does what a page of the documentation tells him, from top to bottom, in one shell. What he
// leaves running in the background stays, and ends with the test at the latest.
type reader struct {
	// instead has what this test says where the page has the name of a port, a folder or a file.
	instead map[string]string

	t       *testing.T
	dir     string // for what belongs to the shell
	scripts *os.File
	done    *bufio.Reader // has a line for each script that ended well
	said    string        // what scripts have written
	shell   *exec.Cmd
	doors   map[string]bool // listeners of configurations that he has written
	last    string          // the script before, and what it printed
	shown   string
}

// newReader starts the shell, in the root of the repository. Programs are those under test.
func newReader(t *testing.T, env ...string) *reader {
	t.Helper()
	r := &reader{t: t, dir: t.TempDir(), instead: map[string]string{}, doors: map[string]bool{}}
	r.said = filepath.Join(r.dir, "said")
	out, err := os.Create(r.said)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	theirs, scripts, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	done, ended, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer ended.Close()
	r.scripts, r.done = scripts, bufio.NewReader(done)
	// The shell ends when a command fails. Nothing that it started outlives the test.
	r.shell = exec.Command("bash", "-euc", `
trap 'kill -KILL 0' EXIT
while read -r script <&3; do
    . "$script" 3<&- 4>&-
    echo >&4
done`)
	r.shell.Dir, r.shell.Stdout, r.shell.Stderr = rig.Root(), out, out
	r.shell.ExtraFiles = []*os.File{theirs, ended}
	r.shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	bin := filepath.Dir(rig.Program("qdrouterd"))
	r.shell.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { // of the make that may be running this test
		return strings.HasPrefix(v, "MAKE") || strings.HasPrefix(v, "MFLAGS")
	})
	r.shell.Env = append(append(r.shell.Env, "PATH="+bin+":"+os.Getenv("PATH")), env...)
	if err := r.shell.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		scripts.Close()
		_ = r.shell.Wait() // killed by itself
		done.Close()
	})
	return r
}

// reads returns a text of the page with the names of this test.
func (r *reader) reads(text string) string {
	var pairs []string
	for old, now := range r.instead {
		pairs = append(pairs, old, now)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// types runs a script, which must end well, and returns what it prints.
func (r *reader) types(script string) string {
	r.t.Helper()
	script = r.reads(script)
	path := filepath.Join(r.dir, "script")
	if err := os.WriteFile(path, []byte(script), 0o600); err != nil {
		r.t.Fatal(err)
	}
	before, err := os.Stat(r.said)
	if err != nil {
		r.t.Fatal(err)
	}
	late := time.AfterFunc(3*time.Minute, func() { _ = syscall.Kill(-r.shell.Process.Pid, syscall.SIGKILL) })
	defer late.Stop()
	fmt.Fprintln(r.scripts, path)
	_, failed := r.done.ReadString('\n')
	said, err := os.ReadFile(r.said)
	if err != nil {
		r.t.Fatal(err)
	}
	out := string(said[before.Size():])
	if failed != nil {
		r.t.Fatalf("this fails, or takes longer than three minutes:\n%s\n%s", script, out)
	}
	r.takesHisTime(script)
	return out
}

// listenerPort matches the port of one of a configuration that is written by a script.
var listenerPort = regexp.MustCompile(`(?m)^listener \{[^}]*^ +port: (\d+)$`)

// takesHisTime waits for what people take for granted before they go on: that a router which was killed is gone, and that one
// which was started or told to read its file again listens.
func (r *reader) takesHisTime(script string) {
	r.t.Helper()
	if m := regexp.MustCompile(`kill -KILL (\$\w+)`).FindStringSubmatch(script); m != nil {
		r.types("wait " + m[1] + " || true")
	}
	for _, m := range listenerPort.FindAllStringSubmatch(script, -1) {
		r.doors[m[1]] = true
	}
	if !strings.Contains(script, "qdrouterd -c") && !strings.Contains(script, "kill -HUP") {
		return
	}
	for port := range r.doors {
		rig.Eventually(r.t, 20*time.Second, func() bool {
			conn, err := net.Dial("tcp", "127.0.0.1:"+port)
			if err == nil {
				conn.Close()
			}
			return err == nil
		}, func() string { return "nobody listens on port " + port + " after\n" + script })
	}
}

// follows does all that a page says: he types its commands, opens its links to this machine, and compares what he sees
// with what the page shows.
func (r *reader) follows(text string) {
	r.t.Helper()
	steps := regexp.MustCompile("(?ms)^```(sh|text)\n(.*?)^```$|http://127\\.0\\.0\\.1:\\d+").FindAllStringSubmatch(text, -1)
	if len(steps) == 0 {
		r.t.Fatal("the page has no commands")
	}
	for _, step := range steps {
		switch step[1] {
		case "sh":
			r.last = step[2]
			r.shown = r.types(r.last)
		case "text":
			r.compares(r.reads(step[2]))
		default:
			r.opens(step[0])
		}
	}
}

// compares looks for each line that a page shows in what the last script has printed. Blanks do not count, and "…" is anything.
// What is only looked at is looked at again until it fits.
func (r *reader) compares(text string) {
	r.t.Helper()
	missing := lacks(r.shown, text)
	for end := time.Now().Add(20 * time.Second); missing != "" && strings.HasPrefix(r.last, "qdstat ") && time.Now().Before(end); {
		r.shown = r.types(r.last)
		missing = lacks(r.shown, text)
	}
	if missing != "" {
		r.t.Errorf("no line %q in what is printed by\n%s\n%s", missing, r.last, r.shown)
	}
}

// lacks returns the first line of a page's text that is not in an output.
func lacks(out, text string) string {
	plain := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	have := map[string]bool{}
	for line := range strings.Lines(out) {
		have[plain(line)] = true
	}
	for line := range strings.Lines(text) {
		line = plain(line)
		want := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$")
		found := false
		for got := range have {
			found = found || want.MatchString(got)
		}
		if !found {
			return line
		}
	}
	return ""
}

// opens opens a page in a browser, or something like it.
func (r *reader) opens(url string) {
	r.t.Helper()
	resp, err := http.Get(r.reads(url))
	if err != nil {
		r.t.Error(err)
		return
	}
	resp.Body.Close()
	if rig.HasConsole() && resp.StatusCode != http.StatusOK {
		r.t.Errorf("%s: %s", url, resp.Status)
	}
}

// leaves waits for what runs in the background: on good pages that has ended, or will.
func (r *reader) leaves() {
	r.t.Helper()
	r.types("for job in $(jobs -p); do wait $job || [ $? -gt 128 ]; done") // those above were killed
}

// Who follows the tutorial gets to its end, and sees what it shows.
func TestTutorial(t *testing.T) {
	if rig.Foreign() {
		t.Skip("the tutorial is about the programs of this tree")
	}
	t.Parallel()
	text := readPage(t, "docs/tutorial.md")
	r := newReader(t)
	for _, port := range regexp.MustCompile(`\b56\d\d\b`).FindAllString(text, -1) {
		if r.instead[port] == "" {
			r.instead[port] = strconv.Itoa(freeport.Get(t))
		}
	}
	r.instead["make build"] = "make -n build" // it was, into another folder
	r.instead[`PATH="$PWD/bin:$PATH"`] = `PATH="$PATH:$PWD/bin"`
	r.instead["/tmp/tour"] = filepath.Join(t.TempDir(), "tour")
	r.follows(text)
	r.leaves()
}

// The page for those who come from another router says what happens: to a file of Qpid Dispatch, to one of
// skupper-router, and to messages of a network that the new one is a client of.
func TestMigrationGuide(t *testing.T) {
	if rig.Foreign() {
		t.Skip("the page is about the programs of this tree")
	}
	t.Parallel()
	dir := t.TempDir()
	me := newReader(t)
	me.instead["/etc/qpid-dispatch"], me.instead["/etc/skupper-router"] = dir, dir
	me.instead["port: 5672"], me.instead["port: 5682"] = "port: 0", "port: 0"
	text := readPage(t, "docs/migration.md")
	confs := map[string]string{} // by the name in their first line
	for _, conf := range fenced(text, "conf") {
		head, _, _ := strings.Cut(conf, "\n")
		confs[filepath.Base(strings.TrimPrefix(head, "# "))] = conf
	}
	write := func(name, conf string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(me.reads(conf)), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("skrouterd.conf", confs["skrouterd.conf"])
	old := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", write("qdrouterd.conf",
		"router {\n    mode: interior\n    id: Old\n}\nlistener {\n    name: clients\n    host: 127.0.0.1\n    port: 0\n    saslMechanisms: ANONYMOUS\n}\n")))
	me.instead["127.0.0.1:5672"] = old.Addr(t)
	me.instead["port: 5672"] = fmt.Sprintf("port: %d", old.Port(t, "clients"))
	me.follows(text)

	bridge := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", write("bridge.conf", confs["bridge.conf"])))
	client, ctx := dialAMQP(t, bridge.URL(t), nil)
	receiver, err := client.NewReceiver(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	go func() { // until it is accepted
		if m, err := receiver.Receive(ctx, nil); err != nil || receiver.AcceptMessage(ctx, m) != nil {
			t.Errorf("the message of the old network: %v", err)
		}
	}()
	sendTo(t, old.URL(t), "orders", 1)
}

// The sections that the page about clusters has are those of a member, beside what every router of a network has.
func TestClusterPage(t *testing.T) {
	if rig.Foreign() {
		t.Skip("the page is about the programs of this tree")
	}
	dir := t.TempDir()
	conf := strings.Join(fenced(readPage(t, "docs/clusters.md"), "conf"), "")
	if !strings.Contains(conf, "brokerCluster {") {
		t.Fatalf("docs/clusters.md has the configuration %q", conf)
	}
	ca := testca.New(t, "Cluster CA")
	caFile, _ := ca.Write(t, dir, "ca")
	certFile, keyFile := ca.For(t, "member").Write(t, dir, "member")
	conf += fmt.Sprintf("sslProfile {\n    name: cluster\n    caCertFile: %s\n    certFile: %s\n    privateKeyFile: %s\n}\n", caFile, certFile, keyFile)
	for _, id := range []string{"Router.A", "Router.B", "Router.C"} {
		text := fmt.Sprintf("router {\n    mode: interior\n    id: %s\n}\n%s", id, strings.ReplaceAll(conf, "/var/lib/qdrouterd", dir))
		path := filepath.Join(dir, id+".conf")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command(rig.Program("qdrouterd"), "--check", "-c", path).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", id, err, out)
		}
	}
}

// Each link of the documentation leads somewhere, and from the README every page is found.
func TestPagesAreFound(t *testing.T) {
	tracked := exec.Command("git", "ls-files", "*.md")
	tracked.Dir = rig.Root()
	list, err := tracked.Output()
	if err != nil {
		t.Skipf("no list of files: %v", err)
	}
	pages := strings.Fields(string(list))
	links := map[string][]string{}
	for _, name := range pages {
		text := regexp.MustCompile("(?ms)^```.*?^```$|`[^`\n]*`").ReplaceAllString(readPage(t, name), "")
		for _, m := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(text, -1) {
			to, anchor, _ := strings.Cut(m[1], "#")
			if strings.Contains(to, ":") {
				continue // elsewhere
			}
			path := name
			if to != "" {
				path = filepath.Join(filepath.Dir(name), to)
			}
			if _, err := os.Stat(filepath.Join(rig.Root(), path)); err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			links[name] = append(links[name], path)
			if anchor != "" && !slices.Contains(anchors(readPage(t, path)), anchor) {
				t.Errorf("%s links to %s, which has no such heading", name, m[1])
			}
		}
	}
	found := map[string]bool{}
	for next := []string{"README.md"}; len(next) > 0; next = next[1:] {
		if !found[next[0]] {
			found[next[0]] = true
			next = append(next, links[next[0]]...)
		}
	}
	for _, name := range pages {
		if strings.HasPrefix(name, "docs/") && !found[name] {
			t.Errorf("no link from README.md on leads to %s", name)
		}
	}
}

// anchors returns the names by which the headings of a page are linked to.
func anchors(text string) []string {
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(text, -1) {
		name := regexp.MustCompile(`[^\pL\pN _-]`).ReplaceAllString(strings.ToLower(m[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}
