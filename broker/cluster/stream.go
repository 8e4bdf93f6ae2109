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

// A hello is the request that opens each connection between members, as one line of JSON. It is answered by one [reply]. If Want is
// wantRaft, the connection then carries Raft's RPCs. The field names are part of the protocol.
type hello struct {
	Name    string // configured cluster name
	Cluster string // cluster id; "" = the caller has never been in a cluster
	Member  string
	Want    string
	About   string `json:",omitempty"` // member that the request applies to; "" = the caller
	Address string `json:",omitempty"` // listening address of that member; of the leader for wantResync
	User    string `json:",omitempty"` // the management user who made the request
	versionRange
}

// Values of hello.Want.
const (
	wantRaft     = "log"
	wantStatus   = "status"
	wantJoin     = "join"     // add the caller as a non-voter
	wantPromote  = "vote"     // promote the caller, which has caught up, to a voter
	wantRemove   = "remove"   // remove the member About
	wantAdd      = "add"      // invite the member About
	wantResync   = "anew"     // the receiver must quarantine its data and join the caller's cluster
	wantTransfer = "transfer" // make the member About the leader
	wantStop     = "stop"     // stop the receiver
	wantStopAll  = "stop-all" // stop all members
)

// A reply answers a hello.
type reply struct {
	Error    string  `json:",omitempty"`
	Leads    bool    `json:",omitempty"` // the replying member is the leader, so its refusal is final
	Status   *Status `json:",omitempty"`
	Unlisted bool    `json:",omitempty"` // the cluster works, and the caller is not one of its members
	versionRange
}

const (
	handshakeTimeout = 5 * time.Second
	maxLineSize      = 64 << 10
)

var (
	errNotAMember = errors.New("the peer is not a cluster member")
	errUsesTLS    = fmt.Errorf("%w: the peer uses TLS, but this member's brokerCluster has no sslProfile", ErrTLS)
)

// tlsHandshakeRecord is the first byte that a TLS client sends.
const tlsHandshakeRecord = 0x16

// expiredDeadline interrupts all I/O on a connection at once.
var expiredDeadline = time.Unix(1, 0)

// readJSONLine decodes one line into v. It reads byte by byte, because the bytes after the line belong to Raft.
func readJSONLine(c net.Conn, v any) error {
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
		if len(line) == maxLineSize {
			return errNotAMember
		}
	}
}

func writeJSONLine(c net.Conn, v any) error {
	_, err := c.Write(append(mustMarshal(v), '\n'))
	return err
}

// dialPeer connects to the member at address and sends h. Unless it returns an error, the caller must close the connection.
func (m *Member) dialPeer(ctx context.Context, address string, h hello) (net.Conn, *reply, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if m.diskHung.Load() {
		return nil, nil, m.errDiskHung()
	}
	c, err := m.opt.Dial(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	defer context.AfterFunc(ctx, func() { c.SetDeadline(expiredDeadline) })()
	h.Name, h.Cluster, h.Member = m.opt.Name, m.clusterID(), m.opt.Member
	h.versionRange = m.versionRange()
	r := new(reply)
	err = exchangeHello(c, h, r)
	if err == nil && r.Error != "" {
		err = refusal{why: r.Error, fromLeader: r.Leads, unlisted: r.Unlisted}
	}
	if err == nil {
		if mismatch := h.checkPeer("member "+m.opt.Member, r.versionRange, "the member at "+address); mismatch != nil {
			err = refusal{why: mismatch.Error()} // version 1 does not check
		}
	}
	if err == nil && h.Want == wantStatus && r.Status == nil {
		err = errNotAMember
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, r, nil
}

// exchangeHello completes the TLS handshake, if there is one, sends h and reads the reply.
func exchangeHello(c net.Conn, h hello, r *reply) error {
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
	unsent := writeJSONLine(c, h)
	err := readJSONLine(c, r) // a peer that has closed the connection may have left the reason
	if isTLS && errors.As(err, new(*net.OpError)) {
		return asTLSError(err)
	}
	return cmp.Or(err, unsent)
}

// A refusal is an error that another member has replied with.
type refusal struct {
	why        string
	fromLeader bool // see reply.Leads
	unlisted   bool // see reply.Unlisted
}

func (r refusal) Error() string { return r.why }

// callPeer sends h to the member at address, and returns the reply.
func (m *Member) callPeer(ctx context.Context, address string, h hello) (*reply, error) {
	c, r, err := m.dialPeer(ctx, address, h)
	if err == nil {
		c.Close()
	}
	return r, err
}

// statusAt requests the status of the member at address. Its timeout is well below handshakeTimeout, so that it can be used while
// another member waits for this one's reply.
func (m *Member) statusAt(address string) (*Status, error) {
	ctx, cancel := context.WithTimeout(m.ctx, time.Second)
	defer cancel()
	r, err := m.callPeer(ctx, address, hello{Want: wantStatus})
	if err != nil {
		return nil, err
	}
	r.Status.Version = r.newest()
	return r.Status, nil
}

// acceptPeers serves incoming connections until the listener is closed.
func (m *Member) acceptPeers() {
	for {
		c, err := m.opt.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			m.logThrottled("accept", "cannot accept a connection: %v", err)
			time.Sleep(50 * time.Millisecond)
			continue
		}
		c.SetDeadline(time.Now().Add(handshakeTimeout))
		m.handshakes.add(c)
		m.serving.Go(func() { m.servePeer(c) })
	}
}

// readHello completes the TLS handshake, if there is one, and reads the hello. It logs TLS failures, and tells a peer that disagrees
// about the use of TLS.
func (m *Member) readHello(c net.Conn, h *hello) error {
	defer m.handshakes.remove(c)
	var err error
	if secured, ok := c.(*tls.Conn); ok {
		err = secured.Handshake()
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
			writeJSONLine(plain.Conn, reply{Error: "the peer requires TLS: give this member's brokerCluster an sslProfile"})
		}
		if err != nil {
			err = asTLSError(err)
		}
	}
	if err == nil {
		err = readJSONLine(c, h)
	}
	if err == errUsesTLS {
		writeJSONLine(c, reply{Error: err.Error()}) // the client sees that this is not TLS
	}
	if errors.Is(err, ErrTLS) {
		m.logRefusal(c, err)
	}
	return err
}

func (m *Member) logRefusal(c net.Conn, why error) {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	m.logThrottled(fmt.Sprint("from ", host, errors.Is(why, ErrTLS)), "refused a connection from %s: %v", c.RemoteAddr(), why)
}

// servePeer reads, authorizes and answers a hello. It then passes a Raft connection to the transport, and closes any other.
func (m *Member) servePeer(c net.Conn) {
	defer context.AfterFunc(m.netCtx, func() { c.SetDeadline(expiredDeadline) })()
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
		writeJSONLine(c, reply{Error: err.Error(), Unlisted: unlisted && self.inService()})
		c.Close()
		return
	}
	r, err := m.handleHello(&h, c.RemoteAddr())
	if err != nil {
		r = &reply{Error: err.Error(), Leads: r != nil && r.Leads}
	}
	r.versionRange = m.versionRange()
	if writeJSONLine(c, r) != nil || err != nil || h.Want != wantRaft {
		c.Close()
		return
	}
	c.SetDeadline(time.Time{})
	select {
	case m.raftConns.accepted <- c:
	case <-time.After(handshakeTimeout): // Raft has stopped meanwhile
		c.Close()
	case <-m.netCtx.Done():
		c.Close()
	}
}

// handleHello executes another member's request, or returns why it is refused.
func (m *Member) handleHello(h *hello, from net.Addr) (*reply, error) {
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
	requestedBy := fmt.Sprintf("%s from %s", requester(h.Member, h.User), from)
	if h.Want == wantResync {
		return new(reply), m.acceptInvitation(h, requestedBy)
	}
	if ours := m.clusterID(); h.Cluster != "" && ours != "" && h.Cluster != ours {
		return nil, fmt.Errorf("member %s has the data of another cluster that is also called %q: its cluster id is %s, but %s has %s",
			m.opt.Member, m.opt.Name, ours, h.Member, h.Cluster)
	}
	if m.diskHung.Load() {
		return nil, m.errDiskHung()
	}
	if h.Want == wantStop {
		return new(reply), m.stopSelf(requestedBy)
	}
	node := m.raft.Load()
	if node == nil {
		return nil, fmt.Errorf("member %s is not ready: %s", m.opt.Member, m.Status().Why)
	}
	if h.Want == wantRaft {
		return new(reply), nil
	}
	id, address := raft.ServerID(h.About), raft.ServerAddress(h.Address)
	if h.About == "" {
		id = raft.ServerID(h.Member)
	}
	err := m.executeCommand(node, leaderCommand{want: h.Want, id: id, address: address, user: h.User, requestedBy: requestedBy})
	return &reply{Leads: node.State() == raft.Leader}, err
}

// raftConns tracks the connections that carry Raft's RPCs.
type raftConns struct {
	m        *Member
	accepted chan net.Conn

	mu   sync.Mutex
	open map[net.Conn]struct{} // incoming and outgoing
}

// A streamLayer implements raft.StreamLayer for one transport. Each restart of Raft gets a new one, so that the previous transport
// stops accepting connections.
type streamLayer struct {
	*raftConns
	ctx    context.Context
	cancel context.CancelFunc
}

func (s *raftConns) newLayer() streamLayer {
	ctx, cancel := context.WithCancel(s.m.netCtx)
	return streamLayer{s, ctx, cancel}
}

// Accept implements net.Listener.
func (s streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.accepted:
		return &inboundConn{Conn: s.track(c), readTimeout: s.m.opt.Watchdog}, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It leaves Options.Listener open, which the member closes itself.
func (s streamLayer) Close() error {
	s.cancel()
	return nil
}

// Addr implements net.Listener. It returns the member's configured address.
func (s *raftConns) Addr() net.Addr { return hostPort(s.m.address()) }

// Dial implements raft.StreamLayer.
func (s *raftConns) Dial(a raft.ServerAddress, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.m.netCtx, limit)
	defer cancel()
	c, _, err := s.m.dialPeer(ctx, string(a), hello{Want: wantRaft})
	s.m.mu.Lock()
	s.m.lastRefusal = nil
	if errors.As(err, new(refusal)) {
		s.m.lastRefusal = err
	}
	s.m.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return s.track(c), c.SetDeadline(time.Time{})
}

// track registers a connection until it is closed.
func (s *raftConns) track(c net.Conn) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[c] = struct{}{}
	return &raftConn{c, s}
}

// closeAll closes all of Raft's connections.
func (s *raftConns) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		c.Close()
	}
}

// A raftConn is a connection that raftConns tracks.
type raftConn struct {
	net.Conn
	owner *raftConns
}

// Write implements net.Conn. It fails while the member is muted, and once the log is damaged, so that a placeholder entry is never
// replicated; see [guardedLog.GetLog].
func (c *raftConn) Write(b []byte) (int, error) {
	if c.owner.m.logDamaged.Load() {
		return 0, errLogDamaged
	}
	if c.owner.m.muted.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *raftConn) Close() error {
	c.owner.mu.Lock()
	delete(c.owner.open, c.Conn)
	c.owner.mu.Unlock()
	return c.Conn.Close()
}

// An inboundConn is a Raft connection that another member has opened. It may be idle between requests, but a pause within a request
// times out. Raft does nothing else while it reads a snapshot, so it would never vote to replace a leader that stalls while sending
// one.
type inboundConn struct {
	net.Conn
	readTimeout time.Duration
	midRequest  atomic.Bool // bytes have arrived since the last response
}

// Read implements net.Conn.
func (c *inboundConn) Read(b []byte) (int, error) {
	if c.midRequest.Load() {
		c.SetReadDeadline(time.Now().Add(c.readTimeout))
		defer c.SetReadDeadline(time.Time{})
	}
	n, err := c.Conn.Read(b)
	c.midRequest.Store(true)
	if err != nil {
		c.Close() // Raft would otherwise wait a second time for the rest of the request
	}
	if errors.Is(err, net.ErrClosed) {
		err = io.EOF // closed by closeAll, which Raft should not log as an error
	}
	return n, err
}

// Write implements net.Conn.
func (c *inboundConn) Write(b []byte) (int, error) {
	c.midRequest.Store(false)
	return c.Conn.Write(b)
}

// A hostPort is an unresolved TCP address.
type hostPort string

func (hostPort) Network() string  { return "tcp" }
func (n hostPort) String() string { return string(n) }
