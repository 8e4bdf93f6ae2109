package transport

import (
	"crypto/tls"
	"net"
	"testing"

	"qdrouter/internal/base/socket"
	"qdrouter/internal/testkit/sockettest"
	"qdrouter/security/certs/testca"
)

// tlsPair returns both ends of an established TLS connection. server creates the end called ours.
func tlsPair(t testing.TB, server func(*net.TCPConn, *tls.Config) *tls.Conn) (ours, theirs *tls.Conn) {
	t.Helper()
	a, b := sockettest.TCPPair(t)
	ours = server(a, &tls.Config{Certificates: []tls.Certificate{testca.New(t, "x").TLS()}})
	theirs = tls.Client(b, &tls.Config{InsecureSkipVerify: true})
	done := make(chan error, 1)
	go func() { done <- ours.Handshake() }()
	if err := theirs.Handshake(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return ours, theirs
}

// tlsServer creates a TLS connection that gets a polled socket.
func tlsServer(nc *net.TCPConn, config *tls.Config) *tls.Conn {
	return tls.Server(socket.ForTLS(nc, nil), config)
}

// plainServer creates a TLS connection that gets a stream socket.
func plainServer(nc *net.TCPConn, config *tls.Config) *tls.Conn { return tls.Server(nc, config) }

// Every way of disconnecting during the TLS handshake is logged as the same kind of failure (FC U29).
func TestPeerLeavesInHandshake(t *testing.T) {
	config := &tls.Config{Certificates: []tls.Certificate{testca.New(t, "x").TLS()}}
	for name, leave := range map[string]func(*net.TCPConn){
		"closed":           func(nc *net.TCPConn) {},
		"reset":            func(nc *net.TCPConn) { nc.SetLinger(0) },
		"within a message": func(nc *net.TCPConn) { nc.Write([]byte{1, 2}) },
	} {
		a, b := sockettest.TCPPair(t)
		leave(b)
		b.Close()
		_, err := startTLS(a, []byte("\x16\x03\x01\x02\x00\x01"), tls.Server, config)
		if want := "amqp:connection:framing-error: SSL Failure: the peer disconnected during the handshake"; err == nil || err.Error() != want {
			t.Errorf("%s: error %v, want %s", name, err, want)
		}
	}
}
