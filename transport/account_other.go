//go:build !linux

package transport

import (
	"net"
	"os"
)

// socketOwner takes every loopback peer for this process's account, because only Linux tells a socket's owner.
func socketOwner(_, _ *net.TCPAddr) (uid int, found bool) { return os.Geteuid(), true }
