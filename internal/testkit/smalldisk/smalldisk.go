// Package smalldisk gives tests real file systems that are small enough to fill: tmpfs mounts in a private mount
// namespace.
//
//	func TestFullDisk(t *testing.T) {
//		if !smalldisk.Enter(t) {
//			return
//		}
//		disk := smalldisk.New(t, 64<<20)
//		...
//	}
package smalldisk

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
)

// insideVariable is set in the process that runs in the private namespace.
const insideVariable = "QDROUTER_TEST_PRIVATE_MOUNTS"

// Enter reports whether the test runs in a private mount namespace. If not, it runs the test again in a child process
// that has one, and takes over the child's result; the caller then returns. The test is skipped where such namespaces
// are unavailable, and under -short.
func Enter(t *testing.T) bool {
	t.Helper()
	if os.Getenv(insideVariable) != "" {
		return true
	}
	testsize.Long(t)
	if out, err := exec.Command("unshare", "-rm", "mount", "-t", "tmpfs", "tmpfs", t.TempDir()).CombinedOutput(); err != nil {
		t.Skipf("cannot mount a tmpfs in a private namespace: %v: %s", err, out)
	}
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := exec.Command("unshare", "-rm", self, "-test.v", "-test.run="+strings.Join(levels, "/"))
	if deadline, ok := t.Deadline(); ok { // the child times out first, so that its stack traces are shown
		child.Args = append(child.Args, fmt.Sprintf("-test.timeout=%v", time.Until(deadline)*9/10))
	}
	child.Env = append(os.Environ(), insideVariable+"=1")
	out, err := child.CombinedOutput()
	switch {
	case err == nil && bytes.Contains(out, []byte("--- SKIP: "+t.Name()+" ")):
		t.Skipf("%s", out)
	case err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")):
		t.Fatalf("in the private mount namespace: %v\n%s", err, out)
	}
	t.Logf("%s", out)
	return false
}

// A Disk is a file system that is unmounted at the end of its test.
type Disk struct {
	Dir string // the mount point
	t   testing.TB
}

// New mounts a file system of size bytes. [Enter] must have returned true.
func New(t testing.TB, size int64) *Disk {
	t.Helper()
	if os.Getenv(insideVariable) == "" {
		t.Fatal("smalldisk.New needs the private mount namespace of smalldisk.Enter")
	}
	d := &Disk{Dir: t.TempDir(), t: t}
	if err := mount(d.Dir, size); err != nil {
		t.Fatalf("mount %s: %v", d.Dir, err)
	}
	t.Cleanup(func() {
		if err := unmount(d.Dir); err != nil {
			t.Errorf("unmount %s: %v", d.Dir, err)
		}
	})
	return d
}

// Free returns the number of free bytes.
func (d *Disk) Free() int64 {
	d.t.Helper()
	var fs syscall.Statfs_t
	if err := syscall.Statfs(d.Dir, &fs); err != nil {
		d.t.Fatal(err)
	}
	return int64(fs.Bavail) * int64(fs.Bsize)
}

// Fill plays another program that uses up the disk: it grows a file until at most leave bytes are free.
func (d *Disk) Fill(leave int64) {
	d.t.Helper()
	f, err := os.OpenFile(d.filler(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		d.t.Fatal(err)
	}
	defer f.Close()
	chunk := make([]byte, 1<<20)
	for excess := d.Free() - leave; excess > 0; excess = d.Free() - leave {
		if _, err := f.Write(chunk[:min(excess, int64(len(chunk)))]); err != nil && !errors.Is(err, syscall.ENOSPC) {
			d.t.Fatal(err)
		}
	}
}

// Release deletes the file that Fill wrote.
func (d *Disk) Release() {
	d.t.Helper()
	if err := os.Remove(d.filler()); err != nil {
		d.t.Fatal(err)
	}
}

func (d *Disk) filler() string { return filepath.Join(d.Dir, "filler") }
