// Package protocol tests the router frame by frame: a scripted peer talks to a router that runs in this process behind
// a socket. The tests are not parallel, because each one checks for leaked goroutines.
package protocol

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/tests/internal/rig"
	"qdrouter/transport"
)

// rawWait is the deadline of every wait for something that must arrive.
const rawWait = rawpeer.DefaultTimeout

// rawConfig configures the router of one test.
type rawConfig struct {
	router    router.Options
	conn      router.ConnOptions
	addresses []router.AddressConfig
	auth      bool          // peers must use SASL PLAIN; every user's password is "secret"
	limit     time.Duration // handshake timeout
	protocol  bool          // log every frame
}

// rawRouter is a router in this process and the listener in front of it.
type rawRouter struct {
	*router.Router
	log   *rawLog
	in    *transport.Incoming
	serve sync.WaitGroup
	ln    net.Listener // nil until the first peer dials
	// listenOnce starts the listener on its first call.
	listenOnce func() error
	empty      rawCounts // the counts before the first connection
}

// startRouter runs a standalone router R with one listener, as the field cases require. When the test ends, the router must close
// without leaking a goroutine.
func startRouter(t testing.TB, change ...func(*rawConfig)) *rawRouter {
	t.Helper()
	log := &rawLog{more: make(chan struct{}), minLevel: router.Info}
	c := rawConfig{
		router: router.Options{ID: "R", Mode: router.Standalone, Version: "test", WorkerThreads: 4, Log: log},
		conn: router.ConnOptions{
			Incoming: true, Name: "clients", Listener: "127.0.0.1:0", MaxFrameSize: 16384, MaxSessions: 32768,
			LinkCapacity: 250, StripIn: true, StripOut: true,
		},
		limit: time.Minute,
	}
	for _, f := range change {
		f(&c)
	}
	before := goleak.IgnoreCurrent()
	r := &rawRouter{Router: router.New(c.router), log: log}
	for _, a := range c.addresses {
		if _, err := r.AddAddressConfig(a); err != nil {
			t.Fatalf("address %+v: %v", a, err)
		}
	}
	if c.protocol {
		log.minLevel = router.Trace
		r.SetProtocolTrace(true)
	}
	r.listenOnce = sync.OnceValue(r.listen)
	r.syncCore()
	r.empty = r.counts()
	offer := sasl.Offer{sasl.OfferAnonymous()}
	if c.auth {
		offer = sasl.Offer{sasl.OfferPlain(func(_, password string) error {
			if password != "secret" {
				return errors.New("wrong password")
			}
			return nil
		})}
	}
	r.in = &transport.Incoming{
		Router: r.Router, Options: c.conn, Offer: func(*security.Peer) sasl.Offer { return offer },
		RequireAuth: c.auth, Limit: c.limit, Log: log,
	}
	t.Cleanup(func() {
		if r.ln != nil {
			r.ln.Close()
		}
		r.Close()
		r.serve.Wait()
		if err := goleak.Find(before); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("log of the router (its end):\n%s", strings.Join(log.tail(40), "\n"))
		}
	})
	return r
}

// withDistributions configures the prefixes closest, balanced, multicast and unavailable. All other addresses get the distribution
// others.
func withDistributions(others router.Distribution) func(*rawConfig) {
	return func(c *rawConfig) {
		c.router.DefaultDistribution = others
		for _, d := range []router.Distribution{router.Balanced, router.Closest, router.Multicast, router.Unavailable} {
			c.addresses = append(c.addresses, router.AddressConfig{Prefix: d.String(), Distribution: d, Priority: -1})
		}
	}
}

// withConn changes the options of the listener's connections.
func withConn(change func(*router.ConnOptions)) func(*rawConfig) {
	return func(c *rawConfig) { change(&c.conn) }
}

// withStreams sets the listener's streamMessages, for a peer that watches a message while it arrives (RT F66a).
func withStreams(c *rawConfig) { c.conn.StreamMessages = true }

// withCapacity sets the listener's linkCapacity.
func withCapacity(n uint32) func(*rawConfig) {
	return withConn(func(o *router.ConnOptions) { o.LinkCapacity = n })
}

// listen starts the listener.
func (r *rawRouter) listen() error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	r.ln = ln
	r.serve.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			r.serve.Go(func() { r.in.Serve(nc, nil) })
		}
	})
	return nil
}

// dial connects to the router over TCP and sends nothing.
func (r *rawRouter) dial(t testing.TB) *rawpeer.Peer {
	t.Helper()
	if err := r.listenOnce(); err != nil {
		t.Fatal(err)
	}
	nc, err := net.Dial("tcp", r.ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return rawpeer.New(t, nc)
}

// pipe connects to the router in memory, so that each write of the peer arrives in one read.
func (r *rawRouter) pipe(t testing.TB) *rawpeer.Peer {
	t.Helper()
	ours, theirs := net.Pipe()
	r.serve.Go(func() { r.in.Serve(theirs, nil) })
	return rawpeer.New(t, ours)
}

// open connects over TCP and opens the connection.
func (r *rawRouter) open(t testing.TB) *rawpeer.Peer {
	t.Helper()
	p := r.dial(t)
	p.Open()
	return p
}

// session connects over TCP, and opens the connection and a session on channel 0.
func (r *rawRouter) session(t testing.TB) *rawpeer.Peer {
	t.Helper()
	p := r.open(t)
	p.Begin(0)
	return p
}

// syncCore waits until the router's core has executed all earlier requests and written the resulting frames.
func (r *rawRouter) syncCore() {
	for range 2 {
		_ = r.DeleteAddressConfig(0) // deletes nothing, but waits for the core
	}
}

// expectQuiet waits until no frame is in flight between the router and the peers, and fails the test if a peer has an untaken
// frame.
func (r *rawRouter) expectQuiet(t testing.TB, peers ...*rawpeer.Peer) {
	t.Helper()
	r.flush(t, peers...)
	for i, p := range peers {
		if f, ok := p.Peek(); ok {
			t.Fatalf("peer %d: unexpected %s", i, f)
		}
	}
}

// flush waits until no frame is in flight between the router and the peers. Received frames stay pending.
func (r *rawRouter) flush(t testing.TB, peers ...*rawpeer.Peer) {
	t.Helper()
	for range 2 { // one round for the frames, one for their replies
		r.syncCore()
		for _, p := range peers {
			p.Barrier()
		}
	}
}

// rawCounts counts a router's connections, links and addresses.
type rawCounts struct{ Connections, Links, Addresses uint64 }

// plus returns c with the given numbers added.
func (c rawCounts) plus(connections, links, addresses uint64) rawCounts {
	return rawCounts{c.Connections + connections, c.Links + links, c.Addresses + addresses}
}

func (r *rawRouter) counts() rawCounts {
	s := r.Stats()
	return rawCounts{s.ConnectionCount, s.LinkCount, s.AddrCount}
}

// checkHealthy makes the final checks of every field case: a new client can exchange a message promptly, and the router's counts
// return to before.
func (r *rawRouter) checkHealthy(t testing.TB, before rawCounts) {
	t.Helper()
	start := time.Now()
	p := r.session(t)
	in := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Dynamic: true}}, 1)
	out := p.Sender(in.Attach.Source.Address.V)
	out.AwaitCredit(int(r.in.Options.LinkCapacity))
	id := out.Send(rawpeer.Message("fresh"), false)
	d := in.Receive()
	if d.Body() != "fresh" {
		t.Errorf("fresh client received %q", d.Body())
	}
	in.Settle(d, amqp.StateAccepted)
	if got := p.Outcomes(id)[id]; got != "accepted" {
		t.Errorf("fresh client: outcome %s, want accepted", got)
	}
	if took := time.Since(start); took > rawWait/2 { // the field cases allow two seconds on an idle machine
		t.Errorf("fresh client took %v to pass a message", took)
	}
	p.Close()
	r.awaitCounts(t, before)
}

// awaitCounts waits until the router's counts equal before.
func (r *rawRouter) awaitCounts(t testing.TB, before rawCounts) {
	t.Helper()
	var now rawCounts
	rig.Eventually(t, rawWait, func() bool {
		now = r.counts()
		return now == before
	}, func() string { return fmt.Sprintf("the router has %+v, want %+v as before the case", now, before) })
}

// link returns the router's information about the named link.
func (r *rawRouter) link(t testing.TB, name string) router.LinkInfo {
	t.Helper()
	for _, l := range r.Links() {
		if l.Name == name {
			return l
		}
	}
	t.Fatalf("router has no link %q", name)
	return router.LinkInfo{}
}

// rawLog collects a router's log lines.
type rawLog struct {
	minLevel router.Level

	mu    sync.Mutex
	lines []string
	more  chan struct{} // closed and replaced when a line is added
}

var levelNames = [...]string{"trace", "debug", "info", "notice", "warning", "error", "critical"}

// Enabled implements router.Logger.
func (l *rawLog) Enabled(_ string, level router.Level) bool { return level >= l.minLevel }

// Log implements router.Logger. It formats the line as qdrouterd does, without the time.
func (l *rawLog) Log(module string, level router.Level, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines) >= 100_000 {
		return
	}
	l.lines = append(l.lines, fmt.Sprintf("%s (%s) %s", module, levelNames[level], text))
	close(l.more)
	l.more = make(chan struct{})
}

func (l *rawLog) tail(n int) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines[max(len(l.lines)-n, 0):])
}

// matching returns the lines that contain all the texts.
func (l *rawLog) matching(texts ...string) (lines []string, more <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.lines {
		if !slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(line, s) }) {
			lines = append(lines, line)
		}
	}
	return lines, l.more
}

// wait returns the first line that contains all the texts, waiting for one if necessary.
func (l *rawLog) wait(t testing.TB, texts ...string) string {
	t.Helper()
	deadline := time.After(rawWait)
	for {
		lines, more := l.matching(texts...)
		if len(lines) > 0 {
			return lines[0]
		}
		select {
		case <-more:
		case <-deadline:
			t.Fatalf("no log line with %q; there are\n%s", texts, strings.Join(l.tail(40), "\n"))
		}
	}
}

// The rawpeer.StateText of outcomes that the router itself chooses.
const (
	modifiedFailed = "modified failed=true undeliverable=false"
	invalidMessage = `rejected amqp:decode-error "invalid message format"`
)

// longDeadline returns a deadline for an operation that spans many waits.
func longDeadline() time.Time { return time.Now().Add(10 * rawWait) }
