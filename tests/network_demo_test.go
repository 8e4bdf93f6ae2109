package tests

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
)

// demo runs an example as it is, but for the ports: those of the listeners for
// clients, 6000 to 6002, are left to the system, and others, which somebody has
// to know before they are there, are ones that are free. It returns what the
// demo prints.
func demo(t *testing.T, name string) string {
	t.Helper()
	rig.NeedProton(t)
	out, err := demoCommand(name, rig.CopyExample(t, name, nil)).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// demoCommand is the demo of an example with the configuration files of a folder.
func demoCommand(name, conf string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(rig.Root(), "examples", name, "demo.sh"), conf)
	cmd.Env = append(os.Environ(), "BROKER=rabbitmq", "QDROUTER_BIN="+filepath.Dir(rig.Program("qdrouterd")))
	return cmd
}

// passed checks that ten messages were confirmed, and each of them received,
// so many times.
func passed(t *testing.T, out string, times int) {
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

// tables returns the cells of the rows of a demo's reports that have text in
// them, each row with one blank between its cells.
func tables(out, text string) (rows []string) {
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); strings.HasPrefix(line, "  ") && strings.Contains(line, " "+text+" ") {
			rows = append(rows, strings.Join(fields, " "))
		}
	}
	return rows
}

// wantRows compares the rows of a demo's reports, from the first on, with
// expressions for whole rows.
func wantRows(t *testing.T, out, text string, want ...string) {
	t.Helper()
	rows := tables(out, text)
	if len(rows) != len(want) {
		t.Fatalf("%d rows show %s, want %d\n%s", len(rows), text, len(want), out)
	}
	for i, row := range rows {
		if !regexp.MustCompile("^" + want[i] + "$").MatchString(row) {
			t.Errorf("row %d of %s is\n%s\nwant\n%s", i, text, row, want[i])
		}
	}
}

// The example of path redundancy does what its README says, here on ports the
// system chooses.
func TestPathRedundancyExample(t *testing.T) {
	t.Parallel()
	out := demo(t, "path-redundancy")
	passed(t, out, 2)
	if k := strings.Count(out, "my_address"); k < 2 {
		t.Errorf("qdstat -a shows the address %d times, want 2\n%s", k, out)
	}
}

// The example of an edge router does what its README says: the site has two uplinks, and goes on through
// the one that is left.
func TestEdgeExample(t *testing.T) {
	t.Parallel()
	out := demo(t, "edge")
	passed(t, out, 2)
	rows := tables(out, "edge")
	if len(rows) < 3 || len(rows) > 4 { // whether the dead one is still shown is a matter of milliseconds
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

// A demo of which only the beginning is read ("make demo | head") ends all the same, and
// leaves no router and no file behind.
func TestDemoNobodyReadsOn(t *testing.T) {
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
		t.Error("the demo says that all went well")
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("the demo leaves %v, %v", left, err)
	}
}

// A demo whose port is taken says so, and at once.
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
