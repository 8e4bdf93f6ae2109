package testbed

import (
	"bytes"
	"fmt"
	"net"
	"sync"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// WatchFor returns a function that waits until the text has been written to a connection. It must precede the first start.
func (t *Simulation) WatchFor(text string) (await func()) {
	seen := make(chan struct{})
	note := sync.OnceFunc(func() { close(seen) })
	t.Network.Observe(func(written []byte) {
		if bytes.Contains(written, []byte(text)) {
			note()
		}
	})
	return func() {
		select {
		case <-seen:
		case <-time.After(time.Minute):
			t.Fatalf("no router has sent %q", text)
		}
	}
}

// LoseTraffic holds back what one router sends to another. The returned function ends their connection, which loses those bytes.
func (s *Simulation) LoseTraffic(from, to *Router) (reset func()) {
	unblock := s.Network.Block(func(a, b string) bool { return a == from.ID && b == to.ID })
	return func() {
		s.Network.Reset(simnet.Between(from.ID, to.ID))
		unblock()
	}
}

// ResetAt ends the connections between two routers at the first only. The second keeps them, and hears nothing more on them.
func (s *Simulation) ResetAt(r, unaware *Router) {
	s.Network.ResetAt(r.ID, simnet.Between(r.ID, unaware.ID))
}

// KillAndWait kills a router, and waits until its neighbours have noticed.
func KillAndWait(r *Router) {
	r.Process.Kill()
	time.Sleep(time.Second)
}

// CutOff ends a router's connections to other routers, and prevents new ones until heal is called.
func (t *Simulation) CutOff(r *Router) (heal func()) {
	paths := func(from, to string) bool {
		return simnet.Around(r.ID)(from, to) && !simnet.Around(ClientHost)(from, to)
	}
	heal = t.Network.Block(paths)
	t.Network.Reset(paths)
	return heal
}

// HostPatience is how long a temporary queue waits for a broker (QUEUE 8.1, 8.3).
const HostPatience = 45 * time.Second

// SlowDown delays the traffic between a router and the others.
func (t *Simulation) SlowDown(r *Router, delay time.Duration) {
	t.Network.Delay(func(from, to string) bool {
		return simnet.Around(r.ID)(from, to) && !simnet.Around(ClientHost)(from, to)
	}, delay)
}

// RelayHost is the host of the ports that [Simulation.WithoutCapability] returns.
const RelayHost = "relay"

// WithoutCapability returns a port that leads to another, and hides every capability with that prefix in both directions.
func (t *Simulation) WithoutCapability(to int, prefix string) int {
	port, host := t.FreePort(), t.Network.Host(RelayHost)
	listener, err := host.Listen(fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(host.Crash)
	relay := func(from, to net.Conn) {
		defer to.Close()
		for buffer := make([]byte, 1<<16); ; {
			size, err := from.Read(buffer)
			if err != nil {
				return
			}
			rig.HideCapability(buffer[:size], prefix)
			to.Write(buffer[:size])
		}
	}
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := t.Dial(to)
			if err != nil {
				near.Close()
				continue
			}
			go relay(near, far)
			go relay(far, near)
		}
	}()
	return port
}

// Nothing is the end of a fault that needs no repair.
func Nothing() {}
