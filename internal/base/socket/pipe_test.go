package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"qdrouter/internal/testkit/sockettest"
)

// A pipe buffers writes up to its capacity, honours deadlines, and delivers the data that was written before Close.
func TestPipeEnds(t *testing.T) {
	a, b := NewPipe()
	p := make([]byte, pipeCapacity+1)
	if n, err := a.TryWrite(p); n != pipeCapacity || err != nil {
		t.Fatalf("first write: %d, %v; want %d", n, err, pipeCapacity)
	}
	if n, err := a.TryWrite(p); n != 0 || err != nil {
		t.Fatalf("write to a full pipe: %d, %v; want 0", n, err)
	}
	a.SetWriteDeadline(time.Now().Add(time.Millisecond))
	if _, err := a.Write(p); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("write beyond its deadline: %v", err)
	}
	b.SetReadDeadline(time.Now().Add(-time.Second))
	if _, err := b.Read(p[:1]); err != nil {
		t.Errorf("reading buffered data after the deadline: got %v, want no error", err)
	}
	a.Close()
	if got, err := io.ReadAll(b); len(got) != pipeCapacity-1 || err != nil {
		t.Errorf("read %d bytes of a closed pipe, %v; want %d", len(got), err, pipeCapacity-1)
	}
	if _, err := b.Write(p); err != syscall.EPIPE {
		t.Errorf("writing to a closed pipe: got %v, want EPIPE", err)
	}
	if _, err := a.Read(p); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read from a closed end: %v", err)
	}
}

// BenchmarkLocalTransports compares pipes, socket pairs and loopback TCP, for a short round trip and for streaming.
func BenchmarkLocalTransports(b *testing.B) {
	kinds := []struct {
		name string
		pair func() (net.Conn, net.Conn)
	}{
		{"pipe", func() (net.Conn, net.Conn) { return NewPipe() }},
		{"socketpair", func() (net.Conn, net.Conn) { return socketPair(b) }},
		{"TCP", func() (net.Conn, net.Conn) { return sockettest.TCPPair(b) }},
	}
	for _, kind := range kinds {
		b.Run(kind.name+"/there and back", func(b *testing.B) {
			x, y := kind.pair()
			defer x.Close()
			go io.Copy(struct{ io.Writer }{y}, struct{ io.Reader }{y})
			p := make([]byte, 200)
			for b.Loop() {
				x.Write(p)
				io.ReadFull(x, p)
			}
		})
		b.Run(kind.name+"/stream", func(b *testing.B) {
			x, y := kind.pair()
			defer x.Close()
			go io.CopyBuffer(io.Discard, struct{ io.Reader }{y}, make([]byte, ReadSize))
			p := make([]byte, 20<<10)
			b.SetBytes(int64(len(p)))
			for b.Loop() {
				x.Write(p)
			}
		})
	}
}

func socketPair(b *testing.B) (x, y net.Conn) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		b.Fatal(err)
	}
	end := func(fd int) net.Conn {
		f := os.NewFile(uintptr(fd), "")
		defer f.Close()
		nc, err := net.FileConn(f)
		if err != nil {
			b.Fatal(err)
		}
		return nc
	}
	return end(fds[0]), end(fds[1])
}
