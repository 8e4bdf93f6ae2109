package transport

import (
	"net"
	"os"

	"qdrouter/internal/base/socket"
)

// A relay is a connection whose bytes may be written by another party than the process at the other
// end of its socket, such as a web page or the client of a reverse proxy.
type relay interface{ IsRelayed() bool }

// IsOwnAccount reports whether the peer of a TCP connection is a process of root or of this process's
// account, on a loopback address (SEC 10.1).
func IsOwnAccount(nc net.Conn) bool {
	remote, _ := nc.RemoteAddr().(*net.TCPAddr)
	local, _ := nc.LocalAddr().(*net.TCPAddr)
	if remote == nil || local == nil || !remote.IP.IsLoopback() {
		return false
	}
	uid, found := socket.Owner(remote, local)
	return found && (uid == 0 || uid == os.Geteuid())
}

func isRelayed(nc net.Conn) bool {
	r, ok := nc.(relay)
	return ok && r.IsRelayed()
}
