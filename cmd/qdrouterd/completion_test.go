package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tools/cli"
)

func TestCompletionScripts(t *testing.T) {
	for _, shell := range cli.Shells {
		script, stderr, code := runToExit(t, "--completion", shell)
		if code != 0 || !strings.Contains(script, "qdrouterd") {
			t.Fatalf("%s: status %d, stderr %q, stdout %q", shell, code, stderr, script)
		}
		if _, err := exec.LookPath(shell); err != nil {
			continue
		}
		check := exec.Command(shell, "-n")
		check.Stdin = strings.NewReader(script)
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("%s -n: %v\n%s", shell, err, out)
		}
	}
	if _, stderr, code := runToExit(t, "--completion=csh"); code != 1 || !strings.Contains(stderr, `no completion for "csh"`) {
		t.Errorf("csh: status %d, stderr %q; want 1 and an error", code, stderr)
	}
}

func TestCompletionDescribesEveryOption(t *testing.T) {
	candidates, _, _ := runToExit(t, "__complete", "--")
	for _, o := range new(command).options() {
		if o.description() == o.long || !strings.Contains(candidates, "--"+o.long+"\t"+o.description()+"\n") {
			t.Errorf("option %s is missing or not described in:\n%s", o.long, candidates)
		}
	}
}

// The script leaves file names to the shell if the directive is 0, cobra's default.
func TestCompletionOffersFiles(t *testing.T) {
	for _, option := range []string{"-c", "--config", "--include", "--pidfile"} {
		if out, _, _ := runToExit(t, "__complete", option, "main_t"); out != ":0\n" {
			t.Errorf("%s: %q, want only the default directive", option, out)
		}
	}
	if script, _, _ := runToExit(t, "--completion=bash"); !strings.Contains(script, "complete -o default") {
		t.Error("the bash script does not fall back to file names")
	}
}

// The bash script, run against the real program, completes the last word of a line.
func TestBashCompletes(t *testing.T) {
	testsize.Long(t) // needs bash
	script, _, _ := runToExit(t, "--completion=bash")
	for _, tt := range []struct{ line, want string }{
		{"qdrouterd --c", "--config --console-port --check --completion"},
		{"qdrouterd --completion z", "zsh"},
		{"qdrouterd --completion=f", "fish"},
		{"qdrouterd -d --pid", "--pidfile"},
		{"qdrouterd -U root", "root"},
	} {
		// COMP_TYPE 37 is menu completion, for which the script omits descriptions.
		cmd := exec.Command("bash", "--norc", "--noprofile", "-c", script+`
PATH=$2:$PATH COMP_LINE=$1 COMP_POINT=${#1} COMP_TYPE=37
__start_qdrouterd
echo "${COMPREPLY[*]}"`, "bash", tt.line, filepath.Dir(binary))
		out, err := cmd.Output()
		if got := strings.TrimSpace(string(out)); err != nil || got != tt.want {
			t.Errorf("%s: %q, %v; want %q", tt.line, got, err, tt.want)
		}
	}
}
