package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"qdrouter/internal/files/diskio"
)

// lockWait is how long to wait for an exiting process to unlock the directory, as in a restart.
const lockWait = 2 * time.Second

// ErrInUse matches the error for a directory that another process has locked.
var ErrInUse = errors.New("in use")

// LockDir locks dir until UnlockDir, and writes this process's id to the lock file. If another
// process holds the lock for longer than lockWait, it returns an error that names that process.
func LockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(lockWait); ; time.Sleep(20 * time.Millisecond) {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) || time.Now().After(deadline) {
			break
		}
	}
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = fmt.Errorf("%s is %w by %s", dir, ErrInUse, readLockHolder(f))
	}
	if err == nil {
		if err = writeLockHolder(f); diskio.IsNoSpace(err) {
			err = nil // the text only improves an error message
		}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// UnlockDir unlocks and closes a lock file. Closing alone would keep the lock while a child process
// that is starting shares the descriptor.
func UnlockDir(f *os.File) error {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // if this fails, closing unlocks
	return f.Close()
}

// writeLockHolder writes this process's id and name to the lock file.
func writeLockHolder(f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err := fmt.Fprintf(f, "process %d (%s)\n", os.Getpid(), filepath.Base(os.Args[0]))
	return err
}

// readLockHolder returns the text that writeLockHolder wrote, or "another process" if there is
// none.
func readLockHolder(f *os.File) string {
	text, _ := io.ReadAll(io.LimitReader(f, 200))
	if who := strings.TrimSpace(string(text)); who != "" {
		return who
	}
	return "another process"
}
