package security

import (
	"fmt"
	"io"
	"os"
	"os/user"
	"strconv"
	"syscall"

	"qdrouter/internal/base/safetext"
)

// OpenToService helps root, whose files the router cannot read when it runs as a service. A file that was just created is
// opened to the service's group. An existing file keeps the owner and mode that it was given, and gets a warning on notes.
// service is nil if this machine has no service account.
func OpenToService(path string, created bool, service *user.User, notes io.Writer) {
	info, err := os.Stat(path)
	if err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		return
	}
	if service == nil {
		if created {
			fmt.Fprintf(notes, "warning: only root can read %s; if the router runs as another user, run: %s\n", path,
				safetext.NewCommand("chown", "--", "THAT-USER", path))
		}
		return
	}
	if gid, err := strconv.Atoi(service.Gid); err == nil && created && os.Chown(path, -1, gid) == nil {
		_ = os.Chmod(path, 0o640) // a failure is reported below
	}
	if err := CheckReadable(path, service); err != nil {
		fmt.Fprintf(notes, "warning: %v\n", err)
	}
}
