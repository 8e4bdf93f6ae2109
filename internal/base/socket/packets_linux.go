package socket

import (
	"net"

	"golang.org/x/sys/unix"
)

func packetsReceived(nc net.Conn) (count uint32) {
	if raw := rawConnOf(nc); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				count = info.Data_segs_in
			}
		})
	}
	return count
}
