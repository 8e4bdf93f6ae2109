package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
)

// websocket carries AMQP in binary WebSocket messages (RFC 6455), one per write.
type websocket struct {
	net.Conn
	r    *bufio.Reader
	left int64 // bytes left in the message being read
	out  []byte
}

var mask = [4]byte{0x5a, 0x17, 0xc3, 0x88} // a constant mask is safe: there is no caching proxy before the router

func upgrade(nc net.Conn) (net.Conn, error) {
	fmt.Fprintf(nc, "GET / HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"+
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: amqp\r\n\r\n", nc.RemoteAddr())
	w := &websocket{Conn: nc, r: bufio.NewReaderSize(nc, 1<<17)}
	answer, err := http.ReadResponse(w.r, nil)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("no websocket: %s", answer.Status)
	}
	return w, nil
}

func (w *websocket) Read(p []byte) (int, error) {
	for w.left == 0 {
		var h [8]byte
		if _, err := io.ReadFull(w.r, h[:2]); err != nil {
			return 0, err
		}
		if h[0]&0xf == 8 {
			return 0, io.EOF
		}
		switch n := h[1]; n {
		case 126:
			if _, err := io.ReadFull(w.r, h[:2]); err != nil {
				return 0, err
			}
			w.left = int64(binary.BigEndian.Uint16(h[:]))
		case 127:
			if _, err := io.ReadFull(w.r, h[:]); err != nil {
				return 0, err
			}
			w.left = int64(binary.BigEndian.Uint64(h[:]))
		default:
			w.left = int64(n)
		}
	}
	n, err := w.r.Read(p[:min(int64(len(p)), w.left)])
	w.left -= int64(n)
	return n, err
}

// Write is not safe for concurrent use; a connection has one writer at a time.
func (w *websocket) Write(p []byte) (int, error) {
	b := append(w.out[:0], 0x82)
	switch {
	case len(p) < 126:
		b = append(b, 0x80|byte(len(p)))
	case len(p) < 1<<16:
		b = binary.BigEndian.AppendUint16(append(b, 0x80|126), uint16(len(p)))
	default:
		b = binary.BigEndian.AppendUint64(append(b, 0x80|127), uint64(len(p)))
	}
	b = append(b, mask[:]...)
	at := len(b)
	b = append(b, p...)
	m := uint64(binary.LittleEndian.Uint32(mask[:]))
	m |= m << 32
	q := b[at:]
	for ; len(q) >= 8; q = q[8:] {
		binary.LittleEndian.PutUint64(q, binary.LittleEndian.Uint64(q)^m)
	}
	for i := range q {
		q[i] ^= mask[i&3]
	}
	w.out = b
	if _, err := w.Conn.Write(b); err != nil {
		return 0, err
	}
	return len(p), nil
}
