package server

import (
	"fmt"
	"math"
	"net"
	"syscall"
)

// storeDescriptors is how many file descriptors the router keeps for each broker that has a store. A cluster member needs about 70 for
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
	kept, number := s.keptDescriptors(limit.Cur), uint64(0)
	if raw.Control(func(fd uintptr) { number = uint64(fd) }) != nil || number < limit.Cur-kept {
		return nil
	}
	return fmt.Errorf("too many open files: the limit is %d, of which %d are kept for the brokers' stores; raise it with LimitNOFILE or ulimit -n", limit.Cur, kept)
}

// keptDescriptors returns how many of the process's file descriptors are kept for the stores.
func (s *Server) keptDescriptors(limit uint64) uint64 {
	return min(uint64(s.storesOnDisk.Load())*storeDescriptors, limit/4)
}

// freeDescriptors returns how many file descriptors are left by the stores and by the connections
// that count against maxConnections.
func (s *Server) freeDescriptors() uint64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxUint64
	}
	_, _, current := s.limiter.counts()
	return limit.Cur - min(limit.Cur, s.keptDescriptors(limit.Cur)+uint64(current))
}
