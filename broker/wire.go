package broker

import (
	"errors"
	"io"
	"net"
	"sync"
	"syscall"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
)

// A wire is the socket of a connection. Where the system has one, reading holds no buffer while there is nothing to
// read, and what is written is first tried without waiting.
type wire struct {
	nc  net.Conn
	raw syscall.RawConn // nil where nothing is known but the net.Conn
	try trier           // nil likewise

	anyFrameSize bool // the peer may be allowed frames that are larger than a slab
}

// A trier is a connection within the process, which needs no system to write without waiting.
type trier interface {
	TryWrite([]byte) (int, error)
}

func newWire(nc net.Conn) wire {
	w := wire{nc: nc}
	w.try, _ = nc.(trier)
	if s, ok := nc.(syscall.Conn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			w.raw = raw
		}
	}
	return w
}

// tryWrite writes what can be written without waiting: maybe nothing.
func (w *wire) tryWrite(p []byte) (n int, err error) {
	switch {
	case w.try != nil:
		return w.try.TryWrite(p)
	case w.raw == nil:
		return 0, nil
	}
	outer := w.raw.Write(func(fd uintptr) bool {
		for {
			n, err = syscall.Write(int(fd), p)
			switch err {
			case syscall.EINTR:
				continue
			case syscall.EAGAIN:
				n, err = 0, nil
			}
			return true
		}
	})
	return max(n, 0), errors.Join(err, outer)
}

// slabSize is how much is read at once. It has room for more than a frame.
const slabSize = 128 << 10

var slabs = sync.Pool{New: func() any { return new([slabSize]byte) }}

// read calls take with all that there is, as often as something comes, until one of them fails. take returns how much it
// wants to see no more; the rest is there again before what comes next.
func (w *wire) read(take func([]byte) (int, error)) error {
	if w.raw == nil || w.anyFrameSize {
		return w.readStream(take)
	}
	var rest []byte
	var end error
	outer := w.raw.Read(func(fd uintptr) bool {
		slab := slabs.Get().(*[slabSize]byte)
		defer slabs.Put(slab)
		n := copy(slab[:], rest)
		for {
			m, err := syscall.Read(int(fd), slab[n:])
			switch {
			case err == syscall.EINTR:
				continue
			case err == syscall.EAGAIN:
				rest = append(rest[:0], slab[:n]...)
				return false
			case err != nil:
				end = err
			case m == 0:
				end = io.EOF
			default:
				n += m
				var used int
				used, end = take(slab[:n])
				n = copy(slab[:], slab[used:n])
			}
			if end != nil {
				return true
			}
		}
	})
	if end == nil {
		end = outer
	}
	return end
}

// readStream is read for any net.Conn. It waits with a small buffer, and takes a slab while there is more to read.
// The buffer grows for a frame that is larger than a slab.
func (w *wire) readStream(take func([]byte) (int, error)) error {
	small := make([]byte, 4096)
	buf, n := small, 0
	var slab *[slabSize]byte
	for {
		m, err := w.nc.Read(buf[n:])
		n += m
		full := n == len(buf)
		if m > 0 {
			used, end := take(buf[:n])
			if end != nil {
				return end
			}
			n = copy(buf, buf[used:n])
		}
		if err != nil {
			return err
		}
		switch {
		case slab == nil && full:
			slab = slabs.Get().(*[slabSize]byte)
			copy(slab[:], buf[:n])
			buf = slab[:]
		case n == len(buf):
			buf = append(buf, make([]byte, n)...)
		case slab != nil && n < len(small)/2 && m < len(small):
			copy(small, buf[:n])
			slabs.Put(slab)
			buf, slab = small, nil
		}
	}
}

// greet exchanges the protocol headers up to that of AMQP (AMQP 1.0 part 2 §2.2).
func greet(nc net.Conn) error {
	h, err := readHeader(nc)
	if err != nil {
		return err
	}
	if h == amqp.HeaderSASL {
		if err := letIn(nc); err != nil {
			return err
		}
		if h, err = readHeader(nc); err != nil {
			return err
		}
	}
	if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
		return err
	}
	if h != amqp.HeaderAMQP {
		return errors.New("the peer speaks another protocol")
	}
	return nil
}

func readHeader(nc net.Conn) (h amqp.ProtocolHeader, err error) {
	_, err = io.ReadFull(nc, h[:])
	return h, err
}

// letIn takes a peer as anonymous: who he is was asked before he came here, or does not matter.
func letIn(nc net.Conn) error {
	server := sasl.NewServer(sasl.Offer{sasl.OfferAnonymous()})
	out := server.Start(amqp.HeaderSASL[:])
	for done := false; ; {
		if _, err := nc.Write(out); err != nil || done {
			return err
		}
		body, err := readSASL(nc)
		if err != nil {
			return err
		}
		if out, done, err = server.Frame(body, nil); err != nil {
			nc.Write(out)
			return err
		}
	}
}

// readSASL reads the body of one frame, of which nothing may be read beyond its end.
func readSASL(nc net.Conn) ([]byte, error) {
	var head [amqp.FrameHeaderSize]byte
	if _, err := io.ReadFull(nc, head[:]); err != nil {
		return nil, err
	}
	h, _, err := amqp.ParseFrameHeader(head[:], amqp.MinMaxFrameSize)
	if err != nil {
		return nil, err
	}
	if h.Type != amqp.FrameSASL {
		return nil, errors.New("not a frame of SASL")
	}
	rest := make([]byte, h.Size-amqp.FrameHeaderSize)
	_, err = io.ReadFull(nc, rest)
	return rest[4*int(h.DataOffset)-amqp.FrameHeaderSize:], err
}
