package server

import (
	"fmt"
	"net"
	"syscall"
)

// storeDescriptors is how many file descriptors the router keeps for each broker that has a dataDir. A cluster member needs about 70 for
// its Raft log, and more for a snapshot and the connections to the other members.
const storeDescriptors = 256

// checkDescriptors returns an error if a connection has taken one of the file descriptors that are kept for the stores: at most a
// quarter of the limit. The kernel assigns the lowest free number, so connections that pass never hold one of the highest.
func (s *Server) checkDescriptors(nc net.Conn) error {
	stores := uint64(s.storesOnDisk.Load())
	socket, ok := nc.(syscall.Conn)
	var limit syscall.Rlimit
	if stores == 0 || !ok || syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	kept, number := min(stores*storeDescriptors, limit.Cur/4), uint64(0)
	if raw.Control(func(fd uintptr) { number = uint64(fd) }) != nil || number < limit.Cur-kept {
		return nil
	}
	return fmt.Errorf("too many open files: the limit is %d, of which %d are kept for the brokers' stores; raise it with LimitNOFILE or ulimit -n", limit.Cur, kept)
}
