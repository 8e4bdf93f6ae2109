package main

import (
	"os"
	"os/exec"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// runWithSlowSyncs runs a command whose calls of fsync and fdatasync succeed after the delay, also if they overlap. They are not
// executed, so the real disk adds no noise.
func runWithSlowSyncs(d delay, command []string) {
	runtime.LockOSThread() // the command inherits the filter of this thread
	go answerSyncs(d, interceptSyncs())
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	check(cmd.Run())
}

// interceptSyncs returns a descriptor that announces the syncs of this thread and its children; see seccomp_unotify(2).
func interceptSyncs() (listener uintptr) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	check(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	// The filter must not slow down the command's computations, and a signal must not restart a sync.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		check(os.NewSyscallError("seccomp", errno))
	}
	return listener
}

func answerSyncs(d delay, listener uintptr) {
	answers := make(chan action, 4096)
	go perform(answers)
	for {
		var call struct { // seccomp_notif
			id uint64
			_  [72]byte
		}
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		switch errno {
		case 0:
			answers <- action{d.fromNow(), func() {
				success := [3]uint64{call.id} // seccomp_notif_resp
				unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&success)))
			}}
		case unix.EINTR, unix.ENOENT: // this thread or the caller was interrupted
		default:
			check(os.NewSyscallError("ioctl", errno))
		}
	}
}
