package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A hello is what a member says first on a connection to another, one line of JSON. The answer is another line, and behind
// that the connection is for the log when Want is wantLog.
type hello struct {
	Name    string // of the cluster, as it is configured
	Cluster string // its id; "" = the member has not been part of any
	Member  string
	Want    string
	About   string `json:",omitempty"` // member that a request is about; "" = the one that asks
	Address string `json:",omitempty"` // where it listens
	User    string `json:",omitempty"` // the management user who made the request
	versionRange
}

// What a member may want.
const (
	wantLog      = "log"
	wantStatus   = "status"
	wantJoin     = "join"     // to follow, and to vote when it has caught up
	wantVote     = "vote"     // it has caught up
	wantRemove   = "remove"   // to be no member any more
	wantAdd      = "add"      // to be invited
	wantAnew     = "anew"     // the member that is asked to set its data aside, and join the one that asks
	wantTransfer = "transfer" // to lead
	wantStop     = "stop"     // the member that is asked to have no part any more
	wantStopAll  = "stop-all" // all of them
)

// A reply answers a hello.
type reply struct {
	Error    string  `json:",omitempty"`
	Leads    bool    `json:",omitempty"` // a request to the leader has reached it
	Status   *Status `json:",omitempty"`
	Unlisted bool    `json:",omitempty"` // the cluster works, and the caller is not one of its members
	versionRange
}

const (
	greetLimit = 5 * time.Second
	lineLimit  = 64 << 10
)

var (
	errStranger = errors.New("the peer is not a cluster member")
	errUsesTLS  = fmt.Errorf("%w: the peer uses TLS, but this member's brokerCluster has no sslProfile", ErrTLS)
)

// tlsHandshakeRecord is the first byte that a TLS client sends.
const tlsHandshakeRecord = 0x16

// expired is a deadline that ends all I/O at once.
var expired = time.Unix(1, 0)

// readLine reads a line, and nothing behind it.
func readLine(c net.Conn, v any) error {
	var line []byte
	for b := []byte{0}; ; line = append(line, b[0]) {
		if _, err := io.ReadFull(c, b); err != nil {
			return err
		}
		if b[0] == '\n' {
			return json.Unmarshal(line, v)
		}
		if len(line) == 0 && b[0] == tlsHandshakeRecord {
			return errUsesTLS
		}
		if len(line) == lineLimit {
			return errStranger
		}
	}
}

func writeLine(c net.Conn, v any) error {
	_, err := c.Write(append(text(v), '\n'))
	return err
}

// say connects to the member at an address and tells it what this one wants.
func (m *Member) say(ctx context.Context, address string, h hello) (net.Conn, *reply, error) {
	ctx, cancel := context.WithTimeout(ctx, greetLimit)
	defer cancel()
	if m.silent.Load() {
		return nil, nil, m.errSilent()
	}
	c, err := m.opt.Dial(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	defer context.AfterFunc(ctx, func() { c.SetDeadline(expired) })()
	h.Name, h.Cluster, h.Member = m.opt.Name, m.clusterID(), m.opt.Member
	h.versionRange = m.versionRange()
	r := new(reply)
	err = converse(c, h, r)
	if err == nil && r.Error != "" {
		err = refusal{why: r.Error, leads: r.Leads, unlisted: r.Unlisted}
	}
	if err == nil {
		if mismatch := h.checkPeer("member "+m.opt.Member, r.versionRange, "the member at "+address); mismatch != nil {
			err = refusal{why: mismatch.Error()} // version 1 does not check
		}
	}
	if err == nil && h.Want == wantStatus && r.Status == nil {
		err = errStranger
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, r, nil
}

// converse sends a hello and reads the reply.
func converse(c net.Conn, h hello, r *reply) error {
	secured, isTLS := c.(*tls.Conn)
	if isTLS {
		err := secured.Handshake()
		if errors.As(err, new(tls.RecordHeaderError)) {
			return fmt.Errorf("%w: the peer does not use TLS; give its brokerCluster an sslProfile", ErrTLS)
		}
		if err != nil {
			return asTLSError(err)
		}
	}
	unsent := writeLine(c, h)
	err := readLine(c, r) // a peer that has closed the connection may have left the reason
	if isTLS && errors.As(err, new(*net.OpError)) {
		return asTLSError(err)
	}
	return cmp.Or(err, unsent)
}

// A refusal is what another member has said.
type refusal struct {
	why      string
	leads    bool // that member does
	unlisted bool // see reply.Unlisted
}

func (r refusal) Error() string { return r.why }

// ask is say for who wants an answer only.
func (m *Member) ask(ctx context.Context, address string, h hello) (*reply, error) {
	c, r, err := m.say(ctx, address, h)
	if err == nil {
		c.Close()
	}
	return r, err
}

// statusAt asks how the member at an address is. It gives up while somebody who has asked this one still waits.
func (m *Member) statusAt(address string) (*Status, error) {
	ctx, cancel := context.WithTimeout(m.ctx, time.Second)
	defer cancel()
	r, err := m.ask(ctx, address, hello{Want: wantStatus})
	if err != nil {
		return nil, err
	}
	r.Status.Version = r.newest()
	return r.Status, nil
}

// listen greets those who connect, until the listener is closed.
func (m *Member) listen() {
	for {
		c, err := m.opt.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			m.logRarely("accept", "cannot accept a connection: %v", err)
			time.Sleep(50 * time.Millisecond)
			continue
		}
		c.SetDeadline(time.Now().Add(greetLimit))
		m.greetings.add(c)
		m.serving.Go(func() { m.greet(c) })
	}
}

// readHello completes the TLS handshake, if there is one, and reads the hello. It logs TLS failures, and tells a peer that disagrees
// about the use of TLS.
func (m *Member) readHello(c net.Conn, h *hello) error {
	defer m.greetings.remove(c)
	var err error
	if secured, ok := c.(*tls.Conn); ok {
		err = secured.Handshake()
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
			writeLine(plain.Conn, reply{Error: "the peer requires TLS: give this member's brokerCluster an sslProfile"})
		}
		if err != nil {
			err = asTLSError(err)
		}
	}
	if err == nil {
		err = readLine(c, h)
	}
	if err == errUsesTLS {
		writeLine(c, reply{Error: err.Error()}) // the client sees that this is not TLS
	}
	if errors.Is(err, ErrTLS) {
		m.logRefusal(c, err)
	}
	return err
}

func (m *Member) logRefusal(c net.Conn, why error) {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	m.logRarely(fmt.Sprint("from ", host, errors.Is(why, ErrTLS)), "refused a connection from %s: %v", c.RemoteAddr(), why)
}

// greet answers a hello.
func (m *Member) greet(c net.Conn) {
	defer context.AfterFunc(m.net, func() { c.SetDeadline(expired) })()
	var h hello
	if err := m.readHello(c, &h); err != nil {
		c.Close()
		return
	}
	if err := m.authorize(c, &h); err != nil {
		unlisted := errors.As(err, new(unlistedError))
		if unlisted {
			m.logRefusal(c, err)
		}
		self := m.Status()
		writeLine(c, reply{Error: err.Error(), Unlisted: unlisted && self.works()})
		c.Close()
		return
	}
	r, err := m.answer(&h, c.RemoteAddr())
	if err != nil {
		r = &reply{Error: err.Error(), Leads: r != nil && r.Leads}
	}
	r.versionRange = m.versionRange()
	if writeLine(c, r) != nil || err != nil || h.Want != wantLog {
		c.Close()
		return
	}
	c.SetDeadline(time.Time{})
	select {
	case m.streams.came <- c:
	case <-time.After(greetLimit): // it has left the log meanwhile
		c.Close()
	case <-m.net.Done():
		c.Close()
	}
}

// answer does what another member wants, or says why not.
func (m *Member) answer(h *hello, from net.Addr) (*reply, error) {
	if h.Name != m.opt.Name {
		return nil, fmt.Errorf("member %s belongs to the cluster %q, not to %q", m.opt.Member, m.opt.Name, h.Name)
	}
	if err := m.versionRange().checkPeer("member "+m.opt.Member, h.versionRange, "member "+h.Member); err != nil {
		return nil, err
	}
	if h.Member != m.opt.Member && hasPeer(m.peers(), h.Member) {
		m.versions.set(h.Member, h.newest())
	}
	if h.Want == wantStatus {
		s := m.Status()
		return &reply{Status: &s}, nil
	}
	asker := fmt.Sprintf("%s from %s", requester(h.Member, h.User), from)
	if h.Want == wantAnew {
		return new(reply), m.accept(h, asker)
	}
	if ours := m.clusterID(); h.Cluster != "" && ours != "" && h.Cluster != ours {
		return nil, fmt.Errorf("member %s has the data of another cluster, also called %q: its id is %s, and that of %s is %s",
			m.opt.Member, m.opt.Name, ours, h.Member, h.Cluster)
	}
	if m.silent.Load() {
		return nil, m.errSilent()
	}
	if h.Want == wantStop {
		return new(reply), m.stopSelf(asker)
	}
	log := m.log.Load()
	if log == nil {
		return nil, fmt.Errorf("member %s is not ready: %s", m.opt.Member, m.Status().Why)
	}
	if h.Want == wantLog {
		return new(reply), nil
	}
	id, address := raft.ServerID(h.About), raft.ServerAddress(h.Address)
	if h.About == "" {
		id = raft.ServerID(h.Member)
	}
	err := m.lead(log, command{want: h.Want, id: id, address: address, user: h.User, asker: asker})
	return &reply{Leads: log.State() == raft.Leader}, err
}

// streams are the connections of the log.
type streams struct {
	m    *Member
	came chan net.Conn

	mu   sync.Mutex
	open map[net.Conn]struct{} // in either direction
}

// A layer is the streams for one transport. A member has another when it takes part in the log anew: the one before must take
// no more connections then.
type layer struct {
	*streams
	ctx    context.Context
	cancel context.CancelFunc
}

func (s *streams) layer() layer {
	ctx, cancel := context.WithCancel(s.m.net)
	return layer{s, ctx, cancel}
}

// Accept is net.Listener's.
func (s layer) Accept() (net.Conn, error) {
	select {
	case c := <-s.came:
		return &requests{Conn: s.keep(c), limit: s.m.opt.Watchdog}, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close is net.Listener's. The member closes its listener itself.
func (s layer) Close() error {
	s.cancel()
	return nil
}

// Addr is net.Listener's: where others reach the member.
func (s *streams) Addr() net.Addr { return name(s.m.address()) }

// Dial is raft.StreamLayer's.
func (s *streams) Dial(a raft.ServerAddress, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.m.net, limit)
	defer cancel()
	c, _, err := s.m.say(ctx, string(a), hello{Want: wantLog})
	s.m.mu.Lock()
	if s.m.refused = nil; errors.As(err, new(refusal)) {
		s.m.refused = err
	}
	s.m.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return s.keep(c), c.SetDeadline(time.Time{})
}

// keep notes a connection until it is closed.
func (s *streams) keep(c net.Conn) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[c] = struct{}{}
	return &stream{c, s}
}

// cut closes them all.
func (s *streams) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		c.Close()
	}
}

// A stream is one of them.
type stream struct {
	net.Conn
	of *streams
}

// Write is net.Conn's. See [watched.GetLog].
func (c *stream) Write(b []byte) (int, error) {
	if c.of.m.damaged.Load() {
		return 0, errLogDamaged
	}
	if c.of.m.mute.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// Close is net.Conn's.
func (c *stream) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c.Conn)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// requests is a stream that another member has made. It may rest between requests, but not within one: while raft reads a copy of
// the store it does nothing else, and would never vote for the successor of a leader that stands still there.
type requests struct {
	net.Conn
	limit time.Duration
	begun atomic.Bool // something has come since the last answer
}

// Read is net.Conn's.
func (c *requests) Read(b []byte) (int, error) {
	if c.begun.Load() {
		c.SetReadDeadline(time.Now().Add(c.limit))
		defer c.SetReadDeadline(time.Time{})
	}
	n, err := c.Conn.Read(b)
	c.begun.Store(true)
	if err != nil {
		c.Close() // raft would wait for the rest once more
	}
	if errors.Is(err, net.ErrClosed) {
		err = io.EOF // it was cut, which is nothing to complain of
	}
	return n, err
}

// Write is net.Conn's.
func (c *requests) Write(b []byte) (int, error) {
	c.begun.Store(false)
	return c.Conn.Write(b)
}

type name string

func (name) Network() string  { return "tcp" }
func (n name) String() string { return string(n) }
