package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// Daemonizing takes three processes, which run this program with the same
// arguments (CFG A20, A24):
//
//	parent   waits on the status pipe, prints any error from it, exits
//	leader   starts a session, then the daemon, exits
//	daemon   is not a session leader, so it cannot acquire a terminal
//
// The environment variable stageVar gives the last two their role; descriptor
// 3 is their end of the pipe. The daemon writes `ok` there once its configuration
// is applied (CFG A16), or else the reason for the failure.
const (
	stageVar    = "QDROUTERD_DAEMON_STAGE"
	stageLeader = "leader"
	stageDaemon = "daemon"
	reportFD    = 3
)

func (c *command) runDaemon() int {
	stage := os.Getenv(stageVar)
	if stage == "" {
		return c.daemonParent()
	}
	report := os.NewFile(reportFD, "report")
	fail := func(err error) int {
		fmt.Fprintf(report, "%s: %v\n", c.argv0, err)
		return 1
	}
	if stage == stageLeader {
		if err := spawnStage(stageDaemon, report, nil); err != nil {
			return fail(err)
		}
		return 0
	}
	os.Unsetenv(stageVar)
	syscall.CloseOnExec(reportFD)
	if err := c.prepareDaemon(); err != nil {
		return fail(err)
	}
	return c.run(report)
}

// daemonParent starts the daemon, waits for its start-up result, and returns the parent's exit status.
func (c *command) daemonParent() int {
	r, w, err := os.Pipe()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.argv0, err)
		return 1
	}
	err = spawnStage(stageLeader, w, &syscall.SysProcAttr{Setsid: true})
	w.Close()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.argv0, err)
		return 1
	}
	result, err := io.ReadAll(r) // ends when the daemon has closed its end
	switch {
	case err != nil:
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.argv0, err)
		return 1
	case string(result) == "ok":
		return 0
	case len(result) == 0:
		fmt.Fprintf(os.Stderr, "%s: the daemon exited during start-up\n", c.argv0)
		return 1
	}
	os.Stderr.Write(result)
	return 1
}

// spawnStage starts this program again as the given stage. The new process inherits only report; its standard streams are the null
// device.
func spawnStage(stage string, report *os.File, attr *syscall.SysProcAttr) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Cmd{
		Path:        self,
		Args:        os.Args,
		Env:         append(os.Environ(), stageVar+"="+stage),
		ExtraFiles:  []*os.File{report},
		SysProcAttr: attr,
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if stage != stageLeader {
		return cmd.Process.Release()
	}
	if err := cmd.Wait(); !errors.As(err, new(*exec.ExitError)) {
		return err
	}
	return nil // the leader has written its error to the pipe
}

// prepareDaemon sets the umask, working directory, pid file and user, in the order of CFG A20. The pid file is written before the
// configuration is read, and is never removed (CFG A21).
func (c *command) prepareDaemon() error {
	syscall.Umask(0o022) // CFG A23
	for path, given := range map[*string]bool{&c.config: c.configGiven, &c.pidfile: c.pidfile != ""} {
		if !given {
			continue
		}
		absolute, err := filepath.Abs(*path)
		if err != nil {
			return err
		}
		*path = absolute
	}
	if err := os.Chdir("/"); err != nil {
		return err
	}
	if c.pidfile != "" {
		if err := os.WriteFile(c.pidfile, fmt.Appendf(nil, "%d\n", os.Getpid()), 0o644); err != nil {
			return fmt.Errorf("Can't write pidfile: %w", err) //lint:ignore ST1005 text of 1.19
		}
	}
	if c.user != "" {
		return switchUser(c.user)
	}
	return nil
}

// switchUser sets the user ID and, when running as root, the user's groups (CFG A22).
func switchUser(name string) error {
	u, err := user.Lookup(name)
	if err != nil {
		return fmt.Errorf("Can't look up user %s: %w", name, err) //lint:ignore ST1005 text of 1.19
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return err
	}
	isSameUser := uid == os.Geteuid()
	if os.Geteuid() == 0 {
		if err := joinGroups(u); err != nil {
			return fmt.Errorf("Can't set groups for user %s: %w", name, err) //lint:ignore ST1005 text of 1.19
		}
	}
	if err := syscall.Setuid(uid); err != nil {
		return fmt.Errorf("Can't set user ID for user %s: %w", name, err) //lint:ignore ST1005 text of 1.19
	}
	if !isSameUser { // the default state directory must be the new user's
		return errors.Join(os.Setenv("HOME", u.HomeDir), os.Unsetenv("XDG_STATE_HOME"))
	}
	return nil
}

func joinGroups(u *user.User) error {
	primary, err := strconv.Atoi(u.Gid)
	if err != nil {
		return err
	}
	ids, err := u.GroupIds()
	if err != nil {
		return err
	}
	var groups []int
	for _, id := range ids {
		gid, err := strconv.Atoi(id)
		if err != nil {
			return err
		}
		groups = append(groups, gid)
	}
	if err := syscall.Setgroups(groups); err != nil {
		return err
	}
	return syscall.Setgid(primary)
}
