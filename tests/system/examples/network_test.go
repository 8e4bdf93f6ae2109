package examples

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// runDemo runs an example's demo on free ports (see [rig.CopyExample]) and returns its output.
func runDemo(t *testing.T, name string) string {
	t.Helper()
	rig.NeedProton(t)
	out, err := demoCommand(name, rig.CopyExample(t, name, nil)).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if lines := strings.Split(strings.TrimSpace(string(out)), "\n"); !strings.HasPrefix(lines[len(lines)-1], "ok      routers checked") {
		t.Errorf("the demo does not end with qdstat --doctor\n%s", out)
	}
	return string(out)
}

// demoCommand returns the command that runs an example's demo with the configuration files in the directory conf.
func demoCommand(name, conf string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(rig.Root(), "examples", name, "demo.sh"), conf)
	cmd.Env = append(os.Environ(), "BROKER=rabbitmq", "QDROUTER_BIN="+rig.ProgramDir())
	return cmd
}

// checkTenMessages checks that a demo's output shows the ten messages confirmed, and each of them received, the given number of
// times.
func checkTenMessages(t *testing.T, out string, times int) {
	t.Helper()
	if k := strings.Count(out, "10 messages confirmed"); k != times {
		t.Errorf("ten messages were confirmed %d times, want %d\n%s", k, times, out)
	}
	for i := 1; i <= 10; i++ {
		if k := regexp.MustCompile(fmt.Sprintf(`(?m)^message %d$`, i)).FindAllString(out, -1); len(k) != times {
			t.Errorf("message %d was received %d times, want %d\n%s", i, len(k), times, out)
		}
	}
}

// wantRows matches the table rows that contain text, in order, against regular expressions for whole rows.
func wantRows(t *testing.T, out, text string, want ...string) {
	t.Helper()
	rows := testnet.RowsWith(out, text)
	if len(rows) != len(want) {
		t.Fatalf("%d rows show %s, want %d\n%s", len(rows), text, len(want), out)
	}
	for i, row := range rows {
		if !regexp.MustCompile("^" + want[i] + "$").MatchString(row) {
			t.Errorf("row %d of %s is\n%s\nwant\n%s", i, text, row, want[i])
		}
	}
}

// The path redundancy example works as its README says.
func TestPathRedundancyExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "path-redundancy")
	checkTenMessages(t, out, 2)
	if k := strings.Count(out, "my_address"); k < 2 {
		t.Errorf("qdstat -a shows the address %d times, want 2\n%s", k, out)
	}
}

// The edge router example works as its README says: the site has two uplinks, and fails over to the remaining one.
func TestEdgeExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "edge")
	checkTenMessages(t, out, 2)
	rows := testnet.RowsWith(out, "edge")
	if len(rows) < 3 || len(rows) > 4 { // the dead uplink may still be listed for a few milliseconds
		t.Fatalf("%d uplinks are shown, want two and then the one that is left\n%s", len(rows), out)
	}
	used := map[string]bool{}
	for _, row := range rows {
		if cells := strings.Fields(row); cells[len(cells)-1] == "yes" {
			used[cells[2]] = true
		}
	}
	if len(used) != 2 {
		t.Errorf("the site used %v, want first one and then the other\n%s", used, out)
	}
}

// A demo whose output is closed early ("make demo | head") still exits, and leaves no router or file behind.
func TestDemoWithClosedOutput(t *testing.T) {
	t.Parallel()
	cmd := demoCommand("path-redundancy", rig.CopyExample(t, "path-redundancy", nil))
	temp := t.TempDir()
	cmd.Env = append(cmd.Env, "TMPDIR="+temp)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
	out.Close()
	if err := cmd.Wait(); err == nil {
		t.Error("the demo exited with status 0, want a failure")
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("the demo leaves %v, %v", left, err)
	}
}

// A demo whose port is in use reports that at once.
func TestDemoPortTaken(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	out, err := demoCommand("path-redundancy", rig.CopyExample(t, "path-redundancy", map[string]string{"6000": port})).CombinedOutput()
	if want := ln.Addr().String() + " is taken: is another demo running?\n"; err == nil || string(out) != want {
		t.Errorf("%v\n%s\nwant %s", err, out, want)
	}
}

// The routers of a demo keep their state files in its temporary directory, so that the next demo knows nothing of its queues.
func TestDemoLeavesNoStateFile(t *testing.T) {
	t.Parallel()
	state := t.TempDir()
	cmd := exec.Command("sh", "-ec", `here=$1; . "$here/../lib.sh"; sh -c 'test "$STATE_DIRECTORY" = "$0"' "$work"`, "sh", filepath.Join(rig.Root(), "examples", "cluster"))
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+state)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("a demo's routers do not get its temporary directory: %v\n%s", err, out)
	}
}

// The routers of tests write no state file in the user's directory, and find theirs after a restart.
func TestRestartedTestRouterFindsItsStateFile(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B", testnet.Options{Processes: true, PerRouter: map[string]string{"A": testnet.ConfSection("queue", "name: q")}})
	path := fmt.Sprint(n.Query("B", "router", "stateFile")[0]["stateFile"])
	if !strings.HasPrefix(path, os.TempDir()) {
		t.Errorf("the state file is %s, want a temporary one", path)
	}
	n.Stop("B")
	n.Start("B")
	if again := n.Query("B", "router", "stateFile")[0]["stateFile"]; again != path {
		t.Errorf("after a restart, the state file is %s, want %s", again, path)
	}
}
