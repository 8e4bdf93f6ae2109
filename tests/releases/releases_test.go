//go:build releases

// Package releases runs the demos and client programs of each release, from the git history, against today's programs.
// A failure here is a break of compatibility. "make test-releases" runs it.
package releases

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

// A release is a row of the table in CHANGELOG.md, with its source.
type release struct{ version, commit, dir string }

var releases []release // newest first

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "qdrouter-releases-")
	if err == nil {
		releases, err = extractReleases(dir)
	}
	status := 1
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	} else {
		status = rig.Main(m)
	}
	os.RemoveAll(dir)
	os.Exit(status)
}

// extractReleases writes the source of each release to a directory below dir.
func extractReleases(dir string) (all []release, _ error) {
	changelog, err := os.ReadFile(filepath.Join(rig.Root(), "CHANGELOG.md"))
	if err != nil {
		return nil, err
	}
	for _, heading := range regexp.MustCompile(`(?m)^## (\d\S*)`).FindAllSubmatch(changelog, -1)[1:] { // the first is today's version
		r := release{version: string(heading[1]), dir: filepath.Join(dir, string(heading[1]))}
		row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(r.version) + " \\| `([0-9a-f]+)`").FindSubmatch(changelog)
		if row == nil {
			return nil, fmt.Errorf("the table in CHANGELOG.md lacks the commit of release %s", r.version)
		}
		r.commit = string(row[1])
		if out, err := exec.Command("git", "-C", rig.Root(), "archive", "--prefix", r.version+"/", "-o", r.dir+".tar", r.commit).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("cannot read release %s (commit %s): these tests need the full git history. In a shallow clone, run \"git fetch --unshallow\"\n%s%w",
				r.version, r.commit, out, err)
		}
		if out, err := exec.Command("tar", "-xf", r.dir+".tar", "-C", dir).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("unpacking release %s: %w\n%s", r.version, err, out)
		}
		all = append(all, r)
	}
	return all, nil
}

// forEachRelease runs a parallel subtest for each release.
func forEachRelease(t *testing.T, test func(*testing.T, release)) {
	t.Parallel()
	rig.NeedProton(t)
	for _, r := range releases {
		t.Run(r.version, func(t *testing.T) {
			t.Parallel()
			test(t, r)
		})
	}
}

// command returns a command that runs in the release's directory, and finds today's programs.
func (r release) command(t *testing.T, program string, args ...string) *exec.Cmd {
	limit := 10 * time.Minute
	if end, ok := t.Deadline(); ok { // the test's own timeout would leave the command running
		limit = min(limit, time.Until(end)-15*time.Second)
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.WaitDelay = r.dir, 10*time.Second
	cmd.Env = append(cmd.Environ(), "QDROUTER_BIN="+rig.ProgramDir(), "STATE_DIRECTORY="+t.TempDir())
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // a demo then stops its routers
	return cmd
}

// output runs a command that must succeed.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// link creates a symbolic link in the release's source.
func (r release) link(t *testing.T, name, target string) {
	t.Helper()
	if err := os.Symlink(target, filepath.Join(r.dir, name)); err != nil && !os.IsExist(err) {
		t.Fatal(err)
	}
}

// goTest runs tests of the release that are in dir, and returns their output. At least one must run.
func (r release) goTest(t *testing.T, dir string, args ...string) string {
	t.Helper()
	r.link(t, dir+"/qdrouter", r.dir) // 0.1.0 takes its root from a source position, which -trimpath makes relative
	out := output(t, r.command(t, "go", append([]string{"test", "-trimpath", "-vet=off", "-count=1", "-v"}, args...)...))
	if !strings.Contains(out, "--- PASS") {
		t.Errorf("no test has run:\n%s", out)
	}
	return out
}
