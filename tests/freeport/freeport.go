// Package freeport allocates TCP ports for programs under test that cannot listen on port 0: either a peer needs the port before
// the program starts, or the program does not report which port it got.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"
)

// The range is below the kernel's ephemeral ports, so no listener on port 0 and no outgoing connection can take a port before its
// program listens. Each test process claims whole blocks, by listening on a block's first port.
const (
	lowest = 10000
	blocks = 220
	size   = 100
)

var (
	mu   sync.Mutex
	next int // the port to try next; a multiple of size when the block is used up

	// claims holds the listeners that reserve this process's blocks. Without a reference, the garbage collector would close them.
	claims []net.Listener
)

// Get returns a free port of 127.0.0.1 that no other test receives, even in another process.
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
		if canBind(port) {
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}

// canBind tries a port. No process may start meanwhile, because it would hold the socket until its exec.
func canBind(port int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	return syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) == nil &&
		syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) == nil
}
