package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// Chromium returns the path of Debian's Chromium.
func Chromium(t testing.TB) string {
	t.Helper()
	path, err := exec.LookPath("chromium")
	need(t, "chromium", err)
	return path
}

// Browse opens a page in headless Chromium until the test ends. The browser's log is shown if the test fails.
func Browse(t testing.TB, url string) {
	t.Helper()
	chromium := Chromium(t)
	args := []string{"--headless", "--disable-gpu", "--user-data-dir=" + t.TempDir(), "--enable-logging=stderr",
		// Keep the browser off the internet.
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(chromium, append(args, url)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = childAttributes(syscall.SIGKILL)
	cmd.SysProcAttr.Setpgid = true
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // kill the whole process group
		cmd.Wait()
		log.Close()
		if t.Failed() {
			said, _ := os.ReadFile(log.Name())
			t.Logf("log of the browser (its end):\n%s", said[max(0, len(said)-8192):])
		}
	})
}
