//go:build !linux

package broker_test

import (
	"syscall"
	"testing"
)

func newNamespaces(t *testing.T) *syscall.SysProcAttr {
	t.Skip("the checker needs the namespaces of Linux")
	return nil
}
