package socket

import (
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"syscall"
)

// A tlsSocket is the Socket of TLS over TCP. Like a tcpSocket, it waits in one raw read without a buffer, and writes without
// blocking.
type tlsSocket struct {
	packetGauge
	nc  *tls.Conn
	tcp *tlsRawConn

	// Owned by the current writer; there is one at a time.
	skipFirstByte bool // the first byte of the next Write is already encrypted; see TryWrite

	// Owned by the reader.
	readErr error // the error to return after the data that has been read
}

func newTLSSocket(nc *tls.Conn, tcp *tlsRawConn, raw syscall.RawConn) *tlsSocket {
	tcp.mu.Lock()
	tcp.out.init(raw)
	tcp.polled = true
	tcp.mu.Unlock()
	return &tlsSocket{packetGauge: packetGauge{conn: nc}, nc: nc, tcp: tcp}
}

// TryWrite implements Socket. If the socket fills up while ciphertext is pending, it reports the last encrypted byte as not
// written. The caller then calls Write, which flushes the ciphertext and skips that byte.
func (s *tlsSocket) TryWrite(p []byte) (n int, err error) {
	for {
		clear, err := s.tcp.flush()
		switch {
		case err != nil:
			return n, err
		case !clear && n > 0:
			s.skipFirstByte = true
			return n - 1, nil
		case !clear || n == len(p):
			return n, nil
		}
		m, err := s.encrypt(p[n:])
		if n += m; err != nil {
			return n, err
		}
	}
}

// Write implements Socket.
func (s *tlsSocket) Write(p []byte) (n int, err error) {
	if s.skipFirstByte {
		s.skipFirstByte = false
		n = 1
	}
	for {
		if err := s.tcp.flushBlocking(); err != nil || n == len(p) {
			return n, err
		}
		m, err := s.encrypt(p[n:])
		if n += m; err != nil {
			return n, err
		}
	}
}

// maxEncryptBatch is the most bytes that are encrypted for one write: four records of the maximum size.
const maxEncryptBatch = 64 << 10

// encrypt appends the records for up to maxEncryptBatch bytes of p to the pending ciphertext.
func (s *tlsSocket) encrypt(p []byte) (int, error) {
	s.tcp.setCorked(true)
	defer s.tcp.setCorked(false)
	return s.nc.Write(p[:min(len(p), maxEncryptBatch)])
}

// Cut implements Socket. It sends close_notify first, because some peers treat its absence as a truncation attack.
func (s *tlsSocket) Cut() {
	s.nc.CloseWrite()
	shutdown(s.tcp.out.raw)
}

// CloseWrite half-closes the connection.
func (s *tlsSocket) CloseWrite() error { return CloseWrite(s.nc) }

// Unread implements Socket.
func (s *tlsSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *tlsSocket) Untaken() int { return sendQueueLen(s.nc) }

func (s *tlsSocket) Close() error { return s.nc.Close() }

func (s *tlsSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.rawSource()
	return pollLoop(raw, read, c, rest)
}

// rawSource implements polledSocket.
func (s *tlsSocket) rawSource() (syscall.RawConn, func(uintptr, []byte) (int, error)) {
	return s.tcp.out.raw, s.readDecrypted
}

// readDecrypted reads the socket without blocking until it has some plaintext, and decrypts all complete records that fit into p.
// It returns syscall.EAGAIN if there is none.
func (s *tlsSocket) readDecrypted(fd uintptr, p []byte) (n int, err error) {
	for s.readErr == nil {
		s.tcp.fd, s.tcp.mayRead = fd, true
		for n < len(p) && err == nil {
			var m int
			m, err = s.nc.Read(p[n:])
			n += m
		}
		switch err {
		case nil:
			return n, nil
		case errNeedRead: // the last record may be incomplete
			if n > 0 {
				return n, nil
			}
			err = nil
		case errSocketEmpty:
			if n > 0 {
				return n, nil
			}
			return 0, syscall.EAGAIN
		default:
			s.readErr = err
			if n > 0 {
				return n, nil
			}
		}
	}
	return 0, s.readErr
}

// A tlsRawConn is the TCP connection under a tls.Conn. After polled is set, its Read and Write never block.
type tlsRawConn struct {
	TCPConn

	// Owned by the reader.
	fd      uintptr
	mayRead bool // Read may read the socket one more time
	in      rawReader
	inBuf   *[]byte // from bufferPool; nil once the socket is empty
	unread  []byte  // ciphertext that tls.Conn has not consumed yet

	mu       sync.Mutex // guards the fields below; never held while blocking on the socket
	polled   bool
	corked   bool // Write only buffers, because more records follow
	flushing bool // flushBlocking is writing
	out      rawWriter
	outBuf   *[]byte // from bufferPool; nil while no ciphertext is pending
	pending  []byte  // ciphertext that is not written yet, in outBuf
}

// ForTLS wraps tcp for tls.Server or tls.Client, so that New can later drive the tls.Conn without blocking. seen holds
// the bytes that have already been read from tcp.
func ForTLS(tcp TCPConn, seen []byte) net.Conn { return &tlsRawConn{TCPConn: tcp, unread: seen} }

// A retryError is a temporary error. As after a deadline, tls.Conn can continue to read after it.
type retryError string

func (p retryError) Error() string   { return string(p) }
func (p retryError) Timeout() bool   { return true }
func (p retryError) Temporary() bool { return true }

const (
	errNeedRead    retryError = "the buffered ciphertext is used up"
	errSocketEmpty retryError = "the socket is empty"
)

// Read supplies ciphertext to tls.Conn. It reads the socket in large chunks and serves the many small reads of tls.Conn from them.
func (b *tlsRawConn) Read(p []byte) (int, error) {
	if len(b.unread) == 0 {
		if !b.polled {
			return b.TCPConn.Read(p)
		}
		if !b.mayRead {
			return 0, errNeedRead
		}
		b.mayRead = false
		if b.inBuf == nil {
			b.inBuf = bufferPool.Get().(*[]byte)
		}
		n, err := b.in.read(b.fd, *b.inBuf)
		if err != nil {
			bufferPool.Put(b.inBuf)
			b.inBuf, b.unread = nil, nil
			if err == syscall.EAGAIN {
				err = errSocketEmpty
			}
			return 0, err
		}
		b.unread = (*b.inBuf)[:n]
	}
	n := copy(p, b.unread)
	b.unread = b.unread[n:]
	return n, nil
}

// errTLSBacklog ends a connection whose peer provokes TLS replies, such as key updates, and does not read them.
var errTLSBacklog = errors.New("the peer does not read its TLS replies")

// Write takes ciphertext from tls.Conn. The caller is the connection's writer, or its reader when TLS itself must reply.
func (b *tlsRawConn) Write(p []byte) (int, error) {
	b.mu.Lock()
	if !b.polled {
		b.mu.Unlock()
		return b.TCPConn.Write(p)
	}
	defer b.mu.Unlock()
	if b.outBuf == nil {
		b.outBuf = bufferPool.Get().(*[]byte)
		b.pending = (*b.outBuf)[:0]
	}
	if len(b.pending)+len(p) > cap(b.pending) {
		return 0, errTLSBacklog
	}
	b.pending = append(b.pending, p...)
	if b.corked {
		return len(p), nil
	}
	_, err := b.flushLocked()
	return len(p), err
}

func (b *tlsRawConn) setCorked(on bool) {
	b.mu.Lock()
	b.corked = on
	b.mu.Unlock()
}

// flush writes pending ciphertext without blocking, and reports whether none is left.
func (b *tlsRawConn) flush() (clear bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.flushLocked()
}

func (b *tlsRawConn) flushLocked() (clear bool, err error) {
	if len(b.pending) == 0 || b.flushing {
		return !b.flushing, nil
	}
	n, err := b.out.write(b.pending)
	b.pending = b.pending[:copy(b.pending, b.pending[n:])]
	if len(b.pending) > 0 {
		return false, err
	}
	bufferPool.Put(b.outBuf)
	b.outBuf, b.pending = nil, nil
	return true, err
}

// flushBlocking writes all pending ciphertext.
func (b *tlsRawConn) flushBlocking() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.pending) > 0 {
		box, p := b.outBuf, b.pending
		b.outBuf, b.pending, b.flushing = nil, nil, true
		b.mu.Unlock()
		_, err := b.TCPConn.Write(p)
		bufferPool.Put(box)
		b.mu.Lock()
		b.flushing = false
		if err != nil {
			return err
		}
	}
	return nil
}
