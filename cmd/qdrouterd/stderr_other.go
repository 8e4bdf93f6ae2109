//go:build !linux

package main

// makeStderrNonblocking does nothing here: it needs Linux's /proc to reopen a pipe.
func makeStderrNonblocking() {}
