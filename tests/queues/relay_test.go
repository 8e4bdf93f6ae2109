package queues

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
)

// joinThroughRelay is [router.join] through a TCP relay. The returned function cuts the connection permanently.
func (r *router) joinThroughRelay(peer *router) (cut func()) {
	port, cut := startRelay(r.t, peer.listen(attributes{"role": r.role()}))
	r.connectTo(port)
	return cut
}

// startRelay forwards connections to a local port until stop is called or the test ends.
func startRelay(t testing.TB, target int) (port int, stop func()) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	forward := func(to, from net.Conn) {
		defer context.AfterFunc(ctx, func() { from.Close() })()
		io.Copy(to, from)
		to.Close()
	}
	running.Go(func() {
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
			running.Go(func() { forward(in, out) })
			running.Go(func() { forward(out, in) })
		}
	})
	stop = func() {
		listener.Close()
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return listener.Addr().(*net.TCPAddr).Port, stop
}
