// Package freeport hands out TCP ports to programs under test that have to be told theirs: those whose peers need it before
// they listen, and those that cannot say which one the system gave them.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
)

// The ports are below those that systems give by themselves, so that neither a listener on port 0 nor an outgoing
// connection has one when its program is ready to listen. A process takes them block by block.
const (
	lowest = 10000
	blocks = 220
	size   = 100
)

var (
	mu   sync.Mutex
	next int // the port to try next; at the end of a block a multiple of size

	// claims keep other test processes off this one's blocks. The garbage collector would close a listener that nothing
	// refers to.
	claims []net.Listener
)

// Get returns a port of 127.0.0.1 that is free and that no other test is given.
func Get(t testing.TB) int {
	t.Helper()
	mu.Lock()
	defer mu.Unlock()
	for range 10 * blocks {
		if next%size == 0 {
			first := lowest + size*rand.IntN(blocks)
			ln, err := listen(first)
			if err != nil {
				continue
			}
			claims = append(claims, ln)
			next = first + 1
		}
		port := next
		next++
		if ln, err := listen(port); err == nil {
			ln.Close()
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}
