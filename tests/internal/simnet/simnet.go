// Package simnet is an in-memory network with faults, for servers that run in one testing/synctest bubble.
//
// It behaves as TCP does. A connection keeps its bytes in order and pushes back on its writer. Bytes that cannot pass wait until they
// can, and are lost only when the connection is reset.
package simnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"qdrouter/internal/base/socket"
)

const (
	// connectTimeout is how long a connection attempt waits while its path is blocked.
	connectTimeout = time.Minute
	// backlog is the number of connections that a listener has not accepted yet, beyond which attempts are refused.
	backlog = 4096
	// segmentSize is the most bytes that pass in one direction of a connection in one latency, unless its path has a bandwidth.
	segmentSize = 64 << 10
	// packetSize is the most bytes that arrive at once over a path with limited bandwidth.
	packetSize = 4 << 10
)

// A Network connects hosts. Its addresses are numeric, and are not tied to hosts: an address belongs to the host that listens on it.
type Network struct {
	overheard string // see Overhear
	overhear  func(segment []byte)

	mu         sync.Mutex
	changed    sync.Cond // signals the end of a fault, of a connection or of an attempt
	latency    time.Duration
	listeners  map[string]*listener
	owners     map[string]*Host // the last host that has listened on each address
	conns      map[*conn]struct{}
	conditions map[*condition]struct{}
	relays     sync.WaitGroup
	observe    func(segment []byte)
}

// New returns a network with the given one-way latency between any two hosts.
func New(latency time.Duration) *Network {
	n := &Network{latency: latency, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}, conditions: map[*condition]struct{}{}}
	n.owners = map[string]*Host{}
	n.observe = func([]byte) {}
	n.changed.L = &n.mu
	return n
}

// Observe has f called, concurrently, with the bytes of all connections as they arrive. Call it before the first connection is made.
func (n *Network) Observe(f func(segment []byte)) { n.observe = f }

// Overhear is like [Network.Observe], but for the bytes that arrive at one host.
func (n *Network) Overhear(host string, f func(segment []byte)) { n.overheard, n.overhear = host, f }

// Close resets all connections and waits for the network's goroutines.
func (n *Network) Close() {
	n.Reset(func(string, string) bool { return true })
	n.relays.Wait()
}

// A Host is one run of a process. A process that restarts gets a new Host with the same name.
type Host struct {
	network *Network
	name    string
	crashed atomic.Bool
}

// Host returns a new host. Faults select hosts by name.
func (n *Network) Host(name string) *Host { return &Host{network: n, name: name} }

// A conn is a connection: a pipe to each host, and a relay for each direction between the pipes.
type conn struct {
	from, to *Host
	outer    [2]*socket.Pipe // the hosts' ends of the pipes
	inner    [2]*socket.Pipe // the relays' ends of the pipes
	relays   int             // the number that still run
	reset    bool
	unaware  *Host // the host whose end stays open after ResetAt, or nil
}

// An endpoint is a host's end of a connection. Servers expect TCP addresses.
type endpoint struct {
	*socket.Pipe
	local, remote net.Addr
}

// LocalAddr implements net.Conn.
func (e endpoint) LocalAddr() net.Addr { return e.local }

// RemoteAddr implements net.Conn.
func (e endpoint) RemoteAddr() net.Addr { return e.remote }

// Dial connects to the host that listens on an address. It waits while the path to that host is blocked.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	n := h.network
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-time.After(2 * n.latency):
	}
	defer context.AfterFunc(ctx, n.wake)()
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		l, owner := n.listeners[address], n.owners[address]
		switch {
		case ctx.Err() != nil:
			return nil, syscall.ETIMEDOUT
		case owner != nil && (n.blocked(h, owner) || n.blocked(owner, h)):
			n.changed.Wait()
		case h.crashed.Load() || l == nil || len(l.pending) == backlog:
			return nil, syscall.ECONNREFUSED
		default:
			return n.connect(h, l), nil
		}
	}
}

func (n *Network) wake() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.changed.Broadcast()
}

// connect creates a connection and returns the caller's end. The caller holds the lock.
func (n *Network) connect(from *Host, l *listener) net.Conn {
	near, nearInner := socket.NewPipe()
	far, farInner := socket.NewPipe()
	c := &conn{from: from, to: l.host, outer: [2]*socket.Pipe{near, far}, inner: [2]*socket.Pipe{nearInner, farInner}, relays: 2}
	n.conns[c] = struct{}{}
	n.relays.Go(func() { n.relay(c, c.from, c.to, nearInner, farInner) })
	n.relays.Go(func() { n.relay(c, c.to, c.from, farInner, nearInner) })
	caller := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}
	l.pending <- endpoint{far, l.address, caller}
	return endpoint{near, caller, l.address}
}

type listener struct {
	host    *Host
	address *net.TCPAddr
	pending chan net.Conn
	closed  chan struct{}
}

// Listen listens on an address.
func (h *Host) Listen(address string) (net.Listener, error) {
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.crashed.Load() || n.listeners[address] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{host: h, address: net.TCPAddrFromAddrPort(parsed), pending: make(chan net.Conn, backlog), closed: make(chan struct{})}
	n.listeners[address] = l
	n.owners[address] = h
	return l, nil
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.pending:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	n := l.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l.close()
	return nil
}

// close frees the address and ends the connections that were not accepted. The caller holds the network's lock.
func (l *listener) close() {
	n := l.host.network
	if n.listeners[l.address.String()] != l {
		return
	}
	delete(n.listeners, l.address.String())
	close(l.closed)
	n.changed.Broadcast()
	for {
		select {
		case c := <-l.pending:
			c.Close()
		default:
			return
		}
	}
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.address }
