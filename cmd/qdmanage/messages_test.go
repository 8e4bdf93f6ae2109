//go:build unix

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/config"
	"qdrouter/server"
	"qdrouter/tools/cli"
)

// asTool is the environment variable that makes the test binary run as qdmanage, so that a test
// can use real signals and pipes.
const asTool = "TEST_AS_QDMANAGE"

func TestMain(m *testing.M) {
	if os.Getenv(asTool) != "" {
		main()
	}
	os.Exit(m.Run())
}

// rigConf has a queue that drops a message after one failed delivery. The address plain needs no
// section.
const rigConf = `
listener { name: l; host: 127.0.0.1; port: 0; managers: * }
log { module: DEFAULT; enable: critical }
address { prefix: all; distribution: multicast }
queue { name: q; maxDeliveryAttempts: 1; countReleases: always; deadLetterAddress: none }
`

// A rig is a running router with rigConf.
type rig struct {
	*testing.T
	ctx context.Context
	url string
}

func newRig(t *testing.T) *rig {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	r := &rig{T: t, ctx: ctx}
	file := filepath.Join(t.TempDir(), "router.conf")
	r.check(os.WriteFile(file, []byte(rigConf), 0o600))
	cfg, err := config.Load(file)
	r.check(err)
	router, err := server.New(cfg, server.Options{StateDir: t.TempDir()})
	r.check(err)
	stopped := make(chan error, 1)
	go func() { stopped <- router.Run(t.Context()) }()
	select {
	case <-router.Ready():
	case err := <-stopped:
		t.Fatal(err)
	}
	t.Cleanup(func() { <-stopped })
	r.url = "amqp://" + router.Addr("l").String()
	return r
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) arguments(args string) []string {
	return append([]string{"-b", r.url, "-t", "60"}, strings.Fields(args)...)
}

// run runs qdmanage in this process, and returns its output. It must succeed.
func (r *rig) run(args, in string) string {
	r.Helper()
	var out, errs strings.Builder
	if status := command().Main(r.arguments(args), cli.Streams{In: strings.NewReader(in), Out: &out, Err: &errs}); status != 0 {
		r.Fatalf("%s: status %d, %.300s%s", args, status, &out, &errs)
	}
	return out.String()
}

// A process is a running qdmanage.
type process struct {
	*exec.Cmd
	in   io.WriteCloser
	out  *os.File
	errs strings.Builder
}

func (r *rig) start(args string) *process {
	p := &process{Cmd: exec.CommandContext(r.ctx, os.Args[0], r.arguments(args)...)}
	out, stdout, err := os.Pipe()
	r.check(err)
	defer stdout.Close()
	r.Cleanup(func() { out.Close() })
	p.Env, p.out, p.Stdout, p.Stderr = append(os.Environ(), asTool+"=1"), out, stdout, &p.errs
	p.in, err = p.StdinPipe()
	r.check(err)
	// A child inherits an ignored signal, as under nohup, but gets the default for a handled one.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	r.check(p.Start())
	return p
}

// finish waits for the exit, and then returns the status and the output that was not yet read.
func (p *process) finish() (status int, out string) {
	p.Wait()
	rest, _ := io.ReadAll(p.out)
	return p.ProcessState.ExitCode(), string(rest)
}

// asQueues returns a rig for one connection, to which every target looks like a queue. A test's
// consumer can then choose the outcomes of a pipelined send.
func (r *rig) asQueues() *rig {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	r.check(err)
	r.Cleanup(func() { listener.Close() })
	router, err := net.Dial("tcp", strings.TrimPrefix(r.url, "amqp://"))
	r.check(err)
	r.Cleanup(func() { router.Close() })
	go func() {
		tool, err := listener.Accept()
		if err != nil {
			return
		}
		defer tool.Close()
		go io.Copy(router, tool)
		for b := make([]byte, 1<<16); ; {
			n, err := router.Read(b)
			if err != nil {
				return
			}
			tool.Write(bytes.ReplaceAll(b[:n], []byte("session-end"), []byte("link-detach")))
		}
	}()
	return &rig{r.T, r.ctx, "amqp://" + listener.Addr().String()}
}

// session opens a session with an independent client.
func (r *rig) session() *goamqp.Session {
	conn, err := goamqp.Dial(r.ctx, r.url, nil)
	r.check(err)
	r.Cleanup(func() { conn.Close() })
	session, err := conn.NewSession(r.ctx, nil)
	r.check(err)
	return session
}

// numbered returns the lines with the numbers from first to last, each with that many digits.
func numbered(first, last, digits int) string {
	var b strings.Builder
	for n := first; n <= last; n++ {
		fmt.Fprintf(&b, "%0*d\n", digits, n)
	}
	return b.String()
}

func TestLinesKeepTheirOrder(t *testing.T) {
	r := newRig(t)
	for _, tt := range []struct{ lines, size int }{{1, 1}, {3000, 20}, {100, 100_000}, {3, 900_000}} {
		in := numbered(1, tt.lines, tt.size)
		if got, want := r.run("send q --stdin", in+"left\n"), fmt.Sprintf("sent %d messages to q\n", tt.lines+1); got != want {
			t.Errorf("%+v: send printed %q, want %q", tt, got, want)
		}
		if got := r.run(fmt.Sprint("receive q --count ", tt.lines), ""); got != in {
			t.Errorf("%+v: received %d bytes that differ from the %d sent", tt, len(got), len(in))
		}
		if got := r.run("receive q", ""); got != "left\n" {
			t.Errorf("%+v: the next message is %.20q, want the one beyond the count", tt, got)
		}
	}
}

// The consumer gives no outcome before it has all messages, and the input stays open.
func TestSendReportsEveryOutcome(t *testing.T) {
	interrupt := func(p *process, _ *goamqp.Session) { p.Process.Signal(os.Interrupt) }
	for name, tt := range map[string]struct {
		args, in  string
		outcomes  string // for each message: accept, reject, release (l), or none (-)
		then      func(*process, *goamqp.Session)
		out       string
		first     string // the start of stderr
		following string // a later part of stderr
	}{
		"one refusal": {"--stdin", numbered(1, 6, 1), "aaraaa", nil, "sent 5 messages to plain\n",
			"SendException: line 3: a message to plain was rejected", "\nAccepted: lines 1-2, 4-6\nRefused: line 3\nNothing was sent after line 6.\n"},
		"several refusals": {"--stdin", numbered(1, 5, 1), "lrrar", nil, "sent 1 message to plain\n",
			"SendException: line 1: a message to plain was released", "\nAccepted: line 4\nRefused: lines 1-3, 5\n"},
		"copies": {"--stdin --count 2", "x\ny\n", "aara", nil, "sent 3 messages to plain\n",
			"SendException: message 3 (line 2): ", "\nAccepted: messages 1-2, 4\n"},
		"arguments": {"x y", "", "rr", nil, "", "SendException: message 1: ", "\nRefused: messages 1-2\n"},
		"timeout": {"--stdin -t 3", numbered(1, 4, 1), "a--a", nil, "sent 2 messages to plain\n",
			"Timeout: line 2: ", "\nAccepted: lines 1, 4\nOutcome unknown: lines 2-3\n"},
		"timeout after a refusal": {"--stdin -t 3", numbered(1, 3, 1), "-r-", nil, "",
			"SendException: line 2: ", "\nRefused: line 2\nOutcome unknown: lines 1, 3\n"},
		"Ctrl-C":                  {"--stdin", numbered(1, 3, 1), "---", interrupt, "", "KeyboardInterrupt: line 1: ", "\nOutcome unknown: lines 1-3\n"},
		"Ctrl-C with one message": {"x", "", "-", interrupt, "", "KeyboardInterrupt: interrupted before an outcome", ""},
		"SIGTERM": {"--stdin", "x\n", "-", func(p *process, _ *goamqp.Session) { p.Process.Signal(syscall.SIGTERM) }, "",
			"KeyboardInterrupt: line 1: ", "\nOutcome unknown: line 1\n"},
		"lost consumer": {"--stdin", "x\ny\n", "--", func(_ *process, s *goamqp.Session) { s.Close(context.Background()) }, "",
			"SendException: line 1: a message to plain came back as modified", "\nRefused: lines 1-2\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			session := r.session()
			consumer, err := session.NewReceiver(r.ctx, "plain", &goamqp.ReceiverOptions{Credit: 100})
			r.check(err)
			p := r.asQueues().start("send plain " + tt.args)
			io.WriteString(p.in, tt.in)
			messages := make([]*goamqp.Message, len(tt.outcomes))
			for i := range messages {
				messages[i], err = consumer.Receive(r.ctx, nil)
				r.check(err)
			}
			for i := len(messages) - 1; i >= 0; i-- { // outcomes may arrive in any order
				switch tt.outcomes[i] {
				case 'a':
					r.check(consumer.AcceptMessage(r.ctx, messages[i]))
				case 'r':
					r.check(consumer.RejectMessage(r.ctx, messages[i], nil))
				case 'l':
					r.check(consumer.ReleaseMessage(r.ctx, messages[i]))
				}
			}
			if tt.then != nil {
				tt.then(p, session)
			}
			status, out := p.finish()
			if errs := p.errs.String(); status != 1 || out != tt.out || !strings.HasPrefix(errs, tt.first) || !strings.Contains(errs, tt.following) {
				t.Errorf("status %d, %q, %q; want 1, %q, %q and %q", status, out, errs, tt.out, tt.first, tt.following)
			}
		})
	}
}

// A consumer that gives no outcome gets only what may be in flight. The connection is then closed.
func TestSendBoundsWhatIsInFlight(t *testing.T) {
	for _, tt := range []struct{ size, want int }{{10, 250}, {100_000, 42}} {
		t.Run(fmt.Sprint(tt.size), func(t *testing.T) {
			r := newRig(t)
			consumer, err := r.session().NewReceiver(r.ctx, "plain", &goamqp.ReceiverOptions{Credit: 1000})
			r.check(err)
			p := r.asQueues().start("send plain --stdin --count 1000")
			io.WriteString(p.in, numbered(1, 1, tt.size))
			for range tt.want {
				_, err := consumer.Receive(r.ctx, nil)
				r.check(err)
			}
			r.closeSendersConnection()
			status, out := p.finish()
			if want := fmt.Sprintf("\nOutcome unknown: messages 1-%d\n", tt.want); status != 1 || out != "" || !strings.Contains(p.errs.String(), want) {
				t.Errorf("status %d, %q, %q; want 1, no count and %q", status, out, &p.errs, want)
			}
		})
	}
}

// closeSendersConnection has the router close the connection of the sender to plain.
func (r *rig) closeSendersConnection() {
	var links []struct {
		ConnectionID        any
		LinkDir, OwningAddr string
	}
	r.check(json.Unmarshal([]byte(r.run("query --type link connectionId linkDir owningAddr", "")), &links))
	for _, l := range links {
		if l.LinkDir == "in" && strings.HasSuffix(l.OwningAddr, "plain") {
			r.run(fmt.Sprint("update --type connection adminStatus=deleted --identity ", l.ConnectionID), "")
			return
		}
	}
	r.Fatalf("no sender among %v", links)
}

func TestSendStopsAtTheFirstRefusal(t *testing.T) {
	r := newRig(t)
	r.run("create --type queue --name small maxSize=10KB", "")
	p := r.start("send small --stdin")
	go io.WriteString(p.in, "a\n"+strings.Repeat("x", 20_000)+"\n"+numbered(3, 100_000, 1))
	status, out := p.finish()
	var sent, last int
	fmt.Sscanf(out, "sent %d", &sent)
	_, end, _ := strings.Cut(p.errs.String(), "Nothing was sent after line ")
	fmt.Sscanf(end, "%d", &last)
	if status != 1 || !strings.HasPrefix(p.errs.String(), "SendException: line 2: ") || last < 2 || last > 1000 {
		t.Errorf("status %d, %q, %q; want a stop soon after line 2", status, out, &p.errs)
	}
	if got := r.depth("small"); got != sent {
		t.Errorf("the queue has %d messages, but send printed %q", got, out)
	}
}

func (r *rig) depth(queue string) int {
	var q struct{ MsgDepth int }
	r.check(json.Unmarshal([]byte(r.run("read --type queue --name "+queue, "")), &q))
	return q.MsgDepth
}

// The reader stops after one line. Every message is then either written or still in the queue.
func TestReceiveReturnsWhatItHasNotWritten(t *testing.T) {
	for name, tt := range map[string]struct {
		signal      os.Signal // nil closes the pipe
		lines, size int
		status      int
	}{
		"closed pipe":             {nil, 3000, 100, 1},
		"Ctrl-C":                  {os.Interrupt, 3000, 100, 1},
		"SIGTERM":                 {syscall.SIGTERM, 3000, 100, 1},
		"SIGHUP":                  {syscall.SIGHUP, 3000, 100, 1},
		"Ctrl-C with large lines": {os.Interrupt, 50, 200_000, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.run("send q --stdin", numbered(1, tt.lines, tt.size))
			p := r.start(fmt.Sprint("receive q --count ", tt.lines))
			first := make([]byte, min(tt.size*200, 300_000)) // enough lines for the prefetch to grow
			_, err := io.ReadFull(p.out, first)
			r.check(err)
			if tt.signal == nil {
				p.out.Close()
			} else {
				p.Process.Signal(tt.signal)
			}
			status, rest := p.finish()
			written := strings.Count(string(first)+rest, "\n")
			if tt.signal == nil { // the closed pipe has discarded lines
				fmt.Sscanf(p.errs.String(), "Error: after %d", &written)
			}
			if status != tt.status || written >= tt.lines {
				t.Fatalf("status %d after %d lines, %q; want %d", status, written, &p.errs, tt.status)
			}
			if got := r.run(fmt.Sprint("receive q -t 10 --count ", tt.lines-written), ""); got != numbered(written+1, tt.lines, tt.size) {
				t.Errorf("after %d lines, the queue continues with %.300q", written, got)
			}
		})
	}
}

// A limitedDisk fails once it has no space left, in the middle of a write.
type limitedDisk struct{ space int }

func (d *limitedDisk) Write(p []byte) (int, error) {
	n := min(len(p), d.space)
	d.space -= n
	if n < len(p) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func TestReceiveAcceptsOnlyCompleteLines(t *testing.T) {
	for _, tt := range []struct{ space, lines int }{{0, 0}, {9, 0}, {10, 1}, {3009, 300}, {3010, 301}} {
		t.Run(fmt.Sprint(tt.space), func(t *testing.T) {
			r := newRig(t)
			r.run("send q --stdin", numbered(1, 600, 9))
			if status := command().Main(r.arguments("receive q --count 600"), cli.Streams{Out: &limitedDisk{tt.space}, Err: io.Discard}); status != 1 {
				t.Errorf("status %d, want 1", status)
			}
			if got := r.run(fmt.Sprint("receive q -t 10 --count ", 600-tt.lines), ""); got != numbered(tt.lines+1, 600, 9) {
				t.Errorf("the queue continues with %.30q, want line %d", got, tt.lines+1)
			}
		})
	}
}

// A writerFunc is an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// Each write holds one line only if no later message has been prefetched.
func TestReceiveDoesNotPrefetch(t *testing.T) {
	for name, tt := range map[string]struct {
		address string
		lines   int
		delay   time.Duration // of each write
	}{
		"from a plain address":     {"plain", 200, 0},
		"from a multicast address": {"all", 200, 0},
		"for a slow reader":        {"q", 20, 15 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			p := r.start(fmt.Sprint("send ", tt.address, " x --count ", tt.lines))
			writes := 0
			out := writerFunc(func(text []byte) (int, error) {
				writes++
				time.Sleep(tt.delay)
				return len(text), nil
			})
			status := command().Main(r.arguments(fmt.Sprint("receive ", tt.address, " --count ", tt.lines)), cli.Streams{Out: out, Err: io.Discard})
			if sendStatus, _ := p.finish(); status != 0 || sendStatus != 0 || writes != tt.lines {
				t.Errorf("statuses %d and %d, %q, and %d writes; want %d", status, sendStatus, &p.errs, writes, tt.lines)
			}
		})
	}
}

// A reader such as head discards what its pipe holds, so receive must not run ahead of it.
func TestReceiveWithoutACountPrefetchesOnlyIntoAFile(t *testing.T) {
	r := newRig(t)
	r.run("send q x --count 300", "")
	lines := 0
	out := writerFunc(func(text []byte) (int, error) {
		if string(text) != "x\n" {
			t.Errorf("a write has %q, want one line", text)
		}
		if lines++; lines > 200 {
			return 0, syscall.EPIPE
		}
		return len(text), nil
	})
	command().Main(r.arguments("receive q --count 0"), cli.Streams{Out: out, Err: io.Discard})
	r.run("receive q -t 10 --count 100", "")
}

// A consumer that leaves returns all that it was sent.
func TestSendToAPlainAddressWaitsForEachOutcome(t *testing.T) {
	r := newRig(t)
	const lines = 500
	leaving, err := r.session().NewReceiver(r.ctx, "plain", &goamqp.ReceiverOptions{Credit: 100})
	r.check(err)
	p := r.start(fmt.Sprint("send plain x --count ", lines))
	_, err = leaving.Receive(r.ctx, nil)
	r.check(err)
	r.check(leaving.Close(r.ctx))
	if p.finish(); !strings.Contains(p.errs.String(), "\nRefused: message 1\nNothing was sent after message 1 (body 1).") {
		t.Errorf("the sender printed %q, want only the first message to be affected", &p.errs)
	}
}

// At Ctrl-C, a sender to a plain address learns exactly which messages were printed.
func TestInterruptedReceiveAtAPlainAddress(t *testing.T) {
	r := newRig(t)
	receiver, sender := r.start("receive plain --count 0"), r.start("send plain x --count 100000 -t 10")
	lines := bufio.NewReader(receiver.out)
	_, err := lines.Peek(100)
	r.check(err)
	receiver.Process.Signal(os.Interrupt)
	printed, _ := io.ReadAll(lines)
	status, _ := receiver.finish()
	_, out := sender.finish()
	if want := fmt.Sprintf("sent %d messages to plain\n", len(printed)/2); status != 0 || out != want || strings.Contains(sender.errs.String(), "modified") {
		t.Errorf("status %d; the sender printed %q, %q; want 0, %q and no modified message", status, out, &sender.errs, want)
	}
}

func TestInterruptedReceiveReportsAMessageThatMayBeLost(t *testing.T) {
	r := newRig(t)
	receiver, sender := r.start("receive plain --count 0"), r.start("send plain --stdin")
	io.WriteString(sender.in, strings.Repeat("x", 2_000_000)+"\n") // more than a pipe holds
	_, err := receiver.out.Read(make([]byte, 1))
	r.check(err)
	receiver.Process.Signal(os.Interrupt)
	if status, _ := receiver.finish(); status != 1 || !strings.Contains(receiver.errs.String(), "one message was not written") {
		t.Errorf("status %d, %q; want 1 and the unwritten message", status, &receiver.errs)
	}
	if sender.finish(); !strings.Contains(sender.errs.String(), "line 1: a message to plain was released") {
		t.Errorf("the sender printed %q, want a released message", &sender.errs)
	}
}
