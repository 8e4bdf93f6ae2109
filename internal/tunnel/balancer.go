package tunnel

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/pires/go-proxyproto"

	"qdrouter/internal/base/socket"
)

// Sizes of a PROXY protocol header, in bytes.
const (
	maxTextHeader   = 107
	binaryPrefix    = 16 // the fixed part of a binary header, which ends with the length of the rest
	maxBinaryHeader = 4 << 10
)

// ErrProbe means that a connection has ended without data from a client, as a health check does.
var ErrProbe = errors.New("the connection has no data")

// AcceptBalanced reads the PROXY protocol header of a trusted load balancer, and returns nc with
// the client as its remote address (CFG L15e).
func AcceptBalanced(nc net.Conn) (net.Conn, error) {
	first := make([]byte, len(proxyproto.SIGV1))
	n, _ := io.ReadFull(nc, first)
	if n == 0 {
		return nil, ErrProbe
	}
	header, err := readHeader(nc, first)
	if err != nil {
		return nil, fmt.Errorf("no valid PROXY protocol header from an address in proxyProtocolFrom: %w", err)
	}
	if !socket.AwaitData(nc) {
		return nil, ErrProbe
	}
	client := clientOf(header, nc.RemoteAddr())
	if tcp, ok := nc.(*net.TCPConn); ok {
		return balancedTCP{tcp, client}, nil
	}
	return balanced{nc, client}, nil
}

// readHeader reads and parses the PROXY header whose first bytes are in b. It collects the bytes
// itself, because proxyproto.Read would read beyond the header, and refuses a line that arrives in
// parts.
func readHeader(r io.Reader, b []byte) (_ *proxyproto.Header, err error) {
	extend := func(n int) {
		b = append(b, make([]byte, n)...)
		_, err = io.ReadFull(r, b[len(b)-n:])
	}
	switch {
	case bytes.Equal(b, proxyproto.SIGV1):
		b, err = readUntil(r, b, maxTextHeader, "\n")
	case bytes.HasPrefix(proxyproto.SIGV2, b):
		extend(binaryPrefix - len(b))
		size := int(binary.BigEndian.Uint16(b[binaryPrefix-2:]))
		if size > maxBinaryHeader {
			return nil, errTooLong
		}
		if err == nil {
			extend(size)
		}
	default:
		return nil, errors.New("other data came first")
	}
	if err != nil {
		return nil, errors.New("the header does not end")
	}
	return proxyproto.Read(bufio.NewReader(bytes.NewReader(b)))
}

// clientOf returns the remote address to report for a connection with the PROXY header h.
func clientOf(h *proxyproto.Header, balancer net.Addr) net.Addr {
	client, isTCP := h.SourceAddr.(*net.TCPAddr)
	via, _ := balancer.(*net.TCPAddr)
	switch {
	case h.Command.IsLocal() || !isTCP: // an unknown client must not get the rights of the balancer's address
		return &net.TCPAddr{IP: net.IPv4zero}
	case client.IP.IsLoopback() && via != nil && !via.IP.IsLoopback(): // a client on another machine's loopback interface must not count as local
		return balancer
	}
	return client
}

// A balancedTCP reports the client's address instead of the load balancer's. It embeds
// *net.TCPConn, so that it still implements socket.TCPConn.
type balancedTCP struct {
	*net.TCPConn
	client net.Addr
}

func (c balancedTCP) RemoteAddr() net.Addr { return c.client }

type balanced struct {
	net.Conn
	client net.Addr
}

func (c balanced) RemoteAddr() net.Addr { return c.client }
