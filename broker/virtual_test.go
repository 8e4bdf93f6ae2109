package broker_test

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/internal/base/socket"
	"qdrouter/tests/freeport"
)

// pipeLatency delays each read of a connection in virtual time. Without it, continuous traffic would stop the clock.
const pipeLatency = 2 * time.Millisecond

var (
	virtualTests  sync.Map // the *testing.T of each running inVirtualTime
	pipeListeners sync.Map // the last *pipeListener of each address
	lastPipePort  atomic.Uint32
)

// inVirtualTime runs a test on the clock of testing/synctest, with in-memory connections. Waiting for a timer then takes no time, and
// a busy machine or a slow disk cannot cost a Raft leader its lease. The clock stops while a goroutine waits for a mutex, so a
// test that blocks the holder of one needs the real clock.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		virtualTests.Store(t, true)
		t.Cleanup(func() {
			virtualTests.Delete(t)
			time.Sleep(time.Minute) // lets sleeping goroutines end
		})
		test(t)
	})
}

// listenOn listens on a TCP address, or in memory if t runs in virtual time.
func listenOn(t testing.TB, address string) (net.Listener, error) {
	if _, ok := virtualTests.Load(t); !ok {
		return net.Listen("tcp", address)
	}
	l := &pipeListener{address: netip.MustParseAddrPort(address), backlog: make(chan net.Conn, 1024)}
	pipeListeners.Store(address, l)
	return l, nil
}

// freeAddress returns an address for listenOn. Those in memory have a host of their own, and are never dialled over TCP.
func freeAddress(t testing.TB) string {
	if _, ok := virtualTests.Load(t); !ok {
		return fmt.Sprint("127.0.0.1:", freeport.Get(t))
	}
	address := fmt.Sprint("127.0.0.2:", lastPipePort.Add(1))
	pipeListeners.Store(address, &pipeListener{closed: true})
	return address
}

// listen listens on a new address.
func listen(t testing.TB) (net.Listener, error) {
	if _, ok := virtualTests.Load(t); !ok {
		return net.Listen("tcp", "127.0.0.1:0")
	}
	return listenOn(t, freeAddress(t))
}

// connectTo connects to a listener of either kind.
func connectTo(address string) (net.Conn, error) {
	if l, ok := pipeListeners.Load(address); ok {
		return l.(*pipeListener).connect()
	}
	return net.Dial("tcp", address)
}

// A pipeListener accepts in-memory connections. It refuses them while its backlog is full.
type pipeListener struct {
	address netip.AddrPort
	backlog chan net.Conn

	mu     sync.Mutex
	closed bool
}

func (l *pipeListener) connect() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || len(l.backlog) == cap(l.backlog) {
		return nil, syscall.ECONNREFUSED
	}
	ours, theirs := socket.NewPipe()
	l.backlog <- delayedConn{theirs}
	return delayedConn{ours}, nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if nc, ok := <-l.backlog; ok {
		return nc, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.closed = true
		close(l.backlog)
		for nc := range l.backlog {
			nc.Close()
		}
	}
	return nil
}

func (l *pipeListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }

type delayedConn struct{ net.Conn }

// Read does not delay a full buffer, so that a small buffer does not limit the bandwidth.
func (c delayedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && n < len(b) {
		time.Sleep(pipeLatency)
	}
	return n, err
}
