package guard

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// commandsOf returns the commands that make would run in a fresh clone.
func commandsOf(t *testing.T, target string) string {
	t.Helper()
	cmd := exec.Command("make", "--dry-run", "--always-make", "--no-print-directory", target)
	cmd.Dir = rig.Root()
	cmd.Env = append(os.Environ(), "MAKEFLAGS=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func TestMakeTestInstallsNothing(t *testing.T) {
	installers := regexp.MustCompile(`\b(sudo|apt-get|install-packages|npm|pip|mvn|micromamba)\s|\.sh\b`)
	if commands := commandsOf(t, "test"); installers.MatchString(commands) {
		t.Errorf("make test runs %q:\n%s", installers.FindAllString(commands, -1), commands)
	}
	if !installers.MatchString(commandsOf(t, "clients")) {
		t.Errorf("%v does not match the commands of make clients", installers)
	}
}

func TestMakefileInstallsPackagesOnlyThroughTheScript(t *testing.T) {
	for _, line := range regexp.MustCompile(`.*\bapt(-get)? .*install.*`).FindAllString(rig.ReadFile(t, "Makefile"), -1) {
		t.Errorf("use $(INSTALL_PACKAGES), which leaves no service enabled:\n%s", line)
	}
}

// fakeDebian has the commands of a machine under $DPKG_ROOT. A file in running/ is a running service. As in Debian, installing a
// package enables its new services, and starts them unless a policy forbids it.
var fakeDebian = map[string]string{
	"apt-get": `[ "$1" = install ] || exit 0
		for unit in rabbitmq-server.service epmd.service epmd.socket; do
			[ ! -e installed/$unit ] || continue
			touch installed/$unit etc/systemd/system/multi-user.target.wants/$unit
			if [ ! -e usr/sbin/policy-rc.d ] || sh usr/sbin/policy-rc.d; then touch running/$unit; fi
		done
		touch etc/rc2.d/S01rabbitmq-server
		[ ! -e fail ]`,
	"systemctl":   `[ "$1" = stop ] && rm -f "running/$2"`,
	"update-rc.d": `[ "$2" = disable ] && rm "etc/rc2.d/S01$1"`,
	"invoke-rc.d": `[ "$3" = stop ] && rm -f "running/$2.service"`,
}

func TestInstallationLeavesServicesAsTheyWere(t *testing.T) {
	const wants = "etc/systemd/system/multi-user.target.wants"
	state := []string{wants, "etc/rc2.d", "running", "usr/sbin"}
	for name, files := range map[string][]string{
		"new machine":                      nil,
		"failed installation":              {"fail"},
		"policy that allows services":      {"usr/sbin/policy-rc.d"},
		"enabled services":                 {"installed/epmd.socket", wants + "/epmd.socket", "running/epmd.socket", "etc/rc2.d/S01ssh"},
		"service that was started by hand": {"installed/epmd.service", "running/epmd.service"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			for _, dir := range append([]string{"bin", "installed", "run/systemd/system"}, state...) {
				must(os.MkdirAll(filepath.Join(root, dir), 0o755))
			}
			for _, file := range files {
				must(os.WriteFile(filepath.Join(root, file), nil, 0o644))
			}
			for command, script := range fakeDebian {
				must(os.WriteFile(filepath.Join(root, "bin", command), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
			}
			// The PATH has nothing else, so that the script cannot reach this machine's package manager.
			for _, command := range []string{"chmod", "grep", "rm", "sh", "touch"} {
				path, err := exec.LookPath(command)
				must(err)
				must(os.Symlink(path, filepath.Join(root, "bin", command)))
			}
			list := func() (names []string) {
				for _, dir := range state {
					entries, err := os.ReadDir(filepath.Join(root, dir))
					must(err)
					for _, e := range entries {
						names = append(names, dir+"/"+e.Name())
					}
				}
				return names
			}

			want := list()
			cmd := exec.Command(filepath.Join(rig.Root(), ".ci", "install-packages.sh"), "rabbitmq-server")
			cmd.Dir, cmd.Env = root, []string{"DPKG_ROOT=" + root, "PATH=" + filepath.Join(root, "bin")}
			out, err := cmd.CombinedOutput()
			if fails := slices.Contains(files, "fail"); (err != nil) != fails || !strings.Contains(string(out), "Disabling rabbitmq-server") {
				t.Errorf("got error %v, want failure = %v and a report of the disabled services:\n%s", err, fails, out)
			}
			if got := list(); !slices.Equal(got, want) {
				t.Errorf("after the installation: %q, want %q\n%s", got, want, out)
			}
		})
	}
}
