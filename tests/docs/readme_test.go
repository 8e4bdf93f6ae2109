package docs

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// The ports of examples/qdrouterd.conf and the README. The tests replace them with ephemeral ports.
const (
	examplePort = "5672"
	consolePort = "5673"
)

// exampleConf returns the path of a copy of examples/qdrouterd.conf with ephemeral ports. Its listener is named "clients".
func exampleConf(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(rig.Root(), "examples", "qdrouterd.conf"))
	if err != nil {
		t.Fatal(err)
	}
	line := "port: " + examplePort
	if strings.Count(string(text), line) != 1 {
		t.Fatalf("examples/qdrouterd.conf must have the line %q exactly once", line)
	}
	path := filepath.Join(t.TempDir(), "qdrouterd.conf")
	free := strings.NewReplacer(line, "port: 0", "port: "+consolePort, "port: 0")
	if err := os.WriteFile(path, []byte(free.Replace(string(text))), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// Every command of the README succeeds or, if it starts the router, leaves it
// listening.
func TestREADMECommands(t *testing.T) {
	if rig.Foreign() {
		t.Skip("the README applies only to the programs of this tree")
	}
	rig.NeedProton(t)
	blocks := rig.FencedBlocks(rig.ReadFile(t, "README.md"), "sh")
	if len(blocks) == 0 {
		t.Fatal("README.md has no commands")
	}
	me := newReader(t, "CONF="+exampleConf(t))
	running := false
	seen := map[string]bool{}
	for _, script := range blocks {
		script = strings.TrimSpace(script)
		seen[script] = true
		switch {
		case script == "make run":
			me.exec("make build") // slow the first time, so keep it out of the router's start timeout
			cmd := exec.Command("make", "run")
			cmd.Dir, cmd.Env = me.shell.Dir, me.shell.Env
			router := rig.Run(t, cmd)
			me.instead["127.0.0.1:"+examplePort] = router.Addr(t)
			running = true
		case script == "make test":
			// CI runs it by itself, so only check that the target exists.
			me.exec("make -n test")
		case strings.Contains(script, examplePort) && !running:
			t.Fatalf("README.md uses the router before it starts it: %s", script)
		default:
			me.exec(script)
		}
	}
	me.waitJobs()
	for _, command := range []string{"make run", "make test"} {
		if !seen[command] {
			t.Errorf("README.md does not give %q as a command of its own", command)
		}
	}
}

// The README lists every example that has a demo. Each demo has its own test.
func TestREADMEListsEveryDemo(t *testing.T) {
	demos, err := filepath.Glob(filepath.Join(rig.Root(), "examples", "*", "demo.sh"))
	if err != nil || len(demos) == 0 {
		t.Fatalf("no demos: %v", err)
	}
	readme := rig.ReadFile(t, "README.md")
	for _, path := range demos {
		name := filepath.Base(filepath.Dir(path))
		if link := "[" + name + "](examples/" + name + "/README.md)"; !strings.Contains(readme, link) {
			t.Errorf("README.md lacks %s", link)
		}
	}
}

// Each example receiver gets the messages of each example sender.
func TestExamples(t *testing.T) {
	rig.NeedProton(t)
	bin := t.TempDir()
	build := exec.Command("go", "build", "-o", bin+"/", "./examples/go/...")
	build.Dir = rig.Root()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	r := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", exampleConf(t)))
	url := r.URL(t)
	// program returns the command of an example that sends or receives three messages at an address.
	program := func(language, name, address string) *exec.Cmd {
		if language == "go" {
			return exec.Command(filepath.Join(bin, name), "-url", url, "-address", address, "-count", "3")
		}
		return exec.Command(filepath.Join(rig.Root(), "examples", "python", name+".py"), url+"/"+address, "3")
	}
	for _, receiving := range []string{"go", "python"} {
		for _, sending := range []string{"go", "python"} {
			t.Run(sending+" to "+receiving, func(t *testing.T) {
				t.Parallel()
				address := "examples/" + sending + "-" + receiving
				receiver := program(receiving, "receiver", address)
				var received strings.Builder
				receiver.Stdout, receiver.Stderr = &received, &received
				if err := receiver.Start(); err != nil {
					t.Fatal(err)
				}
				limit := time.AfterFunc(time.Minute, func() { receiver.Process.Kill() })
				defer limit.Stop()
				// The sender waits for credit, that is, for the receiver.
				sent, err := program(sending, "sender", address).CombinedOutput()
				if err != nil {
					t.Errorf("sender: %v", err)
				}
				if err := receiver.Wait(); err != nil {
					t.Errorf("receiver: %v", err)
				}
				if n := strings.Count(string(sent), "was accepted"); n != 3 {
					t.Errorf("the sender reports %d accepted messages, want 3:\n%s", n, sent)
				}
				if want := "message 1\nmessage 2\nmessage 3\n"; received.String() != want {
					t.Errorf("receiver printed\n%swant\n%s", received.String(), want)
				}
			})
		}
	}
}

// A common first mistake is a sender without a receiver, or with a misspelled address. The examples report that instead of waiting
// silently.
func TestExampleSendersReportAMissingReceiver(t *testing.T) {
	rig.NeedProton(t)
	sender := filepath.Join(t.TempDir(), "sender")
	build := exec.Command("go", "build", "-o", sender, "./examples/go/sender")
	build.Dir = rig.Root()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	url := rig.Start(t, rig.Config{}).URL(t)
	python := filepath.Join(rig.Root(), "examples", "python", "sender.py")
	patient := filepath.Join(rig.Root(), "examples", "path-redundancy", "sender.py")
	for name, cmd := range map[string]*exec.Cmd{
		"go":      exec.Command(sender, "-url", url, "-address", "helo"),
		"python":  exec.Command(python, url+"/helo"),
		"patient": exec.Command(patient, url+"/helo"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			said, err := cmd.StderrPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			limit := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
			defer limit.Stop()
			line, err := bufio.NewReader(said).ReadString('\n')
			if !strings.Contains(line, "waiting for credit") || !strings.Contains(line, "helo") {
				t.Errorf("the sender printed %q, %v; want a hint that the address has no receiver", line, err)
			}
			cmd.Process.Signal(os.Interrupt)
			cmd.Wait()
		})
	}
	if out, err := exec.Command(python, fmt.Sprintf("amqp://127.0.0.1:%d/hello", freeport.Get(t))).CombinedOutput(); err == nil || !strings.Contains(string(out), "refused") {
		t.Errorf("with no listener on the port: got %v, %q; want connection refused", err, out)
	}
}

// The programs report the version that they were built with (CFG A7, MG 11.1).
func TestVersionIsStamped(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the version of programs from another build is unknown")
	}
	for _, name := range []string{"qdrouterd", "qdstat", "qdmanage", "qdusers", "qdcluster", "qdreplicate"} {
		out, err := exec.Command(rig.Program(name), "--version").Output()
		if err != nil || string(out) != rig.Version+"\n" {
			t.Errorf("%s --version: %q, %v; want %q", name, out, err, rig.Version+"\n")
		}
	}
}
