//go:build packages

// Package packages installs and runs the output of "make dist" as users do: in a clean Debian with systemd, and in a container. It
// needs root; "make test-packages" runs it.
package packages

import (
	"cmp"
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
	enter []string      // the prefix that runs a command on the machine
	root  string        // the repository's root on the machine
	limit time.Duration // for one script; patience if 0
}

// localMachine returns the machine that the test runs on.
func localMachine(t *testing.T) machine {
	return machine{t: t, enter: []string{"env"}, root: rig.Root()}
}

// boot starts a copy of the clean Debian, without a network, until the test ends.
func boot(t *testing.T) machine {
	t.Helper()
	root := filepath.Join(t.TempDir(), "root")
	localMachine(t).run("mkdir " + root + "; tar -xf tests/packages/debian.tar -C " + root)
	cmd := exec.Command("systemd-nspawn", "--boot", "--directory", root, "--machine", fmt.Sprint("qdrouter-", os.Getpid()),
		"--register=no", "--link-journal=no", "--private-network", "--bind-ro", rig.Root()+":/src")
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		cmd.Args = append(cmd.Args, "--keep-unit") // no systemd is running that could create a unit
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
		cmd.Process.Signal(syscall.SIGTERM) // shuts the machine down
		if err := cmd.Wait(); !up {
			t.Log(err, console.String())
		}
	})
	rig.Eventually(t, time.Minute, func() bool {
		first, _ := exec.Command("pgrep", "--parent", fmt.Sprint(cmd.Process.Pid), "--exact", "systemd").Output()
		m.enter = []string{"nsenter", "--all", "--target", strings.TrimSpace(string(first)), "env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root"}
		_, err := m.try("systemctl is-active multi-user.target")
		return err == nil
	}, func() string { return "Debian did not boot" })
	up = true
	m.run(`echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes; printf '[main]\nassumeyes=1\n' >/etc/dnf/dnf.conf`)
	return m
}

// compiling returns m with a time limit that suits a build with an empty cache on a busy machine.
func (m machine) compiling() machine {
	m.limit = 30 * time.Minute
	return m
}

func (m machine) try(script string) (string, error) {
	limit := cmp.Or(m.limit, patience)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.enter[0], m.enter[1:]...)
	cmd.Args = append(cmd.Args, "bash", "-euo", "pipefail", "-c", `cd "$0"; `+script, m.root)
	out, err := cmd.CombinedOutput()
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("timed out after %v", limit)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a script, which must succeed, and returns its output.
func (m machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// waitOutput waits until a script's output matches a regular expression.
func (m machine) waitOutput(script, want string) {
	m.t.Helper()
	out := ""
	rig.Eventually(m.t, 30*time.Second, func() bool {
		out, _ = m.try(script)
		return regexp.MustCompile(want).MatchString(out)
	}, func() string { return fmt.Sprintf("%s prints\n%s\nwant %s", script, out, want) })
}

// guideCommand returns the command of docs/start/install.md or docs/deploy/kubernetes.md that starts with begin.
func guideCommand(t *testing.T, begin string) string {
	t.Helper()
	command, _, _ := strings.Cut(localMachine(t).run("grep -h -m1 '^    "+begin+"' docs/start/install.md docs/deploy/kubernetes.md"), "#")
	return command
}
