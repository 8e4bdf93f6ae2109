//go:build interop

package interop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// The Java program of docs/reference/details/client-programs.md works with that page's certificates, user, trust store and router.
func TestJavaProgramOfClientExamples(t *testing.T) {
	t.Parallel()
	dir, port := t.TempDir(), fmt.Sprint(freeport.Get(t))
	page := strings.ReplaceAll(rig.ReadFile(t, "docs/reference/details/client-programs.md"), "5671", port)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	run := func(name string, args ...string) string {
		t.Helper()
		var stderr strings.Builder
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		cmd.Env = append(os.Environ(), "PATH="+rig.ProgramDir()+":"+os.Getenv("PATH"))
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
		}
		return string(out)
	}
	run("bash", "-euc", rig.FencedBlocks(page, "sh")[0]+regexp.MustCompile(`(?m)^    keytool .*`).FindString(page))
	for name, language := range map[string]string{"router.conf": "conf", "Request.java": "java"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(rig.FencedBlocks(page, language)[0]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command(rig.Program("qdrouterd"), "-c", "router.conf")
	cmd.Dir = dir
	router := rig.Run(t, cmd)
	rig.Eventually(t, time.Minute, func() bool { return strings.Contains(strings.Join(router.Log(), "\n"), "Listening on") },
		func() string { return "the router does not listen" })
	libraries := filepath.Join(rig.Root(), "tests/interop/target/lib/*")
	if got, want := run("java", "-cp", libraries, "Request.java"), "HELLO FROM JAVA\n"; got != want {
		t.Errorf("the program prints %q, want %q", got, want)
	}
}
