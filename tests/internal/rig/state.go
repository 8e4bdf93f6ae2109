package rig

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// sharedState is the directory that RunWithOwnState has made.
var sharedState string

// RunWithOwnState runs the tests of m and returns the exit status. The routers that they start, directly or through a shell, have a state
// directory that it removes afterwards. [Main] includes it.
func RunWithOwnState(m *testing.M) int {
	dir, err := os.MkdirTemp("", "qdrouter-state-")
	if err == nil {
		defer os.RemoveAll(dir)
		sharedState = dir
		err = os.Setenv("STATE_DIRECTORY", dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "creating the routers' state directory:", err)
		return 1
	}
	return m.Run()
}

// giveOwnState gives a router a state directory for the folder of its configuration file. A restarted router
// thus finds its default store, and routers with the same id in other tests do not.
func giveOwnState(cmd *exec.Cmd) {
	i := slices.Index(cmd.Args, "-c")
	if i < 0 || i+1 == len(cmd.Args) || !slices.Contains(cmd.Environ(), "STATE_DIRECTORY="+sharedState) {
		return
	}
	folder := sha256.Sum256([]byte(filepath.Dir(filepath.Join(cmd.Dir, cmd.Args[i+1]))))
	last := slices.DeleteFunc(cmd.Environ(), func(s string) bool { return s == "STATE_DIRECTORY="+sharedState })
	cmd.Env = append([]string{fmt.Sprintf("STATE_DIRECTORY=%s/%x", sharedState, folder[:8])}, last...) // a test's own setting wins
}
