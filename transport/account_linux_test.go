package transport

import (
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// connectAs returns both ends of a loopback connection whose client socket belongs to an account.
func connectAs(t *testing.T, host string, uid int) (client, server net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Skipf("this machine has no address %s: %v", host, err)
	}
	defer ln.Close()
	runtime.LockOSThread() // a socket belongs to the file system uid of the thread that creates it
	defer runtime.UnlockOSThread()
	unix.Setfsuid(uid)
	client, err = net.Dial("tcp", ln.Addr().String())
	unix.Setfsuid(os.Geteuid())
	if err == nil {
		server, err = ln.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

// SEC 10.1
func TestOwnAccountIsRecognized(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		t.Run(host, func(t *testing.T) {
			client, server := connectAs(t, host, os.Geteuid())
			if !IsOwnAccount(server) {
				t.Error("this process is not its own account")
			}
			client.Close()
			server.SetReadDeadline(time.Now().Add(time.Minute))
			server.Read(make([]byte, 1))
			if IsOwnAccount(server) {
				t.Error("a closed socket, whose uid is 0, counts as root")
			}
		})
	}
}

func TestAnotherAccountIsAStranger(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can create another account's socket")
	}
	if _, server := connectAs(t, "127.0.0.1", 65534); IsOwnAccount(server) {
		t.Error("the account 65534 counts as the router's")
	}
}
