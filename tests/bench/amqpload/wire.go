package main

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Performative codes, AMQP 1.0 part 2 §2.7.
const (
	codeOpen        = 0x10
	codeBegin       = 0x11
	codeAttach      = 0x12
	codeFlow        = 0x13
	codeTransfer    = 0x14
	codeDisposition = 0x15
	codeDetach      = 0x16
	codeEnd         = 0x17
	codeClose       = 0x18
)

// list builds one composite value: a described list with 32-bit size and count.
type list struct {
	b []byte
	n uint32
}

func (l *list) null()           { l.b = append(l.b, 0x40); l.n++ }
func (l *list) boolean(v bool)  { l.b = append(l.b, map[bool]byte{true: 0x41, false: 0x42}[v]); l.n++ }
func (l *list) ubyte(v byte)    { l.b = append(l.b, 0x50, v); l.n++ }
func (l *list) uint(v uint32)   { l.b = binary.BigEndian.AppendUint32(append(l.b, 0x70), v); l.n++ }
func (l *list) ushort(v uint16) { l.b = binary.BigEndian.AppendUint16(append(l.b, 0x60), v); l.n++ }
func (l *list) str(v string) {
	l.b = binary.BigEndian.AppendUint32(append(l.b, 0xb1), uint32(len(v)))
	l.b = append(l.b, v...)
	l.n++
}
func (l *list) raw(v []byte) { l.b = append(l.b, v...); l.n++ }

func described(code byte, l *list) []byte {
	out := []byte{0x00, 0x53, code, 0xd0}
	out = binary.BigEndian.AppendUint32(out, uint32(len(l.b)+4))
	out = binary.BigEndian.AppendUint32(out, l.n)
	return append(out, l.b...)
}

func frame(channel uint16, body, payload []byte) []byte {
	out := binary.BigEndian.AppendUint32(nil, uint32(8+len(body)+len(payload)))
	out = append(out, 2, 0)
	out = binary.BigEndian.AppendUint16(out, channel)
	return append(append(out, body...), payload...)
}

// fields walks the list of a performative without building values.
type fields struct {
	b []byte
	n uint32
}

func openList(b []byte) (code byte, f fields, rest []byte, err error) {
	if len(b) < 4 || b[0] != 0 {
		return 0, f, nil, errors.New("not a described type")
	}
	switch b[1] {
	case 0x53:
		code, b = b[2], b[3:]
	case 0x80:
		code, b = b[9], b[10:]
	default:
		return 0, f, nil, fmt.Errorf("descriptor %#x", b[1])
	}
	switch b[0] {
	case 0x45:
		return code, fields{}, b[1:], nil
	case 0xc0:
		size := int(b[1])
		return code, fields{b[3 : 2+size], uint32(b[2])}, b[2+size:], nil
	case 0xd0:
		size := int(binary.BigEndian.Uint32(b[1:]))
		return code, fields{b[9 : 5+size], binary.BigEndian.Uint32(b[5:])}, b[5+size:], nil
	}
	return 0, f, nil, fmt.Errorf("list constructor %#x", b[0])
}

// next returns the constructor and the bytes of the next field; ok is false past the end.
func (f *fields) next() (ctor byte, v []byte, ok bool) {
	if f.n == 0 || len(f.b) == 0 {
		return 0x40, nil, false
	}
	f.n--
	ctor = f.b[0]
	b := f.b[1:]
	if ctor == 0 { // described: skip the descriptor, then the value
		start := f.b
		g := fields{b, 2}
		g.next()
		g.next()
		f.b = g.b
		return 0, start[:len(start)-len(g.b)], true
	}
	size := 0
	switch ctor >> 4 {
	case 0x4:
	case 0x5:
		size = 1
	case 0x6:
		size = 2
	case 0x7:
		size = 4
	case 0x8:
		size = 8
	case 0x9:
		size = 16
	case 0xa, 0xc, 0xe:
		size = 1 + int(b[0])
	case 0xb, 0xd, 0xf:
		size = 4 + int(binary.BigEndian.Uint32(b))
	}
	f.b = b[size:]
	return ctor, b[:size], true
}

func number(ctor byte, v []byte, def uint32) uint32 {
	switch ctor {
	case 0x43, 0x44:
		return 0
	case 0x50, 0x52, 0x53:
		return uint32(v[0])
	case 0x60:
		return uint32(binary.BigEndian.Uint16(v))
	case 0x70:
		return binary.BigEndian.Uint32(v)
	case 0x80:
		return uint32(binary.BigEndian.Uint64(v))
	}
	return def
}

func truth(ctor byte, v []byte) bool { return ctor == 0x41 || ctor == 0x56 && v[0] == 1 }

// conn is one AMQP connection with one session, as a client or (direct mode) as the server side.
type conn struct {
	net.Conn
	r         *bufio.Reader
	wmu       sync.Mutex
	remoteMax uint32
	buf       []byte
	lastWrite time.Time
	closing   atomic.Bool // this side is closing, so the peer's close is not an error
}

const bigWindow = 1 << 20

func (c *conn) write(b []byte) error {
	c.wmu.Lock()
	defer c.wmu.Unlock()
	c.lastWrite = time.Now()
	_, err := c.Conn.Write(b)
	return err
}

func (c *conn) readFrame() (code byte, f fields, payload []byte, err error) {
	for {
		var h [8]byte
		if _, err = io.ReadFull(c.r, h[:]); err != nil {
			return
		}
		size := int(binary.BigEndian.Uint32(h[:])) - 8
		if size < 0 || size > 1<<26 {
			return 0, f, nil, fmt.Errorf("frame size %d", size)
		}
		if size == 0 {
			continue // heartbeat
		}
		if cap(c.buf) < size {
			c.buf = make([]byte, size*2)
		}
		b := c.buf[:size]
		if _, err = io.ReadFull(c.r, b); err != nil {
			return
		}
		b = b[(int(h[4])-2)*4:]
		return openList(b)
	}
}

// expect reads frames until one with the wanted code; a close, end or detach is an error.
func (c *conn) expect(want byte) (fields, error) {
	for {
		code, f, _, err := c.readFrame()
		if err != nil {
			return f, err
		}
		if code == want {
			return f, nil
		}
		if code == codeClose || code == codeEnd || code == codeDetach {
			return f, fmt.Errorf("peer sent %#x instead of %#x: %q", code, want, f.b)
		}
	}
}

func wrap(nc net.Conn) *conn {
	return &conn{Conn: nc, r: bufio.NewReaderSize(nc, 1<<17), remoteMax: 512}
}

func (c *conn) header() error {
	if _, err := c.Conn.Write([]byte("AMQP\x00\x01\x00\x00")); err != nil {
		return err
	}
	var h [8]byte
	if _, err := io.ReadFull(c.r, h[:]); err != nil {
		return err
	}
	if string(h[:]) != "AMQP\x00\x01\x00\x00" {
		return fmt.Errorf("protocol header %q", h[:])
	}
	return nil
}

// anonymous does the SASL exchange, part 5 §5.3, whatever mechanisms the peer lists.
func (c *conn) anonymous() error {
	var l list
	l.raw([]byte("\xa3\x09ANONYMOUS"))
	init := frame(0, described(0x41, &l), nil)
	init[5] = 1
	if _, err := c.Conn.Write(append([]byte("AMQP\x03\x01\x00\x00"), init...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(c.r, make([]byte, 8)); err != nil {
		return err
	}
	for {
		code, f, _, err := c.readFrame()
		if err != nil {
			return fmt.Errorf("SASL: %w", err)
		}
		if code == 0x44 { // the outcome
			if ct, v, _ := f.next(); number(ct, v, 0) != 0 {
				return fmt.Errorf("SASL outcome %d", number(ct, v, 0))
			}
			return nil
		}
	}
}

func openFrame(id string) []byte {
	var l list
	l.str(id)
	l.str("localhost")
	l.uint(65536)
	l.ushort(8)
	return frame(0, described(codeOpen, &l), nil)
}

func beginFrame(answer bool) []byte {
	var l list
	if answer {
		l.ushort(0)
	} else {
		l.null()
	}
	l.uint(0)
	l.uint(bigWindow)
	l.uint(bigWindow)
	l.uint(1 << 16)
	return frame(0, described(codeBegin, &l), nil)
}

func (c *conn) takeOpen(f fields) {
	f.next()
	f.next()
	ct, v, _ := f.next()
	c.remoteMax = number(ct, v, 1<<16)
	if c.remoteMax > 1<<16 {
		c.remoteMax = 1 << 16
	}
}

func dial(addr, id string) (*conn, error) {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	if *useTLS {
		nc = tls.Client(nc, &tls.Config{InsecureSkipVerify: true}) // a benchmark does not need to verify the server
	}
	if *useWS {
		if nc, err = upgrade(nc); err != nil {
			return nil, err
		}
	}
	c := wrap(nc)
	if *useSASL {
		if err := c.anonymous(); err != nil {
			return nil, err
		}
	}
	if err := c.header(); err != nil {
		return nil, err
	}
	if err := c.write(append(openFrame(id), beginFrame(false)...)); err != nil {
		return nil, err
	}
	f, err := c.expect(codeOpen)
	if err != nil {
		return nil, err
	}
	c.takeOpen(f)
	if _, err = c.expect(codeBegin); err != nil {
		return nil, err
	}
	go func() { // heartbeats, so that idle connections stay
		for range time.Tick(2 * time.Second) {
			if time.Since(c.lastWrite) > time.Second && c.write([]byte{0, 0, 0, 8, 2, 0, 0, 0}) != nil {
				return
			}
		}
	}()
	return c, nil
}

func terminus(code byte, address string) []byte {
	var l list
	if address == "" {
		l.null()
	} else {
		l.str(address)
		if *subscribe {
			appendTopicFields(&l, code)
		}
	}
	return described(code, &l)
}

func attachFrame(name string, handle uint32, receiver, presettled bool, address string) []byte {
	var l list
	l.str(name)
	l.uint(handle)
	l.boolean(receiver)
	if presettled {
		l.ubyte(1)
	} else {
		l.ubyte(0)
	}
	l.ubyte(0)
	if receiver {
		l.raw(terminus(0x28, address))
		l.raw(terminus(0x29, ""))
	} else {
		l.raw(terminus(0x28, ""))
		l.raw(terminus(0x29, address))
		l.null()
		l.null()
		l.uint(0)
	}
	return frame(0, described(codeAttach, &l), nil)
}

func flowFrame(nextIncoming, nextOutgoing, handle, deliveryCount, credit uint32) []byte {
	var l list
	l.uint(nextIncoming)
	l.uint(bigWindow)
	l.uint(nextOutgoing)
	l.uint(bigWindow)
	l.uint(handle)
	l.uint(deliveryCount)
	l.uint(credit)
	return frame(0, described(codeFlow, &l), nil)
}

// acceptRange settles deliveries first..last as accepted, in the receiver's role.
func acceptRange(first, last uint32) []byte {
	var l list
	l.boolean(true)
	l.uint(first)
	l.uint(last)
	l.boolean(true)
	l.raw([]byte{0x00, 0x53, 0x24, 0x45})
	return frame(0, described(codeDisposition, &l), nil)
}
