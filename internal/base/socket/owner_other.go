//go:build !linux

package socket

import (
	"net"
	"os"
)

// Owner takes every loopback peer for this process's account, because only Linux tells a socket's owner.
func Owner(_, _ *net.TCPAddr) (uid int, found bool) { return os.Geteuid(), true }
