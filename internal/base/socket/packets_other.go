//go:build !linux

package socket

import "net"

func countPackets(net.Conn) packetCounts { return packetCounts{} }
