package simnet

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/internal/base/socket"
)

const (
	address = "127.0.0.1:5672"
	latency = 10 * time.Millisecond
)

// Host a writes some bytes to host b and then closes, or a fault ends the connection.
func TestWhatArrivesAndWhen(t *testing.T) {
	for _, tt := range []struct {
		name  string
		fault func(n *Network, a *Host)
		want  string
		after time.Duration // until the end of the stream
	}{
		{"no fault", func(*Network, *Host) {}, "bytes", 2 * latency},
		{"delay", func(n *Network, _ *Host) { n.Delay(Around("b"), time.Second) }, "bytes", 2 * (time.Second + latency)},
		{"limit", func(n *Network, _ *Host) { n.Limit(Around("b"), 1) }, "bytes", 5*time.Second + 2*latency},
		{"limit that another connection uses", func(n *Network, a *Host) {
			n.Limit(Around("b"), 1)
			n.reserve(a, n.Host("b"), 10)
		}, "bytes", 15*time.Second + 2*latency},
		{"block", func(n *Network, _ *Host) { time.AfterFunc(time.Hour, n.Block(Between("b", "a"))) }, "bytes", time.Hour + latency},
		{"block of other hosts", func(n *Network, _ *Host) { n.Block(Between("a", "c")) }, "bytes", 2 * latency},
		{"reset", func(n *Network, _ *Host) { time.AfterFunc(latency/2, func() { n.Reset(Around("a")) }) }, "", latency / 2},
		{"reset at the reader", func(n *Network, _ *Host) { time.AfterFunc(latency/2, func() { n.ResetAt("b", Around("a")) }) }, "", latency / 2},
		{"reset at the writer, which the reader does not notice", func(n *Network, _ *Host) {
			time.AfterFunc(latency/2, func() { n.ResetAt("a", Around("a")) })
			time.AfterFunc(time.Hour, func() { n.Reset(Around("a")) })
		}, "", time.Hour},
		{"crash before the write", func(_ *Network, a *Host) { a.Crash() }, "", latency},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := New(latency)
				defer n.Close()
				a := n.Host("a")
				l := listen(t, n.Host("b"))
				near, err := a.Dial(t.Context(), address)
				if err != nil {
					t.Fatal(err)
				}
				far, _ := l.Accept()
				start := time.Now()
				tt.fault(n, a)
				near.Write([]byte("bytes"))
				near.Close()
				got, _ := io.ReadAll(far)
				if took := time.Since(start); string(got) != tt.want || took != tt.after {
					t.Errorf("got %q after %v, want %q after %v", got, took, tt.want, tt.after)
				}
			})
		})
	}
}

// A crashed host keeps running. What it writes on one connection when it sees the end of another must not arrive.
func TestCrashedHostCannotReact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(latency)
		defer n.Close()
		a, l := n.Host("a"), listen(t, n.Host("b"))
		var near, far []net.Conn
		for range 2000 {
			c, err := a.Dial(t.Context(), address)
			if err != nil {
				t.Fatal(err)
			}
			peer, _ := l.Accept()
			near, far = append(near, c), append(far, peer)
		}
		for i, c := range near {
			other := socket.New(near[(i+1)%len(near)]) // as a router writes
			go func() {
				io.ReadAll(c)
				other.TryWrite([]byte("reaction"))
			}()
		}
		synctest.Wait()
		a.Crash()
		for _, c := range far {
			if got, _ := io.ReadAll(c); len(got) > 0 {
				t.Fatalf("%q has arrived from the crashed host", got)
			}
		}
	})
}

func listen(t *testing.T, h *Host) net.Listener {
	t.Helper()
	l, err := h.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestConnectionAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(latency)
		defer n.Close()
		expect := func(situation string, want error) {
			t.Helper()
			if _, err := n.Host("a").Dial(t.Context(), address); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", situation, err, want)
			}
		}
		expect("no listener", syscall.ECONNREFUSED)
		b := n.Host("b")
		listen(t, b)
		unblock := n.Block(Around("b"))
		expect("blocked", syscall.ETIMEDOUT)
		time.AfterFunc(time.Second, unblock)
		expect("blocked for a second", nil)
		b.Crash()
		expect("crashed", syscall.ECONNREFUSED)
		unblock = n.Block(Around("b"))
		expect("crashed and blocked", syscall.ETIMEDOUT)
		unblock()
		listen(t, n.Host("b"))
		expect("restarted", nil)
	})
}
