package main

import (
	"os"
	"syscall"
)

// originalStderr keeps the initial os.Stderr reachable. Its finalizer would otherwise close descriptor 2, which is still in use.
var originalStderr = os.Stderr

// makeStderrNonblocking reopens stderr in non-blocking mode if it is a pipe, without affecting other processes that share the pipe.
// The Go runtime writes panic traces directly to stderr, and a router that has panicked must exit even if the pipe is full. If the
// pipe cannot be reopened, stderr is unchanged.
func makeStderrNonblocking() {
	var st syscall.Stat_t
	if err := syscall.Fstat(syscall.Stderr, &st); err != nil || st.Mode&syscall.S_IFMT != syscall.S_IFIFO {
		return
	}
	fd, err := syscall.Open("/proc/self/fd/2", syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer syscall.Close(fd)
	if err := syscall.Dup3(fd, syscall.Stderr, 0); err == nil {
		os.Stderr = os.NewFile(uintptr(syscall.Stderr), originalStderr.Name())
	}
}
