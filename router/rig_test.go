package router

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/router/internal/frametext"
)

func TestMain(m *testing.M) {
	flag.Parse()
	bufpool.Poison = flag.Lookup("test.bench").Value.String() == ""
	goleak.VerifyTestMain(m)
}

// A rig is a router with peers connected to it in memory. Everything except the core and writes to a full socket runs in order on
// the test's goroutine: the peers act, then run exchanges frames until none are left.
type rig struct {
	t         testing.TB
	r         *Router
	log       *testLog
	peers     []*peer
	strip     bool                // the connections of a mill strip annotations
	messageAt func(i int) []byte  // returns the i-th message of a mill's read; nil = all are alike
	pumpExtra func() (moved bool) // if set, pumps traffic other than the peers'

	busy   bool // every read borrows a buffer and finds its shard busy
	paused bool // the flushers wait for resume
}

// newRig starts a router; edit may change its options and config is its address configuration.
func newRig(t testing.TB, edit func(*Options), config ...AddressConfig) *rig {
	g := &rig{t: t, log: &testLog{}}
	o := Options{ID: "R", Area: "0", Mode: Standalone, Version: "test", Log: g.log}
	if edit != nil {
		edit(&o)
	}
	g.r = New(o)
	for _, c := range config {
		if _, err := g.r.AddAddressConfig(c); err != nil {
			t.Fatalf("address %q %q: %v", c.Prefix, c.Pattern, err)
		}
	}
	t.Cleanup(g.close)
	return g
}

// close cuts all peers and stops the router. It checks the invariants before and after, and that all memory charges have been
// released.
func (g *rig) close() {
	if err := g.r.checkInvariants(false); err != nil { // timers and writers may be running
		g.t.Errorf("at the end of the test:\n%v", err)
	}
	for _, p := range g.peers {
		p.die()
	}
	g.r.Close()
	if err := g.r.CheckInvariants(); err != nil {
		g.t.Errorf("after Close:\n%v", err)
	}
	if n := g.r.budget.Used.Load(); n != 0 {
		g.t.Errorf("%d bytes of the budget are not released", n)
	}
	for _, p := range g.peers {
		if n := p.c.account.Used.Load(); n != 0 {
			g.t.Errorf("%d bytes are still charged to [C%d]", n, p.c.opts.ID)
		}
	}
}

// awaitCore waits until the core has handled its pending events and written their output.
func (g *rig) awaitCore() {
	for range 2 { // the output of one batch of events is written before the next starts
		g.r.callCore(func(*core) {})
	}
}

// run exchanges frames until none are left.
func (g *rig) run() {
	for moved := true; moved; {
		moved = false
		g.awaitCore()
		g.awaitFlushers()
		for _, p := range g.peers {
			if p.pump() {
				moved = true
			}
		}
		if g.pumpExtra != nil && g.pumpExtra() {
			moved = true
		}
	}
}

// eventually waits for a condition that other goroutines bring about.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); !ok(); {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for: %s", what)
		}
		runtime.Gosched()
	}
}

// testLog keeps what the router logs.
type testLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *testLog) Enabled(module string, level Level) bool { return true }

func (l *testLog) Log(module string, level Level, text string) {
	l.mu.Lock()
	l.lines = append(l.lines, module+" "+text)
	l.mu.Unlock()
}

// take returns the lines of a module so far, and forgets all lines.
func (l *testLog) take(module string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.lines {
		if rest, ok := strings.CutPrefix(s, module+" "); ok {
			lines = append(lines, rest)
		}
	}
	l.lines = nil
	return lines
}

// A wire is the router's side of a socket.
type wire struct {
	mu          sync.Mutex
	cond        *sync.Cond
	out         []byte // written by the router, not yet taken by the peer
	capacity    int    // bytes that it accepts before it is full; -1 = unlimited
	maxTryWrite int    // limit for one TryWrite; 0 = unlimited
	err         error  // the error that writes return
	cut         bool
	unread      atomic.Bool    // data from the peer is waiting to be read
	untaken     atomic.Int64   // bytes that the peer's host has not accepted
	hook        func(p []byte) // called by TryWrite, without locks
	sink        func(p []byte) // if set, receives the output instead of out
	ready       chan struct{}  // holds a token when there is new output or a cut
}

func newWire() *wire {
	w := &wire{capacity: -1, ready: make(chan struct{}, 1)}
	w.cond = sync.NewCond(&w.mu)
	return w
}

func (w *wire) takeLocked(p []byte, most int) (n int, err error) {
	if w.err != nil {
		return 0, w.err
	}
	if w.cut {
		return 0, io.ErrClosedPipe
	}
	n = min(len(p), most)
	if w.capacity >= 0 {
		n = min(n, w.capacity)
		w.capacity -= n
	}
	if w.sink != nil {
		w.sink(p[:n])
		return n, nil
	}
	w.out = append(w.out, p[:n]...)
	w.signalReady()
	return n, nil
}

func (w *wire) signalReady() {
	select {
	case w.ready <- struct{}{}:
	default:
	}
}

func (w *wire) TryWrite(p []byte) (int, error) {
	if w.hook != nil {
		w.hook(p)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	most := len(p)
	if w.maxTryWrite > 0 {
		most = w.maxTryWrite
	}
	return w.takeLocked(p, most)
}

func (w *wire) Write(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for n < len(p) {
		m, err := w.takeLocked(p[n:], len(p))
		if err != nil {
			return n, err
		}
		if n += m; n < len(p) {
			w.cond.Wait()
		}
	}
	return n, nil
}

func (w *wire) Unread() bool { return w.unread.Load() }

func (w *wire) Untaken() int { return int(w.untaken.Load()) }

func (w *wire) Cut() {
	w.mu.Lock()
	w.cut = true
	w.cond.Broadcast()
	w.signalReady()
	w.mu.Unlock()
}

// fullAfter makes the wire full after n more bytes, until open is called.
func (w *wire) fullAfter(n int) {
	w.mu.Lock()
	w.capacity = n
	w.mu.Unlock()
}

// acceptMore lets the wire accept n more bytes.
func (w *wire) acceptMore(n int) {
	w.mu.Lock()
	w.capacity += n
	w.cond.Broadcast()
	w.mu.Unlock()
}

func (w *wire) unblock() {
	w.mu.Lock()
	w.capacity = -1
	w.cond.Broadcast()
	w.mu.Unlock()
}

// take returns the router's output since the last call.
func (w *wire) take() (out []byte, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out, w.out = w.out, nil
	return out, w.cut
}

func (w *wire) full() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.capacity == 0
}

// A peer is one connection to the router and the scripted client at its far end.
type peer struct {
	g *rig
	c *Conn
	w *wire

	mu  sync.Mutex // the engine's lock
	eng *amqp.Conn
	s   *amqp.Session // the first one

	in           []byte // for the router, left over from the last read
	partialFrame []byte // an incomplete frame from the router
	readSize     int    // bytes in one read of the router; 0 = unlimited
	holdWindow   bool   // do not renew the session's incoming window
	holdDetach   bool   // do not answer detaches
	done         bool
	err          error // the error that ended the router's reader
	closed       *amqp.Close
	ended        int // sessions that the router ended
	endError     *amqp.Error
	ends         []*end
	routerLinks  []*end     // links that the router attached, in order
	onAttach     func(*end) // if set, answers the router's attaches
	sent         map[deliveryKey]*sent
	got          map[deliveryKey]*got
	protocolErr  error // a protocol violation by the router, as the peer's engine reports it
}

// An end is a peer's half of a link.
type end struct {
	p      *peer
	l      *amqp.Link
	answer *amqp.Attach // the router's attach
	detach *amqp.Detach
	flows  []amqp.Flow // of the router, for this link
	got    []*got
	taken  int // the number of deliveries in got that accept has accepted
}

// deliveryKey names a delivery of one direction of a connection.
type deliveryKey struct {
	s  *amqp.Session
	id amqp.Serial
}

// sent is a delivery of a sending peer, with the dispositions that the router sent for it.
type sent struct {
	id           amqp.Serial
	dispositions []string
}

// got is a delivery that a peer has received, completely or in part.
type got struct {
	id           amqp.Serial
	tag          string
	format       uint32
	payload      []byte
	frames       int
	settled      bool
	state        amqp.Raw
	whole        bool
	aborted      bool
	dispositions []string // the sender's dispositions, as forwarded
}

func connOptions(g *rig) ConnOptions {
	return ConnOptions{
		ID: g.r.NextConnectionID(), Incoming: true, Host: "127.0.0.1:1", MaxFrameSize: 16384,
		LinkCapacity: 250, StripIn: true, StripOut: true, Security: Security{User: "anonymous"},
		StreamMessages: true, // the peer survives aborts, and tests watch messages while they arrive
	}
}

// peer adds a connection that is open and has a session; edit may change its options.
func (g *rig) peer(edit func(*ConnOptions, *amqp.ConnConfig)) *peer {
	o := connOptions(g)
	cfg := amqp.ConnConfig{ContainerID: "peer", MaxFrameSize: 65536, ChannelMax: 10}
	cfg.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: "qdrouter client"}}) // our own programs get early outcomes
	if edit != nil {
		edit(&o, &cfg)
	}
	p := &peer{g: g, w: newWire(), sent: make(map[deliveryKey]*sent), got: make(map[deliveryKey]*got)}
	p.eng = amqp.NewConn(cfg, p)
	p.c = g.r.NewConn(o, p.w)
	g.peers = append(g.peers, p)
	p.eng.Open()
	p.s = p.begin()
	g.run()
	return p
}

func (p *peer) begin() *amqp.Session {
	p.g.t.Helper()
	s, err := p.eng.Begin()
	if err != nil {
		p.g.t.Fatal(err)
	}
	return s
}

// pump passes the peer's output to the router, and the router's output to the peer.
func (p *peer) pump() (moved bool) {
	if p.done {
		return false
	}
	p.eng.Prepare()
	if len(p.eng.Out) > 0 {
		moved = true
		p.in = append(p.in, p.eng.Out...)
		p.eng.Out = p.eng.Out[:0]
		p.feed()
	}
	p.awaitWriter()
	out, cut := p.w.take()
	if len(out) > 0 {
		moved = true
		p.receive(out)
	}
	if cut && !p.done {
		p.finish(io.EOF)
		return true
	}
	return moved
}

// receive passes the router's output to the peer's engine, which checks it against the standard.
func (p *peer) receive(out []byte) {
	p.partialFrame = append(p.partialFrame, out...)
	n, err := p.eng.Input(p.partialFrame)
	if err != nil {
		p.g.t.Fatalf("the router broke the protocol: %v", err)
	}
	p.partialFrame = append([]byte(nil), p.partialFrame[n:]...)
	if p.protocolErr != nil {
		p.g.t.Fatalf("the router broke the protocol: %v", p.protocolErr)
	}
	if !p.holdWindow {
		p.eng.Sessions(func(s *amqp.Session) {
			if s.WindowLow() {
				s.FlowDue()
			}
		})
	}
}

// readOnce gives the router one read. A busy one comes in a borrowed buffer, which is overwritten afterwards.
func readOnce(c *Conn, data []byte, busy bool) (used int, err error) {
	if busy && len(data) <= readBufferSize {
		buf := c.BorrowBuffer()
		defer c.ReturnBuffer()
		c.reader.coalesce = true
		data = buf[:copy(buf, data)]
		defer clear(data)
	}
	c.Begin()
	defer c.End()
	used, err = c.Input(data)
	if n := len(c.reader.b.events); n > 0 {
		panic(fmt.Sprintf("a read has left %d events in its batch", n))
	}
	return used, err
}

func (g *rig) awaitFlushers() {
	for i := range g.r.shards {
		eventually(g.t, "the flusher to finish", func() bool { return g.paused || !g.r.shards[i].flusher.pending.Load() })
	}
}

// feed acts as the router's reader, and passes it the peer's pending output.
func (p *peer) feed() {
	for len(p.in) > 0 && !p.done {
		n := len(p.in)
		if p.readSize > 0 {
			n = min(n, p.readSize)
		}
		for ; ; n = min(n+max(p.readSize, 1), len(p.in)) {
			used, err := readOnce(p.c, p.in[:n], p.g.busy)
			p.in = p.in[used:]
			if err != nil {
				p.finish(err)
				return
			}
			if used > 0 {
				break
			}
			if n == len(p.in) {
				return
			}
		}
	}
}

// awaitWriter waits for the writer goroutine, if there is one, unless the wire is full.
func (p *peer) awaitWriter() { awaitWriter(p.g.t, p.c, p.w) }

func awaitWriter(t testing.TB, c *Conn, w *wire) {
	eventually(t, "the writer to finish", func() bool {
		lc := c.lock()
		defer lc.unlock()
		return !lc.writing || w.full()
	})
}

// finish ends the router's reader, as package transport does.
func (p *peer) finish(err error) {
	p.err = err
	if err == io.EOF && p.c.Error() == nil {
		p.c.Fail(&amqp.Error{Condition: amqp.ErrCondFramingError, Description: "connection aborted"})
	}
	p.w.Cut()
	p.done = true
	p.c.Done()
	if out, _ := p.w.take(); len(out) > 0 {
		p.receive(out)
	}
}

// die simulates the loss of the peer's socket.
func (p *peer) die() {
	if !p.done {
		p.finish(errors.New("connection reset"))
	}
}

// gone reports whether the router has seen the end of the connection. Any goroutine may call it.
func (p *peer) gone() bool {
	lc := p.c.lock()
	defer lc.unlock()
	return lc.dead
}

func (p *peer) Lock()                { p.mu.Lock() }
func (p *peer) Unlock()              { p.mu.Unlock() }
func (p *peer) Flush()               {}
func (p *peer) Follow(*amqp.Session) {}

func (p *peer) RemoteOpen(o *amqp.Open) *amqp.Error { return nil }

func (p *peer) RemoteBegin(s *amqp.Session, b *amqp.Begin) *amqp.Error { return nil }

func (p *peer) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	e, ok := l.Owner.(*end)
	if !ok {
		e = &end{p: p, l: l}
		l.Owner = e
		p.routerLinks = append(p.routerLinks, e)
	}
	e.answer = a.Clone()
	if !ok && p.onAttach != nil {
		p.onAttach(e)
	}
	return nil
}

func (p *peer) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	if e, ok := l.Owner.(*end); ok {
		e.flows = append(e.flows, *f)
		e.flows[len(e.flows)-1].Properties = f.Properties.Clone()
	}
}

func (p *peer) SessionFlow(s *amqp.Session) {}

func (p *peer) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	e := l.Owner.(*end)
	id := amqp.Serial(t.DeliveryID.V)
	var d *got
	if n := len(e.got); n > 0 && !e.got[n-1].whole && !e.got[n-1].aborted {
		d = e.got[n-1]
	} else {
		d = &got{id: id, tag: string(t.DeliveryTag), format: t.MessageFormat.V, state: t.State.Clone()}
		e.got = append(e.got, d)
		p.got[deliveryKey{l.Session, id}] = d
	}
	d.payload = append(d.payload, payload...)
	d.frames++
	d.settled = t.Settled.V
	d.whole = !t.More && !t.Aborted
	d.aborted = t.Aborted
	return nil
}

func (p *peer) Disposition(s *amqp.Session, d *amqp.Disposition) {
	text := stateText(d.State)
	if d.Settled {
		text += " settled"
	}
	for id := amqp.Serial(d.First); !amqp.Serial(d.Last.Or(d.First)).Before(id); id++ {
		if d.Role == amqp.RoleReceiver {
			if x := p.sent[deliveryKey{s, id}]; x != nil {
				x.dispositions = append(x.dispositions, text)
			}
		} else if x := p.got[deliveryKey{s, id}]; x != nil {
			x.dispositions = append(x.dispositions, text)
		}
	}
}

func (p *peer) LinkFailed(l *amqp.Link, err *amqp.Error) { p.protocolErr = err }

func (p *peer) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if e, ok := l.Owner.(*end); ok {
		cp := *d
		cp.Error = d.Error.Clone()
		e.detach = &cp
	}
	if !p.holdDetach {
		l.Detach(d.Closed, nil)
	}
}

func (p *peer) RemoteEnd(s *amqp.Session, e *amqp.End) {
	p.ended++
	p.endError = e.Error.Clone()
}

func (p *peer) RemoteClose(cl *amqp.Close) {
	cp := *cl
	p.closed = &cp
}

// stateText formats a delivery state for comparison in tests.
func stateText(state amqp.Raw) string {
	if state == nil {
		return "nothing"
	}
	code, _ := amqp.StateCode(state)
	switch code {
	case amqp.CodeAccepted:
		return "accepted"
	case amqp.CodeReleased:
		return "released"
	case amqp.CodeRejected:
		if e, err := amqp.DecodeRejected(state); err == nil && e != nil {
			return fmt.Sprintf("rejected %s %q", e.Condition, e.Description)
		}
		return "rejected"
	case amqp.CodeModified:
		m, _ := amqp.DecodeModified(state)
		s := "modified"
		if m.DeliveryFailed {
			s += " failed"
		}
		if m.UndeliverableHere {
			s += " undeliverable"
		}
		if v, err := m.MessageAnnotations.Value(); err == nil && v != nil {
			s += " " + frametext.Value(v)
		}
		return s
	case amqp.CodeReceived:
		r, _ := amqp.DecodeReceived(state)
		return fmt.Sprintf("received %d %d", r.SectionNumber, r.SectionOffset)
	}
	v, _ := state.Value()
	return frametext.Value(v)
}

// attach attaches a link in the first session. It fills in the name, handle and role of a.
func (p *peer) attach(role amqp.Role, a amqp.Attach) *end {
	return p.attachOn(p.s, role, a)
}

func (p *peer) attachOn(s *amqp.Session, role amqp.Role, a amqp.Attach) *end {
	e := &end{p: p, l: s.NewLink(fmt.Sprintf("l%d", len(p.ends)), role)}
	e.l.Owner = e
	p.ends = append(p.ends, e)
	e.l.Attach(&a)
	return e
}

// sender attaches a sending link to an address, "" for an anonymous one.
func (p *peer) sender(address string) *end {
	p.g.t.Helper()
	e := p.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target(address)})
	p.g.run()
	if e.answer == nil || e.detach != nil {
		p.g.t.Fatalf("sender to %q: answer %v, detach %v", address, e.answer, e.detach)
	}
	return e
}

func target(address string) *amqp.Target {
	if address == "" {
		return &amqp.Target{}
	}
	return &amqp.Target{Address: amqp.Some(address)}
}

// receiver attaches a receiving link with that credit.
func (p *peer) receiver(address string, credit uint32) *end {
	p.g.t.Helper()
	e := p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(address)}, Target: &amqp.Target{}})
	if credit > 0 {
		e.l.Grant(credit)
	}
	p.g.run()
	if e.answer == nil || e.detach != nil {
		p.g.t.Fatalf("receiver from %q: answer %v, detach %v", address, e.answer, e.detach)
	}
	return e
}

// grant gives the router more credit.
func (e *end) grant(n uint32) {
	e.l.Grant(n)
	e.p.g.run()
}

func (e *end) close() {
	e.l.Detach(true, nil)
	e.p.g.run()
}

// plain returns a message whose body is that text.
func plain(body string) []byte {
	return amqp.AppendBinary([]byte{0, 0x53, amqp.CodeData}, []byte(body))
}

// addressed returns a message for an anonymous link.
func addressed(to, body string) []byte {
	p := amqp.Properties{To: amqp.Some(to)}
	return append(p.Append(nil), plain(body)...)
}

// bodyOf returns the text of a message that plain created.
func bodyOf(m []byte) string {
	s, err := amqp.WalkMessage(m, amqp.DepthAll, true)
	if err != nil || s.Body < 0 {
		return fmt.Sprintf("%q: %v", m, err)
	}
	v, _, err := amqp.DecodeValue(m[s.Body+3:])
	if b, ok := v.([]byte); ok && err == nil {
		return string(b)
	}
	return fmt.Sprintf("%q", m)
}

// send starts an unsettled delivery of a message with that body. The router does not see it until run.
func (e *end) send(body string) *sent { return e.transfer(&amqp.OutDelivery{}, plain(body)) }

func (e *end) sendSettled(body string) *sent {
	return e.transfer(&amqp.OutDelivery{Settled: true}, plain(body))
}

func (e *end) transfer(d *amqp.OutDelivery, payload []byte) *sent {
	e.p.g.t.Helper()
	st := e.start(d)
	st.last(payload)
	return st.sent
}

// A sending is an outgoing delivery that is not yet complete.
type sending struct {
	*sent
	e     *end
	d     *amqp.OutDelivery
	begun bool
}

func (e *end) start(d *amqp.OutDelivery) *sending {
	e.p.g.t.Helper()
	if e.l.Credit() == 0 {
		e.p.g.t.Fatalf("no credit to send to %v", e.answer.Target)
	}
	x := &sent{id: e.l.Start(d)}
	e.p.sent[deliveryKey{e.l.Session, x.id}] = x
	return &sending{sent: x, e: e, d: d}
}

// sendSome sends as much of the payload as the session window allows, and returns its length.
func (s *sending) sendSome(payload []byte, last bool) int {
	n, began := s.e.l.SendFrames(s.d, !s.begun, last, payload, 1<<30)
	s.begun = s.begun || began
	return n
}

// frames sends the whole payload, and runs the rig whenever the session window has to be reopened.
func (s *sending) frames(payload []byte, last bool) {
	s.e.p.g.t.Helper()
	for n := s.sendSome(payload, last); n < len(payload); n = s.sendSome(payload, last) {
		payload = payload[n:]
		if s.e.p.g.run(); s.e.p.s.OutWindow() == 0 {
			s.e.p.g.t.Fatalf("the session window is closed to %d bytes", len(payload))
		}
	}
}

func (s *sending) more(payload []byte) { s.e.p.g.t.Helper(); s.frames(payload, false) }
func (s *sending) last(payload []byte) { s.e.p.g.t.Helper(); s.frames(payload, true) }
func (s *sending) abort()              { s.e.l.Abort(s.d) }

// bodies returns the bodies of the complete messages that the end has received.
func (e *end) bodies() (list []string) {
	for _, d := range e.got {
		if d.whole {
			list = append(list, bodyOf(d.payload))
		}
	}
	return list
}

// sendDisposition sends a disposition for the end's received deliveries i to j.
func (e *end) sendDisposition(i, j int, state amqp.Raw, settled bool) {
	for _, d := range e.got[i : j+1] {
		e.l.Session.Dispose(amqp.RoleReceiver, d.id, d.id, settled, state)
	}
	e.p.g.run()
}

// sendDisposition sends the sender's disposition for a delivery.
func (s *sent) sendDisposition(p *peer, state amqp.Raw, settled bool) {
	p.s.Dispose(amqp.RoleSender, s.id, s.id, settled, state)
	p.g.run()
}

// wantDispositions checks the dispositions that the router sent for each delivery, in order.
func wantDispositions(t *testing.T, list []*sent, want ...string) {
	t.Helper()
	for i, x := range list {
		if !slices.Equal(x.dispositions, want) {
			t.Errorf("delivery %d of %d: the router sent %q, want %q", i, len(list), x.dispositions, want)
		}
	}
}

func wantBodies(t *testing.T, e *end, want ...string) {
	t.Helper()
	if got := e.bodies(); !slices.Equal(got, want) {
		t.Errorf("received %q, want %q", got, want)
	}
}

// in returns the router's half of a link that the peer sends on.
func (e *end) in() *inLink {
	for _, x := range e.p.g.links() {
		if x.in != nil && x.in.conn == e.p.c && x.in.amqp.Name == e.l.Name {
			return x.in
		}
	}
	return nil
}

// out returns the router's half of a link that the peer receives on.
func (e *end) out() *outLink {
	for _, x := range e.p.g.links() {
		if x.out != nil && x.out.conn == e.p.c && x.out.amqp.Name == e.l.Name {
			return x.out
		}
	}
	return nil
}

func (g *rig) links() []*link {
	list, _ := g.r.links.all()
	return list
}

// info returns the management view of a link.
func (e *end) info() LinkInfo {
	e.p.g.t.Helper()
	for _, i := range e.p.g.r.Links() {
		if i.ConnectionID == e.p.c.opts.ID && i.Name == e.l.Name && i.Incoming == (e.l.Role == amqp.RoleSender) {
			return i
		}
	}
	e.p.g.t.Fatalf("no link %s", e.l.Name)
	return LinkInfo{}
}

// addressInfo returns the management view of an address.
func (g *rig) addressInfo(key string) AddressInfo {
	g.t.Helper()
	for _, a := range g.r.Addresses() {
		if a.Key == key {
			return a
		}
	}
	g.t.Fatalf("no address %q", key)
	return AddressInfo{AddressCounts: new(AddressCounts)}
}
