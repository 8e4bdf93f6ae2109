// Package sockettest provides the peers that the tests of socket and transport share.
package sockettest

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
)

// Frame header bits (RFC 6455 §5.2).
const (
	opContinuation = 0x0
	opText         = 0x1
	opBinary       = 0x2
	opClose        = 0x8
	opPing         = 0x9
	opPong         = 0xa
	finalFrame     = 0x80
	masked         = 0x80
)

// A WebsocketClient is the client end of a WebSocket. Its writes alternate between whole, fragmented and empty messages.
type WebsocketClient struct {
	net.Conn
	In    *bufio.Reader
	left  int // unread payload bytes of the current frame
	sent  int // messages written
	Pongs int
}

// NewWebsocketClient returns a client on nc, on which the HTTP upgrade is taken as complete.
func NewWebsocketClient(nc net.Conn) *WebsocketClient {
	return &WebsocketClient{Conn: nc, In: bufio.NewReader(nc)}
}

// MaskedFrame returns a client frame. first holds its opcode and flags.
func MaskedFrame(first byte, payload []byte) []byte {
	b := []byte{first}
	switch size := len(payload); {
	case size < 126:
		b = append(b, masked|byte(size))
	case size <= 0xffff:
		b = binary.BigEndian.AppendUint16(append(b, masked|126), uint16(size))
	default:
		b = binary.BigEndian.AppendUint64(append(b, masked|127), uint64(size))
	}
	key := []byte{1, 2, 3, byte(len(payload))}
	b = append(b, key...)
	for i, x := range payload {
		b = append(b, x^key[i%4])
	}
	return b
}

// Write sends p as the payload of masked frames.
func (c *WebsocketClient) Write(p []byte) (int, error) {
	c.sent++
	half := len(p) / 2
	var b []byte
	switch c.sent % 3 {
	case 0:
		b = MaskedFrame(finalFrame|opBinary, p)
	case 1: // two fragments with a ping between them
		b = append(MaskedFrame(opText, p[:half]), MaskedFrame(finalFrame|opPing, []byte("still there?"))...)
		b = append(b, MaskedFrame(finalFrame|opContinuation, p[half:])...)
	case 2: // preceded by an empty message
		b = append(MaskedFrame(finalFrame|opBinary, nil), MaskedFrame(finalFrame|opBinary, p)...)
	}
	if _, err := c.Conn.Write(b); err != nil {
		return 0, err
	}
	return len(p), nil
}

// ReadHeader reads the header of the next frame.
func (c *WebsocketClient) ReadHeader() (op byte, size int, err error) {
	head := make([]byte, 2)
	if _, err := io.ReadFull(c.In, head); err != nil {
		return 0, 0, err
	}
	size = int(head[1])
	if more := map[int]int{126: 2, 127: 8}[size]; more > 0 {
		long := make([]byte, 8)
		if _, err := io.ReadFull(c.In, long[8-more:]); err != nil {
			return 0, 0, err
		}
		size = int(binary.BigEndian.Uint64(long))
	}
	return head[0] &^ finalFrame, size, nil
}

// Read returns the payload of the data frames from the server.
func (c *WebsocketClient) Read(p []byte) (int, error) {
	for c.left == 0 {
		op, size, err := c.ReadHeader()
		switch {
		case err != nil:
			return 0, err
		case op == opBinary:
			c.left = size
		case op == opClose:
			return 0, io.EOF
		case op == opPong:
			c.Pongs++
			if got, err := c.In.Peek(size); string(got) != "still there?" {
				return 0, errors.Join(errors.New("a pong that is not the ping's"), err)
			}
			c.In.Discard(size)
		default:
			return 0, errors.New("an unexpected frame")
		}
	}
	n, err := c.In.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

// TCPPair returns both ends of a loopback connection: the accepted end, then the dialled one.
func TCPPair(t testing.TB) (ours, theirs *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	a, err := net.Dial("tcp4", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return b.(*net.TCPConn), a.(*net.TCPConn)
}
