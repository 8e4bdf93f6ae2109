package testbed

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
	"qdrouter/tools/report"
)

// A Tap is a run of qdstat --tap.
type Tap struct {
	t          *Simulation
	conn       *client.Conn
	out, notes lockedText
	cancel     context.CancelFunc
	ended      chan struct{}
	err        error
}

// lockedText is a text that one goroutine writes while another reads it.
type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// TapOptions are the options of a [Tap] beside its selection.
type TapOptions struct {
	Count  int
	JSON   bool
	Router string // the value of -r, or ""
}

// Tap starts qdstat --tap at a port, and returns when that has tapped the routers or has failed.
func (t *Simulation) Tap(port int, what tap.Selection, o TapOptions) *Tap {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	conn, err := client.Dial(ctx, client.Options{Connect: func(ctx context.Context) (net.Conn, error) {
		return t.Network.Host("operator").Dial(ctx, fmt.Sprint("127.0.0.1:", port))
	}})
	if err != nil {
		t.Fatal(err)
	}
	agent := "_local/$management"
	if o.Router != "" {
		agent = "_topo/0/" + o.Router + "/$management"
	}
	run := &Tap{t: t, conn: conn, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(run.ended)
		defer conn.Close()
		request, screen := report.TapRequest{Selection: what, Count: o.Count, Notes: &run.notes}, report.Screen{Out: &run.out, Flush: func() error { return nil }}
		run.err = report.Tap(ctx, conn.Open, agent, request, report.Options{Now: time.Now, Concurrent: true, JSON: o.JSON}, screen)
	}()
	t.Cleanup(run.Interrupt)
	for !strings.Contains(run.Notes(), "Tapping") && !run.HasEnded() {
		time.Sleep(10 * time.Millisecond)
	}
	return run
}

// HasEnded reports whether the tool has returned.
func (run *Tap) HasEnded() bool {
	select {
	case <-run.ended:
		return true
	default:
		return false
	}
}

// Err waits for the tool to return by itself, and returns its error.
func (run *Tap) Err() error {
	run.t.Helper()
	select {
	case <-run.ended:
	case <-time.After(time.Minute):
		run.t.Fatal("the tap is still running")
	}
	return run.err
}

// Interrupt ends the tool as Ctrl-C does.
func (run *Tap) Interrupt() {
	run.cancel()
	<-run.ended
}

// Disconnect ends the tool's connection, so that it cannot delete its taps.
func (run *Tap) Disconnect() { run.conn.Close() }

// Notes returns the tool's standard error so far.
func (run *Tap) Notes() string { return run.notes.String() }

// Lines waits until the lines of all ended messages must have appeared, and returns all lines so far.
func (run *Tap) Lines() []string {
	time.Sleep(2 * time.Second)
	return strings.FieldsFunc(run.out.String(), func(r rune) bool { return r == '\n' })
}

// Expect fails the test unless the tool has printed one line for each regular expression, in order.
func (run *Tap) Expect(patterns ...string) {
	run.t.Helper()
	lines := run.Lines()
	matches := len(lines) == len(patterns)
	for i := 0; matches && i < len(lines); i++ {
		matches = regexp.MustCompile(patterns[i]).MatchString(lines[i])
	}
	if !matches {
		run.t.Errorf("the tap shows\n%s\n%s\nwant\n%s", run.Notes(), strings.Join(lines, "\n"), strings.Join(patterns, "\n"))
	}
}
