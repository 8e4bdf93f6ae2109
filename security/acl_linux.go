package security

import "syscall"

// hasACL reports whether a file has a POSIX access control list.
func hasACL(path string) bool {
	size, err := syscall.Getxattr(path, "system.posix_acl_access", nil)
	return err == nil && size > 0
}
