package socket

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// ReadSize is the size of a pooled buffer, and so the most bytes that one read returns.
const ReadSize = 128 << 10

// bufferPool holds buffers of ReadSize bytes.
var bufferPool = sync.Pool{New: func() any { b := make([]byte, ReadSize); return &b }}

// A Socket is the I/O of one connection after its handshake. Only one goroutine at a time may write.
type Socket interface {
	// TryWrite writes as much of p as possible without blocking. A short write with a nil error means that the socket is
	// full; the caller must then continue with Write.
	TryWrite(p []byte) (n int, err error)
	// Write blocks until all of p is written.
	Write(p []byte) (n int, err error)
	// ReadLoop passes incoming bytes to r until a read or r.Input fails, and returns that error. rest is the start of a
	// frame that the caller has already read.
	ReadLoop(r Receiver, rest []byte) error
	// Unread reports whether the peer has sent data that has not been read yet.
	Unread() bool
	// Untaken returns the number of written bytes that the peer's host has not acknowledged, or 0 if that is unknown.
	Untaken() int
	// Cut shuts the connection down, which ends ReadLoop. Unlike Close, it may be called from within Receiver.Input.
	Cut()
	// Close closes the connection after the data that has been written.
	Close() error
}

// A Receiver consumes the bytes of one connection. It is called per read, never per frame or message, and only by the
// goroutine that runs ReadLoop.
type Receiver interface {
	// Begin is called before each Input.
	Begin()
	// Input consumes the complete frames at the start of buf and returns their total length. The remainder is passed again
	// with the next read. Input must not retain buf.
	Input(buf []byte) (n int, err error)
	// End is called after a burst of reads, before the loop waits for more data.
	End()
	// Unfinished reports whether the last message has arrived only in part.
	Unfinished() bool

	// BorrowBuffer returns the buffer to read into. It may block until one is free.
	BorrowBuffer() []byte
	// ReturnBuffer releases that buffer. It is called before the loop waits for more data.
	ReturnBuffer()
	// BufferWanted reports whether another connection is waiting for a buffer.
	BufferWanted() bool
}

// pipeConn and websocketConn match a Pipe and a Websocket, and also the types in package transport that embed them.
type (
	pipeConn      interface{ asPipe() *Pipe }
	websocketConn interface{ asWebsocket() *Websocket }
)

func (p *Pipe) asPipe() *Pipe                { return p }
func (w *Websocket) asWebsocket() *Websocket { return w }

// New returns the best Socket for nc. Call it once, after the handshake, when AMQP frames are about to flow.
func New(nc net.Conn) Socket {
	raw := rawConnOf(nc)
	switch nc := nc.(type) {
	case TCPConn:
		if raw != nil {
			return newTCPSocket(nc, raw)
		}
	case *tls.Conn:
		if tcp, ok := nc.NetConn().(*tlsRawConn); ok && raw != nil {
			return newTLSSocket(nc, tcp, raw)
		}
	case websocketConn:
		return newWebsocketSocket(nc.asWebsocket())
	case pipeConn:
		return pipeSocket{nc.asPipe()}
	}
	return newStreamSocket(nc)
}

// NewPolled returns a Socket for a Pipe or for a connection that is itself an operating system socket. For any other
// connection, such as TLS, it returns nil. The Socket starts no goroutine.
func NewPolled(nc net.Conn) Socket {
	switch c := nc.(type) {
	case pipeConn:
		return pipeSocket{c.asPipe()}
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			return newTCPSocket(nc, raw)
		}
	}
	return nil
}

// rawConnOf unwraps TLS and WebSocket layers and returns the operating system socket, or nil if there is none.
func rawConnOf(nc net.Conn) syscall.RawConn {
	if over, ok := nc.(interface{ NetConn() net.Conn }); ok {
		return rawConnOf(over.NetConn())
	}
	if has, ok := nc.(syscall.Conn); ok {
		if raw, err := has.SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}

// Unread reports whether the peer has sent data that has not been read yet. It is false if nc has no operating system socket.
func Unread(nc net.Conn) (some bool) {
	if raw := rawConnOf(nc); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
			some = err == nil && n > 0
		})
	}
	return some
}

// AwaitData waits until nc can be read, and reports whether there is data. It is true if nc has no operating system socket.
func AwaitData(nc net.Conn) (some bool) {
	raw := rawConnOf(nc)
	if raw == nil {
		return true
	}
	_ = raw.Read(func(fd uintptr) bool {
		n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		some = err == nil && n > 0
		return err != syscall.EAGAIN
	})
	return some
}

// sendQueueLen returns the bytes in the kernel's send queue, or 0 if nc has no operating system socket.
func sendQueueLen(nc net.Conn) (size int) {
	if raw := rawConnOf(nc); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			var n int32
			if _, _, no := syscall.Syscall(syscall.SYS_IOCTL, fd, syscall.TIOCOUTQ, uintptr(unsafe.Pointer(&n))); no == 0 {
				size = int(n)
			}
		})
	}
	return size
}

// maxUnsent is how many unsent bytes an inter-router connection may leave in the kernel. Other clients' messages queue behind them,
// and the kernel's default is megabytes.
const maxUnsent = 16 << 10

// LimitUnsent caps the unsent bytes in the kernel at maxUnsent. It has an effect only on Linux.
func LimitUnsent(nc net.Conn) { setUnsentLimit(nc, maxUnsent) }

func setUnsentLimit(nc net.Conn, bytes int) {
	const notSentLowAt = 25 // TCP_NOTSENT_LOWAT
	if raw := rawConnOf(nc); raw != nil && runtime.GOOS == "linux" {
		_ = raw.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, notSentLowAt, bytes) })
	}
}

// LingerTimeout bounds the final writes and reads of a connection that is closing.
const LingerTimeout = time.Second

// doubleBuffer makes space for a frame that is larger than the read buffer. Growth is bounded: the receiver ends the connection at
// the header of a frame that exceeds its max-frame-size.
func doubleBuffer(buf []byte) []byte {
	return append(buf, make([]byte, len(buf))...)
}

// CloseWrite ends the output of nc, which can still be read. A WebSocket sends its close frame, which the peer answers behind its data.
func CloseWrite(nc net.Conn) error {
	switch nc := nc.(type) {
	case websocketConn:
		nc.asWebsocket().sendControl(closeFrame(closeNormal), true)
		return nil
	case pipeConn:
		out := nc.asPipe().out
		out.closeEnd(&out.writerClosed)
		return nil
	case *tls.Conn:
		err := nc.CloseWrite()
		_ = CloseWrite(nc.NetConn()) // some peers ignore close_notify
		return err
	case interface{ CloseWrite() error }:
		return nc.CloseWrite()
	}
	return errors.ErrUnsupported
}

// Dismiss half-closes nc, discards the peer's remaining input, and then closes it. Closing a socket with unread data would make the
// kernel reset the connection, and the peer could lose our last bytes (SEC 1.11).
func Dismiss(nc net.Conn) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		nc.SetReadDeadline(time.Now().Add(LingerTimeout))
		io.Copy(io.Discard, io.LimitReader(nc, maxDiscard))
	}
	nc.Close()
}

// maxDiscard is the most bytes that Dismiss reads.
const maxDiscard = 1 << 20
