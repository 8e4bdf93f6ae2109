package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// The supervisor is notified when the router is listening, at each reload, and when it stops.
func TestSupervisorIsNotified(t *testing.T) {
	dir, err := os.MkdirTemp("", "notify") // t.TempDir is too long for a socket's name
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "socket")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	expect := func(want string) {
		t.Helper()
		_ = socket.SetReadDeadline(time.Now().Add(testTimeout))
		b := make([]byte, 100)
		n, err := socket.Read(b)
		if got := string(b[:n]); err != nil || got != want {
			t.Fatalf("received the notification %q, %v; want %q", got, err, want)
		}
	}
	cmd := exec.Command(binary, "-c", writeTempFile(t, "c.conf", onFreePort))
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+path)
	p := startCommand(t, cmd)
	expect("READY=1")
	addr := p.awaitLog(`Listening on (127\.0\.0\.1:\d+)`)[1]
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	p.signal(syscall.SIGHUP)
	expect("RELOADING=1")
	expect("READY=1")
	p.signal(syscall.SIGTERM)
	expect("STOPPING=1")
	if got := p.wait().String(); got != "exit status 0" {
		t.Errorf("exited with %s", got)
	}
}
