//go:build !linux

package security

// hasACL reports false, because access control lists are detected only on Linux.
func hasACL(string) bool { return false }
