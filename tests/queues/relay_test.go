package queues

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// A relay forwards TCP connections to a local port, and can lose what it is given.
type relay struct {
	listener net.Listener
	running  sync.WaitGroup

	mu   sync.Mutex
	path *relayPath
}

// A relayPath is the state that the connections between two resets share.
type relayPath struct {
	ctx                         context.Context
	cut                         context.CancelFunc
	dropsRequests, dropsAnswers atomic.Bool // towards the target, and from it
}

func newRelayPath() *relayPath {
	p := &relayPath{}
	p.ctx, p.cut = context.WithCancel(context.Background())
	return p
}

// joinThroughRelay is [router.join] through a TCP relay. The returned function cuts the connection permanently.
func (r *router) joinThroughRelay(peer *router) (cut func()) { return r.relayTo(peer).stop }

// relayTo is [router.join] through a TCP relay, which runs until the test ends.
func (r *router) relayTo(peer *router) *relay {
	x := startRelay(r.t, peer.listen(attributes{"role": r.role()}))
	r.connectTo(x.listener.Addr().(*net.TCPAddr).Port)
	return x
}

func startRelay(t testing.TB, target int) *relay {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	x := &relay{listener: listener, path: newRelayPath()}
	x.running.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", target))
			if err != nil {
				in.Close()
				continue
			}
			p := x.current()
			x.running.Go(func() { p.forward(in, out, &p.dropsAnswers) })
			x.running.Go(func() { p.forward(out, in, &p.dropsRequests) })
		}
	})
	t.Cleanup(x.stop)
	return x
}

func (p *relayPath) forward(to, from net.Conn, drops *atomic.Bool) {
	defer context.AfterFunc(p.ctx, func() { from.Close() })()
	defer to.Close()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if err == nil && !drops.Load() {
			_, err = to.Write(buffer[:n])
		}
		if err != nil {
			return
		}
	}
}

func (x *relay) current() *relayPath {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.path
}

// reset cuts the present connections. New ones lose nothing.
func (x *relay) reset() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.path.cut()
	x.path = newRelayPath()
}

func (x *relay) stop() {
	x.listener.Close()
	x.current().cut()
	x.running.Wait()
}
