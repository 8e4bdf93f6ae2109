package main

import (
	"os"
	"syscall"
	"unsafe"
)

// openDevice creates a TUN device, which lasts as long as the process.
func openDevice(name string) *os.File {
	fd, err := syscall.Open("/dev/net/tun", syscall.O_RDWR, 0)
	check(os.NewSyscallError("open /dev/net/tun", err))
	ifreq := struct {
		name  [syscall.IFNAMSIZ]byte
		flags uint16
		_     [22]byte
	}{flags: syscall.IFF_TUN | syscall.IFF_NO_PI}
	copy(ifreq.name[:], name)
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TUNSETIFF, uintptr(unsafe.Pointer(&ifreq)))
	if errno != 0 {
		check(os.NewSyscallError("TUNSETIFF", errno))
	}
	return os.NewFile(uintptr(fd), name)
}

// disablePacing is for systems whose default is BBR, which would delay what the link delivers.
func disablePacing(fd int) error {
	return syscall.SetsockoptString(fd, syscall.IPPROTO_TCP, syscall.TCP_CONGESTION, "reno")
}
