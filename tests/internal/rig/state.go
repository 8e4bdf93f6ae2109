package rig

import (
	"fmt"
	"os"
	"testing"
)

// RunWithOwnState runs the tests of m and returns the exit status. The routers that they start, directly or through a shell, keep their
// state files in a directory that it removes afterwards. A file's name depends on the path of the router's configuration, so a restarted
// router finds its file, and tests with their own temporary directories share none. [Main] includes it.
func RunWithOwnState(m *testing.M) int {
	dir, err := os.MkdirTemp("", "qdrouter-state-")
	if err == nil {
		defer os.RemoveAll(dir)
		err = os.Setenv("STATE_DIRECTORY", dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "creating the routers' state directory:", err)
		return 1
	}
	return m.Run()
}
