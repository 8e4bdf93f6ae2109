package cluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// raftConns tracks the connections that carry Raft's RPCs.
type raftConns struct {
	m        *Member
	accepted chan net.Conn

	mu   sync.Mutex
	open map[net.Conn]struct{} // the open connections, incoming and outgoing
}

// A streamLayer implements raft.StreamLayer for one transport. Each restart of Raft gets a new one,
// so that the previous transport stops accepting and making connections.
type streamLayer struct {
	*raftConns
	ctx    context.Context
	cancel context.CancelFunc
}

func (s *raftConns) newLayer() streamLayer {
	ctx, cancel := context.WithCancel(s.m.netCtx)
	return streamLayer{s, ctx, cancel}
}

// Accept implements net.Listener. It returns no connection, because an [inbox] serves them.
func (s streamLayer) Accept() (net.Conn, error) {
	<-s.ctx.Done()
	return nil, net.ErrClosed
}

// Close implements net.Listener. It leaves Options.Listener open, which the member closes itself.
func (s streamLayer) Close() error {
	s.cancel()
	return nil
}

// Addr implements net.Listener. It returns the member's configured address.
func (s *raftConns) Addr() net.Addr { return hostPort(s.m.address()) }

// Dial implements raft.StreamLayer. It also records whether the peer refused this member, for
// [Member.Status].
func (s streamLayer) Dial(a raft.ServerAddress, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	c, _, err := s.m.dialPeer(ctx, parseRaftTarget(a), hello{Want: wantRaft})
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

// Write implements net.Conn. It fails while the member is muted, and once the log is damaged, so
// that a placeholder entry is never replicated; see [guardedLog.GetLog].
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

// A hostPort is an unresolved TCP address.
type hostPort string

func (hostPort) Network() string { return "tcp" }

func (n hostPort) String() string { return string(n) }
