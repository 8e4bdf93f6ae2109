//go:build !linux

package main

// isOnRootMount is needed only in the container image, which runs on Linux.
func isOnRootMount(string) bool { return false }
