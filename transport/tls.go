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

// startTLS performs the TLS handshake on a TCP connection from which seen has already been read. end is tls.Server or tls.Client.
func startTLS(nc net.Conn, seen []byte, end func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config) (*tls.Conn, error) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil, errors.New("TLS requires a TCP connection")
	}
	tc := end(socket.ForTLS(tcp, seen), config)
	if err := onOwnStack(tc.Handshake); err != nil {
		if slices.ContainsFunc(disconnectErrors, func(e error) bool { return errors.Is(err, e) }) {
			err = errHandshakeDisconnect
		}
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: sslFailure + err.Error()}
	}
	return tc, nil
}

// disconnectErrors are the ways in which a socket reports that the peer disconnected. They are logged as one kind of failure.
var disconnectErrors = []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE}

var errHandshakeDisconnect = errors.New("the peer disconnected during the handshake")

// sslFailure is the prefix of the description of a TLS error (CFG R37).
const sslFailure = "SSL Failure: "

// onOwnStack runs f on a new goroutine and waits for it. A TLS handshake grows the stack, and the connection's reader would keep
// that memory.
func onOwnStack(f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return <-done
}

// securityOf returns the TLS version and cipher of a connection (CFG S12).
func securityOf(tc *tls.Conn) router.Security {
	state := tc.ConnectionState()
	s := router.Security{Encrypted: true, SSLProto: protocolNames[state.Version]}
	s.SSLCipher, s.SSLSsf = security.CipherName(state.CipherSuite)
	return s
}

// protocolNames are OpenSSL's names of the TLS versions.
var protocolNames = map[uint16]string{
	tls.VersionTLS10: "TLSv1", tls.VersionTLS11: "TLSv1.1", tls.VersionTLS12: "TLSv1.2", tls.VersionTLS13: "TLSv1.3",
}
