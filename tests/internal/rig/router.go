package rig

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// startLimit and stopLimit are the time limits for a router to log that it listens, and to exit after SIGTERM. Both are generous.
const (
	startLimit = 20 * time.Second
	stopLimit  = 20 * time.Second
)

// Config holds a test's additions to the default qdrouterd.conf.
type Config struct {
	Router   string // attributes added to the router section
	Listener string // attributes added to the section of the listener "clients"
	Extra    string // further sections
}

// text returns the whole configuration file. The router is standalone and named R. Its listener "clients" requires no
// authentication and uses an ephemeral port.
func (c Config) text() string {
	return fmt.Sprintf(`router {
    mode: standalone
    id: R
%s
}
listener {
    name: clients
    host: 127.0.0.1
    port: 0
    authenticatePeer: no
    saslMechanisms: ANONYMOUS
%s
}
log {
    module: DEFAULT
    enable: warning+
}
log {
    module: SERVER
    enable: notice+
}
%s
`, c.Router, c.Listener, c.Extra)
}

// ListenerSection returns the configuration of a listener that requires no authentication and uses an ephemeral port.
func ListenerSection(name, role string) string {
	return fmt.Sprintf("listener {\n    name: %s\n    host: 127.0.0.1\n    port: 0\n    role: %s\n    authenticatePeer: no\n    saslMechanisms: ANONYMOUS\n}\n", name, role)
}

// A Router is a running qdrouterd process.
type Router struct {
	cmd  *exec.Cmd
	log  *logLines
	done chan struct{} // closed when the process has exited and its log is complete
	err  error         // the result of cmd.Wait; read it only after done is closed

	killed atomic.Bool // set by Kill, Terminate and Drain: the test expects the exit
}

// Start runs a router with the configuration c and waits until it listens. When the test ends, the router receives SIGTERM and must
// exit with status 0 (CFG A11).
func Start(t testing.TB, c Config) *Router {
	t.Helper()
	return StartText(t, c.text())
}

// StartText is like [Start], but takes a whole configuration file, which must have a listener named "clients".
func StartText(t testing.TB, conf string) *Router {
	t.Helper()
	return StartIn(t, t.TempDir(), conf)
}

// StartIn is like [StartText], but writes the configuration in dir. A router that is restarted there finds its state file.
func StartIn(t testing.TB, dir, conf string) *Router {
	t.Helper()
	path := filepath.Join(dir, "qdrouterd.conf")
	if err := os.WriteFile(path, []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}
	r := Run(t, exec.Command(Program("qdrouterd"), "-c", path))
	r.Port(t, "clients")
	r.awaitListeners(t, len(listenerStart.FindAllString(conf, -1)))
	return r
}

var (
	listenerStart = regexp.MustCompile(`(?m)^\s*listener\s*\{`)
	bindResult    = regexp.MustCompile(`(Listening|Listening for HTTP|Listener error) on `)
)

// awaitListeners waits until the router has tried to bind n listeners. It binds them one after another.
func (r *Router) awaitListeners(t testing.TB, n int) {
	t.Helper()
	tried := 0
	done := r.log.wait(startLimit, r.done, func(line string) bool {
		if bindResult.MatchString(line) {
			tried++
		}
		return tried >= n
	})
	if !done {
		t.Fatalf("router has tried to bind %d of its %d listeners", tried, n)
	}
}

// Run starts cmd, which must run a router in the foreground, and stops it as [Start] does. It does not wait for the router to
// listen.
func Run(t testing.TB, cmd *exec.Cmd) *Router {
	t.Helper()
	r := &Router{cmd: cmd, log: newLogLines(), done: make(chan struct{})}
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	giveOwnState(cmd)
	cmd.Stdout, cmd.Stderr = in, in
	cmd.SysProcAttr = childAttributes(syscall.SIGTERM)
	if err := cmd.Start(); err != nil {
		in.Close()
		out.Close()
		t.Fatal(err)
	}
	in.Close()
	go func() {
		defer close(r.done)
		defer out.Close()
		r.log.readFrom(out)
		r.err = cmd.Wait()
	}()
	t.Cleanup(func() {
		r.stop(t)
		if t.Failed() {
			t.Logf("log of the router (its end):\n%s", r.log.tail(60))
		}
	})
	return r
}

// stop sends SIGTERM and waits. It fails the test if the router exited early or uncleanly, or logged a panic or a data race.
func (r *Router) stop(t testing.TB) {
	t.Helper()
	select {
	case <-r.done:
		if !r.killed.Load() {
			t.Errorf("router ended before the test did: %v", r.err)
		}
	default:
		syscall.Kill(r.PID(), syscall.SIGTERM)
		select {
		case <-r.done:
			if r.err != nil {
				t.Errorf("router ended with %v after SIGTERM, want status 0", r.err)
			}
		case <-time.After(stopLimit):
			syscall.Kill(r.PID(), syscall.SIGABRT) // a Go program prints its goroutines
			select {
			case <-r.done:
			case <-time.After(time.Second):
				r.cmd.Process.Kill()
				<-r.done
			}
			t.Errorf("router did not end within %v of SIGTERM", stopLimit)
		}
	}
	for _, bad := range []string{"panic:", "DATA RACE", "fatal error:"} {
		if r.log.contains(bad) {
			t.Errorf("router's log contains %q", bad)
		}
	}
}

// Kill simulates a crash with SIGKILL, and waits until the process has exited.
func (r *Router) Kill() {
	r.killed.Store(true)
	syscall.Kill(r.PID(), syscall.SIGKILL)
	<-r.done
}

// Pause suspends the process with SIGSTOP. On Linux it waits until every thread has stopped, because
// on a busy machine the others run on until one has taken the signal.
func (r *Router) Pause(t testing.TB) {
	r.signal(t, syscall.SIGSTOP)
	isRunning := func(file string) bool {
		status, err := os.ReadFile(file)
		return err == nil && !strings.Contains(string(status), "State:\tT") && !strings.Contains(string(status), "State:\tZ")
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", r.PID())) // the pattern is valid
		if !slices.ContainsFunc(threads, isRunning) {
			return
		}
	}
	t.Error("the router does not stop at SIGSTOP")
}

// Resume continues the process after [Router.Pause].
func (r *Router) Resume(t testing.TB) { r.signal(t, syscall.SIGCONT) }

func (r *Router) signal(t testing.TB, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(r.PID(), s); err != nil {
		t.Errorf("%v to the router: %v", s, err)
	}
}

// listening matches the log line of CFG L2.
var listening = regexp.MustCompile(`Listening (?:for HTTP )?on (?:.*):(\d+) \((.*)\)$`)

// Port returns the port of the named listener, waiting until the router has logged it.
func (r *Router) Port(t testing.TB, listener string) int {
	t.Helper()
	var port int
	found := r.log.wait(startLimit, r.done, func(line string) bool {
		m := listening.FindStringSubmatch(line)
		if m == nil || m[2] != listener {
			return false
		}
		port, _ = strconv.Atoi(m[1])
		return true
	})
	if !found {
		t.Fatalf("router does not say that its listener %q listens", listener)
	}
	return port
}

// Addr returns HOST:PORT of the listener "clients".
func (r *Router) Addr(t testing.TB) string {
	t.Helper()
	return "127.0.0.1:" + strconv.Itoa(r.Port(t, "clients"))
}

// URL returns the URL of the listener "clients".
func (r *Router) URL(t testing.TB) string {
	t.Helper()
	return "amqp://" + r.Addr(t)
}

// operational matches the log line of CFG A26.
var operational = regexp.MustCompile(`Operational, \d+ Threads Running \(process ID (\d+)\)`)

// PID returns the router's process id. It prefers the id in the log, because the command may be a wrapper such as make.
func (r *Router) PID() int {
	for _, line := range r.log.all() {
		if m := operational.FindStringSubmatch(line); m != nil {
			if pid, err := strconv.Atoi(m[1]); err == nil {
				return pid
			}
		}
	}
	return r.cmd.Process.Pid
}

// Alive reports whether the process is running.
func (r *Router) Alive() bool {
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

// Log returns the lines the router has written so far.
func (r *Router) Log() []string { return r.log.all() }

// RSS returns the resident memory of the process in bytes, without file-backed pages. Those stay resident once used, but the kernel
// can reclaim them.
func (r *Router) RSS(t testing.TB) int64 {
	t.Helper()
	all, files := r.residentBytes(t)
	return all - files
}

// Resident returns the total resident memory of the process in bytes, as ps shows it.
func (r *Router) Resident(t testing.TB) int64 {
	t.Helper()
	all, _ := r.residentBytes(t)
	return all
}

// residentBytes returns the total resident memory and its file-backed part.
func (r *Router) residentBytes(t testing.TB) (all, files int64) {
	t.Helper()
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", r.PID()))
	if err != nil {
		t.Fatal(err)
	}
	var size int64
	if _, err := fmt.Sscan(string(statm), &size, &all, &files); err != nil {
		t.Fatal(err)
	}
	page := int64(os.Getpagesize())
	return all * page, files * page
}

// CPU returns the CPU time that the process has used, with a resolution of 10 ms.
func (r *Router) CPU(t testing.TB) time.Duration {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", r.PID()))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	user, _ := strconv.Atoi(fields[11])
	system, _ := strconv.Atoi(fields[12])
	return time.Duration(user+system) * 10 * time.Millisecond
}

// Qdstat runs qdstat against the router and returns its output. It must exit with status 0.
func (r *Router) Qdstat(t testing.TB, args ...string) string {
	t.Helper()
	return r.runTool(t, "qdstat", nil, args)
}

// Qdmanage runs qdmanage against the router with input as its standard input, and returns its output. It must exit with status 0.
func (r *Router) Qdmanage(t testing.TB, input string, args ...string) string {
	t.Helper()
	return r.runTool(t, "qdmanage", strings.NewReader(input), args)
}

func (r *Router) runTool(t testing.TB, name string, input io.Reader, args []string) string {
	t.Helper()
	cmd := exec.Command(Program(name), append([]string{"-b", r.Addr(t)}, args...)...)
	cmd.Stdin = input
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, stderr.Bytes())
	}
	return string(out)
}

// logLines collects the output of a process, line by line.
type logLines struct {
	mu    sync.Mutex
	lines []string
	more  chan struct{} // closed and replaced when a line is added
}

func newLogLines() *logLines { return &logLines{more: make(chan struct{})} }

func (l *logLines) readFrom(r io.Reader) {
	in := bufio.NewReader(r)
	for {
		line, err := in.ReadString('\n')
		if line != "" {
			l.mu.Lock()
			l.lines = append(l.lines, strings.TrimSuffix(line, "\n"))
			close(l.more)
			l.more = make(chan struct{})
			l.mu.Unlock()
		}
		if err != nil {
			return
		}
	}
}

// wait returns true once match accepts a line. It returns false after limit, or when done is closed and no line matches.
func (l *logLines) wait(limit time.Duration, done <-chan struct{}, match func(string) bool) bool {
	deadline := time.After(limit)
	seen := 0
	for {
		l.mu.Lock()
		lines, more := l.lines[seen:], l.more
		l.mu.Unlock()
		if slices.ContainsFunc(lines, match) {
			return true
		}
		seen += len(lines)
		select {
		case <-more:
		case <-done:
			l.mu.Lock()
			complete := seen == len(l.lines)
			l.mu.Unlock()
			if complete {
				return false
			}
		case <-deadline:
			return false
		}
	}
}

func (l *logLines) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines[:len(l.lines):len(l.lines)]
}

func (l *logLines) contains(text string) bool {
	for _, line := range l.all() {
		if strings.Contains(line, text) {
			return true
		}
	}
	return false
}

func (l *logLines) tail(n int) string {
	lines := l.all()
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// Terminate stops the router by SIGTERM, as an operator would, and waits until it has exited.
func (r *Router) Terminate(t testing.TB) {
	t.Helper()
	r.stop(t)
	r.killed.Store(true)
}

// Drain drains the router through management, and waits until it has exited. It must exit with status 0.
func (r *Router) Drain(t testing.TB) {
	t.Helper()
	r.DrainBy(t, func() { r.Qdmanage(t, "", "drain") })
}

// DrainBy is [Router.Drain] with the caller's way to send the request.
func (r *Router) DrainBy(t testing.TB, request func()) {
	t.Helper()
	r.killed.Store(true)
	request()
	select {
	case <-r.done:
		if r.err != nil {
			t.Errorf("router exited with %v after a drain, want status 0", r.err)
		}
	case <-time.After(stopLimit):
		t.Fatalf("router did not exit within %v of a drain", stopLimit)
	}
}
