package main

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"
	"time"
	"unsafe"
)

// holdIdle opens connections one at a time, each with its links, and keeps them open. It encodes its frames before the clock starts
// and uses blocking sockets, so that it measures the router and not itself. With the runtime's poller, and a buffer and goroutines
// per connection, the load generator took 300 us per connection and the router half of that.
func holdIdle(at, address string) {
	type script struct{ open, attach []byte }
	scripts := make([]script, *idle)
	for i := range scripts {
		scripts[i].open = append(openFrame(fmt.Sprintf("idle-%d", i)), beginFrame(false)...)
		for j := range *links {
			source, flow := fmt.Sprintf("%s.%d.%d", address, i, j), []byte(nil)
			if *compete {
				source, flow = address, flowFrame(0, 0, uint32(j), 0, uint32(*credit))
			}
			scripts[i].attach = append(append(scripts[i].attach, attachFrame(fmt.Sprintf("l%d", j), uint32(j), true, false, source)...), flow...)
		}
	}
	conns := make([]*conn, *idle)
	r := bufio.NewReaderSize(nil, 1<<16) // shared: each connection's replies are read before the next one starts
	runtime.GC()
	debug.SetGCPercent(-1)
	t0 := time.Now()
	for i := range conns {
		c := dialIdle(at, r)
		check(c.header())
		check(c.write(scripts[i].open))
		_, err := c.expect(codeBegin)
		check(err)
		check(c.write(scripts[i].attach))
		for range *links {
			_, err := c.expect(codeAttach)
			check(err)
		}
		conns[i] = c
	}
	el := time.Since(t0)
	json.NewEncoder(os.Stdout).Encode(map[string]any{"connections": *idle, "links": *idle * *links,
		"seconds": el.Seconds(), "links_per_s": float64(*idle**links) / el.Seconds()})
	for end := time.Now().Add(*hold); time.Now().Before(end); time.Sleep(min(time.Until(end), 2*time.Second)) {
		for _, c := range conns {
			check(c.write([]byte{0, 0, 0, 8, 2, 0, 0, 0}))
		}
	}
}

// dialIdle connects, reusing the read buffer r.
func dialIdle(at string, r *bufio.Reader) *conn {
	if *useTLS {
		nc, err := net.Dial("tcp", at)
		check(err)
		c := &conn{Conn: tls.Client(nc, &tls.Config{InsecureSkipVerify: true}), r: r}
		r.Reset(c.Conn)
		return c
	}
	to := netip.MustParseAddrPort(at)
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	check(err)
	check(syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1))
	check(syscall.Connect(fd, &syscall.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().As4()}))
	c := &conn{Conn: blocking{fd: fd}, r: r}
	r.Reset(c.Conn)
	return c
}

// blocking is a socket whose reads and writes block in the kernel.
type blocking struct {
	net.Conn
	fd int
}

func (b blocking) Read(p []byte) (int, error) { return b.call(syscall.SYS_READ, p) }

func (b blocking) Write(p []byte) (int, error) { return b.call(syscall.SYS_WRITE, p) }

// call makes a raw system call without notifying the runtime, which would otherwise hand the work to other threads.
func (b blocking) call(what uintptr, p []byte) (int, error) {
	for {
		n, _, no := syscall.RawSyscall(what, uintptr(b.fd), uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
		switch {
		case no == syscall.EINTR:
		case no != 0:
			return 0, no
		case n == 0:
			return 0, io.EOF
		default:
			return int(n), nil
		}
	}
}
