package main

import (
	"os"
	"path/filepath"
	"strings"
)

// defaultStateDir returns the directory for the state file of a router that has neither a stateDir nor a dataDir: the one that systemd
// provides, or else the user's. It is "" if there is none.
func defaultStateDir() string {
	if dir, _, _ := strings.Cut(os.Getenv("STATE_DIRECTORY"), ":"); dir != "" {
		return dir
	}
	if dir := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "qdrouter")
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, ".local", "state", "qdrouter")
	}
	return ""
}
