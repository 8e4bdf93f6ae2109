package socket

import (
	"encoding/binary"
	"net"

	"golang.org/x/sys/unix"
)

// A diagRequest asks the kernel about one TCP socket: a netlink header and an inet_diag_req_v2 of sock_diag(7).
type diagRequest struct {
	Header                 unix.NlMsghdr
	Family, Protocol, _, _ uint8
	States                 uint32
	Socket                 diagSocket
}

// A diagSocket is an inet_diag_sockid. Its ports and addresses are in network byte order.
type diagSocket struct {
	SourcePort, DestinationPort [2]byte
	Source, Destination         [16]byte
	Interface                   uint32
	Cookie                      [2]uint32
}

// A diagReply is a netlink header and an inet_diag_msg.
type diagReply struct {
	Header              unix.NlMsghdr
	Family, State, _, _ uint8
	Socket              diagSocket
	_, _, _, UID, Inode uint32
}

// Owner returns the account that owns the established TCP socket with these addresses.
func Owner(from, to *net.TCPAddr) (uid int, found bool) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, false
	}
	defer unix.Close(fd)
	const all = ^uint32(0)
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: all, Socket: diagSocket{Cookie: [2]uint32{all, all}}}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	source, destination := from.IP.To16(), to.IP.To16()
	if from.IP.To4() != nil {
		q.Family, source, destination = unix.AF_INET, from.IP.To4(), to.IP.To4()
	}
	copy(q.Socket.Source[:], source)
	copy(q.Socket.Destination[:], destination)
	binary.BigEndian.PutUint16(q.Socket.SourcePort[:], uint16(from.Port))
	binary.BigEndian.PutUint16(q.Socket.DestinationPort[:], uint16(to.Port))
	request, _ := binary.Append(nil, binary.NativeEndian, q) // the type has a fixed size
	if unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}) != nil {
		return 0, false
	}
	var buffer [512]byte
	size, _, err := unix.Recvfrom(fd, buffer[:], unix.MSG_DONTWAIT) // the kernel has answered during Sendto
	if err != nil {
		return 0, false
	}
	var a diagReply
	_, err = binary.Decode(buffer[:size], binary.NativeEndian, &a)
	// A socket that its process has closed reports the uid 0, and has no inode.
	return int(a.UID), err == nil && a.Header.Type == unix.SOCK_DIAG_BY_FAMILY && a.State == unix.BPF_TCP_ESTABLISHED && a.Inode != 0
}
