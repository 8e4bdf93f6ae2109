package socket

import (
	"crypto/tls"
	"net"
	"testing"
	"time"
)

func TestPacketsCountBeforeTheyAreRead(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ours, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	theirs, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	s := New(tls.Client(ForTLS(ours.(*net.TCPConn), nil), &tls.Config{})).(*tlsSocket)
	before := s.PacketsReceived()
	theirs.Write([]byte{23}) // the start of a record
	for deadline := time.Now().Add(10 * time.Second); s.PacketsReceived() == before; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the count stays at %d", before)
		}
	}
}
