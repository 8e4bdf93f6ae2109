//go:build !linux

package socket

import "net"

func packetsReceived(net.Conn) uint32 { return 0 }
