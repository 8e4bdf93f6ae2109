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
	nc  *tls.Conn
	tcp *beneath

	// Owned by the current writer; there is one at a time.
	owed bool // the first byte of the next Write is already encrypted; see TryWrite

	// Owned by the reader.
	end error // the error to return after the data that has been read
}

func newTLSSocket(nc *tls.Conn, tcp *beneath, raw syscall.RawConn) *tlsSocket {
	tcp.mu.Lock()
	tcp.out.init(raw)
	tcp.polled = true
	tcp.mu.Unlock()
	return &tlsSocket{nc: nc, tcp: tcp}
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
			s.owed = true
			return n - 1, nil
		case !clear || n == len(p):
			return n, nil
		}
		m, err := s.seal(p[n:])
		if n += m; err != nil {
			return n, err
		}
	}
}

// Write implements Socket.
func (s *tlsSocket) Write(p []byte) (n int, err error) {
	if s.owed {
		s.owed = false
		n = 1
	}
	for {
		if err := s.tcp.finish(); err != nil || n == len(p) {
			return n, err
		}
		m, err := s.seal(p[n:])
		if n += m; err != nil {
			return n, err
		}
	}
}

// maxEncryptBatch is the most bytes that are encrypted for one write: four records of the maximum size.
const sealedMax = 64 << 10

// encrypt appends the records for up to maxEncryptBatch bytes of p to the pending ciphertext.
func (s *tlsSocket) seal(p []byte) (int, error) {
	s.tcp.gather(true)
	defer s.tcp.gather(false)
	return s.nc.Write(p[:min(len(p), sealedMax)])
}

// Cut implements Socket. It sends close_notify first, because some peers treat its absence as a truncation attack.
func (s *tlsSocket) Cut() {
	s.nc.CloseWrite()
	shutdown(s.tcp.out.raw)
}

// Unread implements Socket.
func (s *tlsSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *tlsSocket) Untaken() int { return untaken(s.nc) }

func (s *tlsSocket) Close() error { return s.nc.Close() }

func (s *tlsSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.source()
	return readReady(raw, read, c, rest)
}

// rawSource implements polledSocket.
func (s *tlsSocket) source() (syscall.RawConn, func(uintptr, []byte) (int, error)) {
	return s.tcp.out.raw, s.open
}

// readDecrypted reads the socket without blocking until it has some plaintext, and decrypts all complete records that fit into p.
// It returns syscall.EAGAIN if there is none.
func (s *tlsSocket) open(fd uintptr, p []byte) (n int, err error) {
	for s.end == nil {
		s.tcp.fd, s.tcp.mayRead = fd, true
		for n < len(p) && err == nil {
			var m int
			m, err = s.nc.Read(p[n:])
			n += m
		}
		switch err {
		case nil:
			return n, nil
		case errSpent: // the last record may be incomplete
			if n > 0 {
				return n, nil
			}
			err = nil
		case errEmpty:
			if n > 0 {
				return n, nil
			}
			return 0, syscall.EAGAIN
		default:
			s.end = err
			if n > 0 {
				return n, nil
			}
		}
	}
	return 0, s.end
}

// A tlsRawConn is the TCP connection under a tls.Conn. After polled is set, its Read and Write never block.
type beneath struct {
	*net.TCPConn

	// Owned by the reader.
	fd      uintptr
	mayRead bool // Read may read the socket one more time
	in      rawReader
	inBox   *[]byte // from bufferPool; nil once the socket is empty
	unused  []byte  // ciphertext that tls.Conn has not consumed yet

	mu        sync.Mutex // guards the fields below; never held while blocking on the socket
	polled    bool
	gathering bool // Write only buffers, because more records follow
	finishing bool // flushBlocking is writing
	out       rawWriter
	outBox    *[]byte // from bufferPool; nil while no ciphertext is pending
	waits     []byte  // ciphertext that is not written yet, in outBuf
}

// ForTLS wraps tcp for tls.Server or tls.Client, so that New can later drive the tls.Conn without blocking. seen holds
// the bytes that have already been read from tcp.
func ForTLS(tcp *net.TCPConn, seen []byte) net.Conn { return &beneath{TCPConn: tcp, unused: seen} }

// A retryError is a temporary error. As after a deadline, tls.Conn can continue to read after it.
type pause string

func (p pause) Error() string   { return string(p) }
func (p pause) Timeout() bool   { return true }
func (p pause) Temporary() bool { return true }

const (
	errSpent pause = "the buffered ciphertext is used up"
	errEmpty pause = "the socket is empty"
)

// Read supplies ciphertext to tls.Conn. It reads the socket in large chunks and serves the many small reads of tls.Conn from them.
func (b *beneath) Read(p []byte) (int, error) {
	if len(b.unused) == 0 {
		if !b.polled {
			return b.TCPConn.Read(p)
		}
		if !b.mayRead {
			return 0, errSpent
		}
		b.mayRead = false
		if b.inBox == nil {
			b.inBox = slabs.Get().(*[]byte)
		}
		n, err := b.in.read(b.fd, *b.inBox)
		if err != nil {
			slabs.Put(b.inBox)
			b.inBox, b.unused = nil, nil
			if err == syscall.EAGAIN {
				err = errEmpty
			}
			return 0, err
		}
		b.unused = (*b.inBox)[:n]
	}
	n := copy(p, b.unused)
	b.unused = b.unused[n:]
	return n, nil
}

// errTLSBacklog ends a connection whose peer provokes TLS replies, such as key updates, and does not read them.
var errNotRead = errors.New("the peer does not read its TLS replies")

// Write takes ciphertext from tls.Conn. The caller is the connection's writer, or its reader when TLS itself must reply.
func (b *beneath) Write(p []byte) (int, error) {
	b.mu.Lock()
	if !b.polled {
		b.mu.Unlock()
		return b.TCPConn.Write(p)
	}
	defer b.mu.Unlock()
	if b.outBox == nil {
		b.outBox = slabs.Get().(*[]byte)
		b.waits = (*b.outBox)[:0]
	}
	if len(b.waits)+len(p) > cap(b.waits) {
		return 0, errNotRead
	}
	b.waits = append(b.waits, p...)
	if b.gathering {
		return len(p), nil
	}
	_, err := b.flushLocked()
	return len(p), err
}

func (b *beneath) gather(on bool) {
	b.mu.Lock()
	b.gathering = on
	b.mu.Unlock()
}

// flush writes pending ciphertext without blocking, and reports whether none is left.
func (b *beneath) flush() (clear bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.flushLocked()
}

func (b *beneath) flushLocked() (clear bool, err error) {
	if len(b.waits) == 0 || b.finishing {
		return !b.finishing, nil
	}
	n, err := b.out.write(b.waits)
	b.waits = b.waits[:copy(b.waits, b.waits[n:])]
	if len(b.waits) > 0 {
		return false, err
	}
	slabs.Put(b.outBox)
	b.outBox, b.waits = nil, nil
	return true, err
}

// flushBlocking writes all pending ciphertext.
func (b *beneath) finish() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.waits) > 0 {
		box, p := b.outBox, b.waits
		b.outBox, b.waits, b.finishing = nil, nil, true
		b.mu.Unlock()
		_, err := b.TCPConn.Write(p)
		slabs.Put(box)
		b.mu.Lock()
		b.finishing = false
		if err != nil {
			return err
		}
	}
	return nil
}
