package socket

import (
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"syscall"
)

// A tlsSocket is the socket of a connection that is TLS over TCP. Like a tcpSocket it stays in
// one raw read while it waits, without a buffer, and writes without blocking.
type tlsSocket struct {
	nc  *tls.Conn
	tcp *beneath

	// Owned by who writes; there is one at a time.
	owed bool // the first octet of what is to be written next is on its way already

	// Owned by the reader.
	end error // what came behind the octets that were read last
}

func newTLSSocket(nc *tls.Conn, tcp *beneath, raw syscall.RawConn) *tlsSocket {
	tcp.mu.Lock()
	tcp.out.init(raw)
	tcp.polled = true
	tcp.mu.Unlock()
	return &tlsSocket{nc: nc, tcp: tcp}
}

// TryWrite implements Socket. When the socket is full while something waits that is encrypted, the last
// octet of that counts as not written: so somebody comes to write the rest.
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

// sealedMax is how much is encrypted before it is written, in octets: four of the longest records.
const sealedMax = 64 << 10

// seal encrypts the next piece of p.
func (s *tlsSocket) seal(p []byte) (int, error) {
	s.tcp.gather(true)
	defer s.tcp.gather(false)
	return s.nc.Write(p[:min(len(p), sealedMax)])
}

// Cut implements Socket. The peer is told that TLS ends here: some take a connection that ends
// without that for an attack.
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

func (s *tlsSocket) source() (syscall.RawConn, func(uintptr, []byte) (int, error)) {
	return s.tcp.out.raw, s.open
}

// open is one read of the socket and all that can be decrypted after it.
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
		case errSpent: // maybe within a record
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
			if s.end = err; n > 0 {
				return n, nil
			}
		}
	}
	return 0, s.end
}

// beneath is the TCP connection under a tls.Conn. Once it is polled, no call of TLS blocks there.
type beneath struct {
	*net.TCPConn

	// Owned by the reader.
	fd      uintptr
	mayRead bool // once more
	in      rawReader
	inBox   *[]byte // from slabs, while something is in it
	unused  []byte  // of that

	mu        sync.Mutex // never held while the socket is waited for
	polled    bool
	gathering bool // more follows at once
	finishing bool // somebody is in a write that may block
	out       rawWriter
	outBox    *[]byte // from slabs, while something waits to be written
	waits     []byte  // of that
}

// ForTLS wraps tcp for tls.Server or tls.Client, so that New can later drive the tls.Conn without blocking. seen holds
// the bytes that have already been read from tcp.
func ForTLS(tcp *net.TCPConn, seen []byte) net.Conn { return &beneath{TCPConn: tcp, unused: seen} }

// pause is an error after which TLS can be asked to go on reading, as after a deadline.
type pause string

func (p pause) Error() string   { return string(p) }
func (p pause) Timeout() bool   { return true }
func (p pause) Temporary() bool { return true }

const (
	errSpent pause = "all that was read is decrypted"
	errEmpty pause = "the socket is empty"
)

// Read is how TLS reads its records: each small piece of them that it asks for comes from one read
// of the socket.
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

// errNotRead ends a connection whose peer makes TLS answer and does not read the answers.
var errNotRead = errors.New("the peer does not read what TLS answers")

// Write is how TLS writes its records, whoever makes it do so: the writer, or the reader that has
// to answer something of TLS itself.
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

// flush writes what the socket takes at once and reports whether that was all.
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

// finish writes all that waits, however long it takes.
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
