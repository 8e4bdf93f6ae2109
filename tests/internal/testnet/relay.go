package testnet

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A Relay is a TCP proxy that a test can cut, stall or make discard data.
type Relay struct {
	Addr   string
	target func() string
	ln     net.Listener

	mu      sync.Mutex
	conns   map[net.Conn]*atomic.Bool // true: discard the connection's data
	refused bool                      // new connections are refused
	stalled chan struct{}             // while not nil, no data is forwarded
	closed  bool
	done    sync.WaitGroup
}

// NewRelay starts a relay to the address that target returns. It stops when the test ends.
func NewRelay(t testing.TB, target func() string) *Relay {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &Relay{Addr: ln.Addr().String(), target: target, ln: ln, conns: map[net.Conn]*atomic.Bool{}}
	r.done.Add(1)
	go r.accept()
	t.Cleanup(r.close)
	return r
}

func (r *Relay) accept() {
	defer r.done.Done()
	for {
		in, err := r.ln.Accept()
		if err != nil {
			return
		}
		r.done.Add(1)
		go r.serve(in)
	}
}

func (r *Relay) serve(in net.Conn) {
	defer r.done.Done()
	defer in.Close()
	var out net.Conn
	// The routers of a network start one after the other.
	for deadline := time.Now().Add(time.Second); out == nil; time.Sleep(10 * time.Millisecond) {
		if to := r.target(); to != "" {
			var err error
			if out, err = net.Dial("tcp", to); err == nil {
				break
			}
			out = nil
		}
		if time.Now().After(deadline) {
			return
		}
	}
	defer out.Close()
	lost := new(atomic.Bool)
	if !r.register(lost, in, out) {
		return
	}
	ended := make(chan struct{}, 2)
	pass := func(to, from net.Conn) {
		buf := make([]byte, 64<<10)
		for {
			k, err := from.Read(buf)
			r.mu.Lock()
			stalled := r.stalled
			r.mu.Unlock()
			if stalled != nil {
				<-stalled
			}
			if k > 0 && !lost.Load() {
				if _, err := to.Write(buf[:k]); err != nil {
					break
				}
			}
			if err != nil {
				break
			}
		}
		ended <- struct{}{}
	}
	go pass(out, in)
	go pass(in, out)
	<-ended
	in.Close()
	out.Close()
	<-ended
	r.mu.Lock()
	delete(r.conns, in)
	delete(r.conns, out)
	r.mu.Unlock()
}

func (r *Relay) register(lost *atomic.Bool, conns ...net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.refused {
		return false
	}
	for _, c := range conns {
		r.conns[c] = lost
	}
	return true
}

// Cut closes the current connections. New connections succeed.
func (r *Relay) Cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		c.Close()
	}
	r.resumeLocked()
}

// Blackhole keeps the current connections open, but discards their data in both directions. New connections are not affected.
func (r *Relay) Blackhole() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, lost := range r.conns {
		lost.Store(true)
	}
}

// Sever closes the current connections and refuses new ones until Restore is called.
func (r *Relay) Sever() {
	r.mu.Lock()
	r.refused = true
	r.mu.Unlock()
	r.Cut()
}

// Restore accepts connections again after [Relay.Sever].
func (r *Relay) Restore() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused = false
}

// Stall stops forwarding data until the relay is cut.
func (r *Relay) Stall() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stalled == nil {
		r.stalled = make(chan struct{})
	}
}

func (r *Relay) resumeLocked() {
	if r.stalled != nil {
		close(r.stalled)
		r.stalled = nil
	}
}

func (r *Relay) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.ln.Close()
	r.Cut()
	r.done.Wait()
}
