package rig

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// answerLimit is the time limit for one command. The programs' own timeouts are shorter, so one that reaches this limit has hung
// and is killed.
const answerLimit = 5 * time.Minute

// A Process is a program driven by commands. It reads one command per line, as words separated by spaces, and replies with one
// line, which starts with "error: " on failure. It exits when its input is closed.
type Process struct {
	name   string
	stderr *os.File

	mu  sync.Mutex // one command at a time
	cmd *exec.Cmd  // nil while the process is not running
	in  io.WriteCloser
	out *bufio.Reader
}

// newProcess returns a process that has not been started. It stops when the test ends, and the tail of its standard error is shown
// if the test failed.
func newProcess(t testing.TB, name string) *Process {
	t.Helper()
	stderr, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	p := &Process{name: name, stderr: stderr}
	t.Cleanup(func() {
		if p.cmd != nil {
			p.in.Close()
			if err := p.cmd.Wait(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		stderr.Close()
		if t.Failed() {
			log, _ := os.ReadFile(stderr.Name())
			t.Logf("log of %s (its end):\n%s", name, log[max(0, len(log)-8192):])
		}
	})
	return p
}

// start starts the process, which must not be running.
func (p *Process) start(t testing.TB, args ...string) {
	t.Helper()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.SysProcAttr = childAttributes(syscall.SIGKILL)
	cmd.Stderr = p.stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p.cmd, p.in, p.out = cmd, in, bufio.NewReader(out)
}

// readLine reads a line of the program's output. It kills the process if none arrives within answerLimit.
func (p *Process) readLine() (string, error) {
	cmd := p.cmd
	late := time.AfterFunc(answerLimit, func() { cmd.Process.Kill() })
	defer late.Stop()
	line, err := p.out.ReadString('\n')
	return strings.TrimSuffix(line, "\n"), err
}

// Kill kills the process with SIGKILL.
func (p *Process) Kill(t testing.TB) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		t.Fatalf("%s does not run", p.name)
	}
	p.cmd.Process.Kill()
	p.cmd.Wait()
	p.in.Close()
	p.cmd = nil
}

// Do sends a command to the program and returns its reply.
func (p *Process) Do(command string, args ...any) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return "", errors.New(p.name + " does not run")
	}
	line := command
	for _, a := range args {
		line += fmt.Sprint(" ", a)
	}
	if _, err := fmt.Fprintln(p.in, line); err != nil {
		return "", err
	}
	answer, err := p.readLine()
	if text, bad := strings.CutPrefix(answer, "error: "); bad {
		return "", fmt.Errorf("%s: %s: %s", p.name, line, text)
	}
	return answer, err
}

// Must is like [Process.Do], but fails the test on an error.
func (p *Process) Must(t testing.TB, command string, args ...any) string {
	t.Helper()
	answer, err := p.Do(command, args...)
	if err != nil {
		t.Fatal(err)
	}
	return answer
}
