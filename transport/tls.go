package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"syscall"

	"qdrouter/amqp"
	"qdrouter/internal/socket"
	"qdrouter/router"
	"qdrouter/security"
)

// secure puts TLS over a connection of which seen was read already. Over TCP it waits, once it is established, for
// the socket no more than TCP does; any other connection gets a streamSocket.
func secure(nc net.Conn, seen []byte, end func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config) (*tls.Conn, error) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil, errors.New("there is no TCP beneath")
	}
	tc := end(socket.ForTLS(tcp, seen), config)
	if err := apart(tc.Handshake); err != nil {
		if slices.ContainsFunc(departures, func(e error) bool { return errors.Is(err, e) }) {
			err = errDeparted
		}
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: sslFailure + err.Error()}
	}
	return tc, nil
}

// departures are the errors of a socket whose peer has gone, all of which are one to who reads of it.
var departures = []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE}

var errDeparted = errors.New("the peer has gone before the end of the handshake")

// sslFailure is what descriptions of failures of TLS begin with (CFG R37).
const sslFailure = "SSL Failure: "

// apart runs f on a goroutine of its own: a handshake needs a large stack, which would stay with the reader.
func apart(f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return <-done
}

// securityOf says what protects a connection (CFG S12).
func securityOf(tc *tls.Conn) router.Security {
	state := tc.ConnectionState()
	s := router.Security{Encrypted: true, SSLProto: protocolNames[state.Version]}
	s.SSLCipher, s.SSLSsf = security.CipherName(state.CipherSuite)
	return s
}

// protocolNames are OpenSSL's.
var protocolNames = map[uint16]string{
	tls.VersionTLS10: "TLSv1", tls.VersionTLS11: "TLSv1.1", tls.VersionTLS12: "TLSv1.2", tls.VersionTLS13: "TLSv1.3",
}
