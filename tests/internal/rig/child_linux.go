package rig

import "syscall"

// childAttributes returns the attributes of a process that receives signal when the test process ends. A test that panics or times
// out runs no clean-up.
func childAttributes(signal syscall.Signal) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: signal}
}
