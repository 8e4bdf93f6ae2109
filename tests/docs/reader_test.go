package docs

import (
	"bufio"
	"context"
	"errors"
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

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// A reader follows a page of the documentation from top to bottom in one shell. Background jobs keep running
// between commands, and are killed when the test ends.
type reader struct {
	// instead maps the page's ports, directories and files to those of this test.
	instead map[string]string

	t          *testing.T
	dir        string // for the shell's scripts and output
	scripts    *os.File
	done       *bufio.Reader // yields a line for each script that succeeded
	outputFile string        // the file that collects the scripts' output
	shell      *exec.Cmd
	ports      map[string]bool // listener ports of the configurations written so far
}

// newReader starts the shell in the repository's root, with the programs under test first in PATH.
func newReader(t *testing.T, env ...string) *reader {
	t.Helper()
	r := &reader{t: t, dir: t.TempDir(), instead: map[string]string{}, ports: map[string]bool{}}
	r.outputFile = filepath.Join(r.dir, "said")
	out, err := os.Create(r.outputFile)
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
	bin := rig.ProgramDir()
	r.shell.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { // from a make that may be running this test
		return strings.HasPrefix(v, "MAKE") || strings.HasPrefix(v, "MFLAGS")
	})
	r.shell.Env = append(append(r.shell.Env, "PATH="+bin+":"+os.Getenv("PATH"), "STATE_DIRECTORY="+r.dir), env...)
	if err := r.shell.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		scripts.Close()
		_ = r.shell.Wait() // the shell kills its own process group
		done.Close()
	})
	return r
}

// substitute applies r.instead to a text from the page.
func (r *reader) substitute(text string) string {
	var pairs []string
	for old, now := range r.instead {
		pairs = append(pairs, old, now)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// exec runs a script, which must succeed, and returns its output.
func (r *reader) exec(script string) string {
	r.t.Helper()
	script = r.substitute(script)
	path := filepath.Join(r.dir, "script")
	if err := os.WriteFile(path, []byte(script), 0o600); err != nil {
		r.t.Fatal(err)
	}
	before, err := os.Stat(r.outputFile)
	if err != nil {
		r.t.Fatal(err)
	}
	late := time.AfterFunc(3*time.Minute, func() { _ = syscall.Kill(-r.shell.Process.Pid, syscall.SIGKILL) })
	defer late.Stop()
	fmt.Fprintln(r.scripts, path)
	_, failed := r.done.ReadString('\n')
	said, err := os.ReadFile(r.outputFile)
	if err != nil {
		r.t.Fatal(err)
	}
	out := string(said[before.Size():])
	if failed != nil {
		r.t.Fatalf("this script failed or took longer than three minutes:\n%s\n%s", script, out)
	}
	r.awaitRouters(script)
	return out
}

// listenerPort matches the port of a listener in a configuration that a script writes.
var listenerPort = regexp.MustCompile(`(?m)^listener \{[^}]*(?:^|;) +port: (\d+)(?:$| \})`)

// awaitRouters waits for what a person would take for granted after a script: that a killed router has exited, and
// that a started or reloaded router listens.
func (r *reader) awaitRouters(script string) {
	r.t.Helper()
	if m := regexp.MustCompile(`kill -KILL (\$\w+)`).FindStringSubmatch(script); m != nil {
		r.exec("wait " + m[1] + " || true")
	}
	for _, m := range listenerPort.FindAllStringSubmatch(script, -1) {
		r.ports[m[1]] = true
	}
	if !strings.Contains(script, "qdrouterd -c") && !strings.Contains(script, "kill -HUP") {
		return
	}
	for port := range r.ports {
		rig.Eventually(r.t, patience, func() bool {
			conn, err := net.Dial("tcp", "127.0.0.1:"+port)
			if err == nil {
				conn.Close()
			}
			return err == nil
		}, func() string { return "no listener on port " + port + " after\n" + script })
	}
}

// useFreePorts replaces the ports that a page uses with free ones.
func (r *reader) useFreePorts(text string) {
	for _, port := range regexp.MustCompile(`\b(5[67]\d\d|8080|4318)\b`).FindAllString(text, -1) {
		if r.instead[port] == "" {
			r.instead[port] = strconv.Itoa(freeport.Get(r.t))
		}
	}
}

var (
	// pageStep matches a fenced block that a reader acts on, or a local URL in the prose.
	pageStep = regexp.MustCompile("(?ms)^```(sh|text|conf|yaml)\n(.*?)^```$|http://127\\.0\\.0\\.1:\\d+")
	// fileHeader matches the first line of a block that is to be saved: "# FILE" or "# add to FILE".
	fileHeader = regexp.MustCompile(`^# (add to )?([\w-]+\.(?:conf|ya?ml))\n`)
	// statusCommand matches a script that only reads state, and so can be repeated.
	statusCommand = regexp.MustCompile(`^(qdstat .*|(qdcluster|qdreplicate)( \S+)?)\n$`)
)

// followPage carries out a page: it saves the files, runs the commands, compares their output with the text blocks and opens the
// local URLs. CONTRIBUTING.md describes these conventions.
func (r *reader) followPage(text string) {
	r.t.Helper()
	steps := pageStep.FindAllStringSubmatch(text, -1)
	if len(steps) == 0 {
		r.t.Fatal("the page has no commands")
	}
	for i := 0; i < len(steps); i++ {
		switch language, block := steps[i][1], steps[i][2]; language {
		case "sh":
			want := ""
			if i+1 < len(steps) && steps[i+1][1] == "text" {
				i++
				want = r.substitute(steps[i][2])
			}
			r.execAndCompare(block, want)
		case "text":
			r.t.Errorf("this output follows no command:\n%s", block)
		case "conf", "yaml":
			r.saveBlock(block)
		default:
			r.checkURL(steps[i][0])
		}
	}
}

// saveBlock writes a block to the file that its first line names. TestConfigurationFragments checks the other blocks.
func (r *reader) saveBlock(block string) {
	r.t.Helper()
	m := fileHeader.FindStringSubmatch(block)
	if m == nil {
		return
	}
	redirect := ">"
	if m[1] != "" {
		redirect = ">>"
	}
	r.exec(fmt.Sprintf("cat %s %s <<'END'\n%sEND\n", redirect, m[2], block))
}

// execAndCompare runs a script and looks for each line of want in its output. Spacing is ignored, and "…" matches anything. A
// status command is repeated until it shows that output.
func (r *reader) execAndCompare(script, want string) {
	r.t.Helper()
	if strings.Contains(script, "--watch") {
		watchUntilInterrupted(r.t, r, script)
		return
	}
	if strings.Contains(script, "--identity 7") {
		script = strings.ReplaceAll(script, "--identity 7", "--identity "+idleConnection(r.t, r.substitute("amqp://127.0.0.1:5672")))
	}
	var out string
	mismatch := func() string {
		return fmt.Sprintf("no line %q in the output of\n%s\n%s", firstMissingLine(out, want), script, out)
	}
	if want != "" && statusCommand.MatchString(script) {
		rig.Eventually(r.t, patience, func() bool {
			out = r.exec(strings.TrimSpace(script) + " || true")
			return firstMissingLine(out, want) == ""
		}, mismatch)
	}
	if out = r.exec(script); firstMissingLine(out, want) != "" {
		r.t.Error(mismatch())
	}
}

// firstMissingLine returns the first line of text that is not in out, or "".
func firstMissingLine(out, text string) string {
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

// checkURL requests a URL, as a browser would.
func (r *reader) checkURL(url string) {
	r.t.Helper()
	resp, err := http.Get(r.substitute(url))
	if err != nil {
		r.t.Error(err)
		return
	}
	resp.Body.Close()
	if rig.HasConsole() && resp.StatusCode != http.StatusOK {
		r.t.Errorf("%s: %s", url, resp.Status)
	}
}

// waitJobs waits for the shell's background jobs, which must succeed or have been killed.
func (r *reader) waitJobs() {
	r.t.Helper()
	r.exec(`jobs -l
for job in $(jobs -p); do
    wait $job || { status=$?; echo "process $job ended with status $status"; [ $status -gt 128 ]; }
done`) // a status above 128 means killed by a signal
}

// waitOutput repeats a command until its output matches the regular expression want.
func (r *reader) waitOutput(command, want string) {
	r.t.Helper()
	out := ""
	rig.Eventually(r.t, patience, func() bool {
		out = r.exec(command + " || true")
		return regexp.MustCompile(want).MatchString(out)
	}, func() string { return fmt.Sprintf("%s prints\n%s\nwant %s", command, out, want) })
}

// execQuoted runs a command that the page quotes within a sentence, and answers yes to any prompt.
func (r *reader) execQuoted(page, command string) {
	r.t.Helper()
	if !strings.Contains(page, "`"+command+"`") {
		r.t.Errorf("the page does not have %q", command)
	}
	r.exec(command + " <<< y")
}

// idleConnection opens a connection for a guide to trace or close, and returns its identity.
func idleConnection(t *testing.T, url string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := amqp.Dial(ctx, url, &amqp.ConnOptions{ContainerID: t.Name()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	rows, err := rig.Query(ctx, url, "$management", "connection", "identity", "container")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if row["container"] == t.Name() {
			return fmt.Sprint(row["identity"])
		}
	}
	t.Fatal("the router does not list the connection")
	return ""
}

// watchUntilInterrupted lets a script print two reports, then sends SIGINT as Ctrl-C does. The tool must print an empty line and
// exit with status 1 (MG 11.5).
func watchUntilInterrupted(t *testing.T, me *reader, script string) {
	t.Helper()
	cmd := exec.Command("bash", "-c", "exec "+strings.TrimSpace(me.substitute(script)))
	cmd.Dir, cmd.Env = me.shell.Dir, me.shell.Env
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	limit := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
	defer limit.Stop()
	var shown strings.Builder
	buffer := make([]byte, 4096)
	interrupted := false
	for {
		n, err := out.Read(buffer)
		shown.Write(buffer[:n])
		if !interrupted && strings.Count(shown.String(), "Router Links") == 2 {
			interrupted = true
			cmd.Process.Signal(os.Interrupt)
		}
		if err != nil {
			break
		}
	}
	err = cmd.Wait()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.HasSuffix(shown.String(), "\n\n") || !strings.Contains(shown.String(), "deliv/s") {
		t.Errorf("%s: %v, want status 1, rates, and an empty line at the end of\n%s", script, err, shown.String())
	}
}
