package main

import (
	"strings"
	"testing"

	"qdrouter/tools/manage"
)

func TestEachOperationHasItsOwnHelp(t *testing.T) {
	for _, name := range manage.Names() {
		_, want, _ := run("help", name)
		if !strings.HasPrefix(want, "usage: qdmanage "+name+" ") || !strings.Contains(want, "Example:\n  qdmanage "+name) || strings.Count(want, "\n") > 40 {
			t.Errorf("help %s: want at most 40 lines, with the usage and an example, but got\n%s", name, want)
		}
		for _, args := range [][]string{{name, "--help"}, {"-h", name}, {"--name", "query", strings.ToUpper(name), "-h"}} {
			if status, out, errs := run(args...); status != 0 || out != want || errs != "" {
				t.Errorf("%q: status %d, stderr %q, stdout\n%s\nwant\n%s", args, status, errs, out, want)
			}
		}
	}
	if _, out, _ := run("purge", "--help"); !strings.Contains(out, "count=N") || !strings.Contains(out, "selector=TEXT") || strings.Contains(out, "--stdin") {
		t.Errorf("purge --help: want count= and selector=, and no --stdin, but got\n%s", out)
	}
}

func TestGeneralHelp(t *testing.T) {
	_, want, _ := run("--help")
	for _, args := range []string{"help", "HELP", "help --help", "frobnicate --help"} {
		if status, out, errs := run(strings.Fields(args)...); status != 0 || out != want || errs != "" {
			t.Errorf("%s: status %d, stderr %q, stdout\n%s\nwant the general help", args, status, errs, out)
		}
	}
}

// Each example passes the checks of the command line, and fails only at the invalid URL.
func TestExamplesAreAccepted(t *testing.T) {
	for _, operation := range manage.Subcommands() {
		words, quoted, _ := strings.Cut(operation.Example, `"`)
		args := append(strings.Fields(words), "-b", "host:nosuchservice")
		if quoted != "" {
			args = append(args, strings.TrimSuffix(quoted, `"`))
		}
		if status, out, errs := run(args...); status != 1 || out+errs != "ValueError: Not a valid port number or service name: 'nosuchservice'\n" {
			t.Errorf("%s: status %d, stdout %q, stderr %q; want only the error of the URL", operation.Example, status, out, errs)
		}
	}
}

func TestCompletionFollowsTheOperation(t *testing.T) {
	for _, tt := range []struct{ line, offered, omitted string }{
		{"", "purge", "count="},
		{"pur", "help", "count="},
		{"purge ", "selector=", "to="},
		{"-b x move --name q ", "to=", "origin="},
		{"purge --", "--name", "--stdin"},
		{"create --", "--stdin", "--identity"},
		{"receive --", "--bus", "--durable"},
		{"--", "--durable", "--pretend"},
		{"apply --", "--dry-run", "--durable"},
	} {
		_, out, _ := run(append([]string{"__completeNoDesc"}, strings.Split(tt.line, " ")...)...)
		if out = "\n" + out; !strings.Contains(out, "\n"+tt.offered+"\n") || strings.Contains(out, "\n"+tt.omitted+"\n") {
			t.Errorf("%q: want %s and not %s, but got%s", tt.line, tt.offered, tt.omitted, out)
		}
	}
}
