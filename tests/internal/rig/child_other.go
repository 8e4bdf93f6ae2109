//go:build !linux

package rig

import "syscall"

// childAttributes returns the default attributes, because only Linux can signal a process when its parent ends.
func childAttributes(syscall.Signal) *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
