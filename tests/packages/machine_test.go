//go:build packages

// Package packages tries what "make dist" has made where users put it: in a clean Debian with a running systemd, and in a container.
// It needs root; "make test-packages" runs it.
package packages

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

const patience = 5 * time.Minute

// A machine runs scripts, in the root of the repository.
type machine struct {
	t     *testing.T
	enter []string // what a command begins with to run there
	root  string   // of the repository, there
}

// here is the machine that the test runs on.
func here(t *testing.T) machine { return machine{t, []string{"env"}, rig.Root()} }

// boot starts a copy of the clean Debian, without a network, until the test ends.
func boot(t *testing.T) machine {
	t.Helper()
	root := filepath.Join(t.TempDir(), "root")
	here(t).run("mkdir " + root + "; tar -xf tests/packages/debian.tar -C " + root)
	cmd := exec.Command("systemd-nspawn", "--boot", "--directory", root, "--machine", fmt.Sprint("qdrouter-", os.Getpid()),
		"--register=no", "--link-journal=no", "--private-network", "--bind-ro", rig.Root()+":/src")
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		cmd.Args = append(cmd.Args, "--keep-unit") // there is nobody to ask for one
	}
	var console strings.Builder
	cmd.Stdout, cmd.Stderr = &console, &console
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	m, up := machine{t: t, root: "/src"}, false
	t.Cleanup(func() {
		if t.Failed() && up {
			t.Log(m.try("journalctl --no-pager -n 40 -u qdrouterd"))
		}
		cmd.Process.Signal(syscall.SIGTERM) // which shuts it down
		if err := cmd.Wait(); !up {
			t.Log(err, console.String())
		}
	})
	rig.Eventually(t, time.Minute, func() bool {
		first, _ := exec.Command("pgrep", "--parent", fmt.Sprint(cmd.Process.Pid), "--exact", "systemd").Output()
		m.enter = []string{"nsenter", "--all", "--target", strings.TrimSpace(string(first)), "env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root"}
		_, err := m.try("systemctl is-active multi-user.target")
		return err == nil
	}, func() string { return "Debian does not start" })
	up = true
	m.run(`echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes; printf '[main]\nassumeyes=1\n' >/etc/dnf/dnf.conf`)
	return m
}

func (m machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.enter[0], m.enter[1:]...)
	cmd.Args = append(cmd.Args, "bash", "-euo", "pipefail", "-c", `cd "$0"; `+script, m.root)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs a script, which must end well, and returns what it prints.
func (m machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// shows waits until what a script prints matches an expression.
func (m machine) shows(script, want string) {
	m.t.Helper()
	out := ""
	rig.Eventually(m.t, 30*time.Second, func() bool {
		out, _ = m.try(script)
		return regexp.MustCompile(want).MatchString(out)
	}, func() string { return fmt.Sprintf("%s prints\n%s\nwant %s", script, out, want) })
}

// guide is the command of docs/install.md that begins so.
func guide(t *testing.T, begin string) string {
	t.Helper()
	command, _, _ := strings.Cut(here(t).run("grep -m1 '^    "+begin+"' docs/install.md"), "#")
	return command
}
