package transport

import (
	"crypto/tls"
	"net"
	"testing"

	"qdrouter/internal/socket"
	"qdrouter/internal/socket/sockettest"
	"qdrouter/security/certs/testca"
)

// tlsPair puts TLS, established, over a TCP connection. ours is made by server.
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

// tlsServer gives what a tlsSocket serves.
func tlsServer(nc *net.TCPConn, config *tls.Config) *tls.Conn {
	return tls.Server(socket.ForTLS(nc, nil), config)
}

// plainServer is tls.Server, which gives what a streamSocket serves.
func plainServer(nc *net.TCPConn, config *tls.Config) *tls.Conn { return tls.Server(nc, config) }

// However a peer leaves in the handshake, that is one kind of failure for the log (FC U29).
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
