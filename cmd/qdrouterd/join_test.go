package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestJoinAppendsALineOfItsOwn(t *testing.T) {
	for before, want := range map[string]string{"": "site {", "# no line end": "# no line end\nsite {"} {
		shared := writeTempFile(t, "network.conf", before)
		out, err := os.OpenFile(shared, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer out.Close()
		cmd := exec.CommandContext(t.Context(), binary, "--join", "127.0.0.1:5702", "--hub-key", fmt.Sprintf("SHA256:%043d", 1), "--id", "shop1",
			"-c", filepath.Join(t.TempDir(), "shop1.conf"))
		cmd.Stdout = out
		err = cmd.Run()
		if got, _ := os.ReadFile(shared); err != nil || !strings.HasPrefix(string(got), want) {
			t.Errorf("error %v and the file %q, want it to start with %q", err, got, want)
		}
	}
}
