package socket

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

func countPackets(nc net.Conn) (counts packetCounts) {
	if raw := rawConnOf(nc); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				counts = packetCounts{received: info.Data_segs_in, outOfOrder: info.Rcv_ooopack, resent: info.Total_retrans,
					acknowledged: info.Bytes_acked, trip: time.Duration(info.Min_rtt) * time.Microsecond}
			}
		})
	}
	return counts
}
