package main

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"
	"time"
	"unsafe"

	"qdrouter/amqp"
)

// holdIdle opens connections one at a time, each with its links, and keeps them open. It encodes its frames before the clock starts
// and uses blocking sockets, so that it measures the router and not itself. With the runtime's poller, and a buffer and goroutines
// per connection, the load generator took 300 us per connection and the router half of that.
func holdIdle(at, address string) {
	type script struct{ open, attach []byte }
	scripts := make([]script, *idle)
	const window = 1 << 20
	for i := range scripts {
		s := &scripts[i]
		s.open = amqp.AppendFrame(s.open, 0, 0, &amqp.Open{ContainerID: fmt.Sprintf("idle-%d", i), Hostname: amqp.Some("localhost"),
			MaxFrameSize: amqp.Some[uint32](1 << 16), ChannelMax: amqp.Some[uint16](8)})
		s.open = amqp.AppendFrame(s.open, 0, 0, &amqp.Begin{IncomingWindow: window, OutgoingWindow: window, HandleMax: amqp.Some[uint32](1 << 16)})
		for j := range uint32(*links) {
			source := fmt.Sprintf("%s.%d.%d", address, i, j)
			if *compete {
				source = address
			}
			s.attach = amqp.AppendFrame(s.attach, 0, 0, &amqp.Attach{Name: fmt.Sprintf("l%d", j), Handle: j, Role: amqp.RoleReceiver,
				SndSettleMode: amqp.Some(amqp.SndSettleModeUnsettled), Source: &amqp.Source{Address: amqp.Some(source)}, Target: &amqp.Target{}})
			if *compete {
				s.attach = amqp.AppendFrame(s.attach, 0, 0, &amqp.Flow{NextIncomingID: amqp.Some[uint32](0), IncomingWindow: window, OutgoingWindow: window,
					Handle: amqp.Some(j), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some(uint32(*credit))})
			}
		}
	}
	conns := make([]net.Conn, *idle)
	r := bufio.NewReaderSize(nil, 1<<16) // shared: each connection's replies are read before the next one starts
	to, err := net.ResolveTCPAddr("tcp4", at)
	check(err)
	limit := time.AfterFunc(*deadline, func() { log.Fatalf("the links were not attached within %v", *deadline) })
	runtime.GC()
	debug.SetGCPercent(-1)
	t0 := time.Now()
	for i := range conns {
		c := dialIdle(to, r)
		write(c, amqp.HeaderAMQP[:])
		_, err := r.Discard(len(amqp.HeaderAMQP))
		check(err)
		write(c, scripts[i].open)
		check(expect(r, amqp.CodeBegin))
		write(c, scripts[i].attach)
		for range *links {
			check(expect(r, amqp.CodeAttach))
		}
		conns[i] = c
	}
	el := time.Since(t0)
	limit.Stop()
	json.NewEncoder(os.Stdout).Encode(map[string]any{"connections": *idle, "links": *idle * *links,
		"seconds": el.Seconds(), "links_per_s": float64(*idle**links) / el.Seconds()})
	for end := time.Now().Add(*hold); time.Now().Before(end); time.Sleep(min(time.Until(end), 2*time.Second)) {
		for _, c := range conns {
			write(c, []byte{0, 0, 0, 8, 2, 0, 0, 0})
		}
	}
}

func write(c net.Conn, b []byte) {
	_, err := c.Write(b)
	check(err)
}

// expect reads frames until one has the wanted performative. It fails at a detach, end or close,
// and at an attach without a source, which refuses the link (AMQP 1.0 part 2 §2.6.3).
func expect(r *bufio.Reader, want uint64) error {
	for {
		size, err := r.Peek(4)
		if err != nil {
			return err
		}
		frame, err := r.Peek(int(binary.BigEndian.Uint32(size)))
		if err != nil {
			return err
		}
		body := frame[4*int(frame[4]):]
		code, _ := amqp.PerformativeCode(body)
		if code == amqp.CodeDetach || code == amqp.CodeEnd || code == amqp.CodeClose {
			return fmt.Errorf("the peer sent %q instead of the performative %#x", frame, want)
		}
		if code == amqp.CodeAttach {
			p, _, _ := amqp.DecodePerformative(body)
			if a, ok := p.(*amqp.Attach); !ok || a.Source == nil {
				return errors.New("the peer has refused a link")
			}
		}
		r.Discard(len(frame))
		if code == want {
			return nil
		}
	}
}

// dialIdle connects, reusing the read buffer r.
func dialIdle(to *net.TCPAddr, r *bufio.Reader) net.Conn {
	if *useTLS {
		nc, err := net.DialTCP("tcp", nil, to)
		check(err)
		c := tls.Client(nc, &tls.Config{InsecureSkipVerify: true})
		r.Reset(c)
		return c
	}
	peer := &syscall.SockaddrInet4{Port: to.Port}
	copy(peer.Addr[:], to.IP.To4())
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	check(err)
	check(syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1))
	check(syscall.Connect(fd, peer))
	c := blocking{fd: fd}
	r.Reset(c)
	return c
}

// blocking is a socket whose reads and writes block in the kernel.
type blocking struct {
	net.Conn
	fd int
}

func (b blocking) Read(p []byte) (int, error) { return b.call(syscall.SYS_READ, p) }

// Write continues after a partial write, which a signal of the runtime can cause.
func (b blocking) Write(p []byte) (written int, err error) {
	for n := 0; written < len(p) && err == nil; written += n {
		n, err = b.call(syscall.SYS_WRITE, p[written:])
	}
	return written, err
}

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
