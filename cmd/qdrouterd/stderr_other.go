//go:build !linux

package main

// makeStderrNonblocking does nothing on systems that cannot reopen a pipe through /proc.
func ownStderr() {}
