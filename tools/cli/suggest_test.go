package cli

import (
	"strings"
	"testing"

	"qdrouter/management/client"
)

func TestMisspelledOptionGetsASuggestion(t *testing.T) {
	const short = "usage: tool [options]; --help lists them\n"
	for _, tt := range []struct {
		args      string
		arguments bool
		result    error // of Run
		status    int
		errs      string
	}{
		{"--generl", false, nil, 2, short + "tool: error: unrecognized arguments: --generl\nDid you mean --general instead of --generl?\n"},
		{"-stdin", false, nil, 2, short + "tool: error: unrecognized arguments: -stdin\nDid you mean --stdin instead of -stdin?\n"},
		{"--bar", false, nil, 2, testUsage + "tool: error: unrecognized arguments: --bar\n"},
		{"x --nmae y", true, UsageError("no"), 2, short + "tool: error: no\nDid you mean --name instead of --nmae?\n"},
		{"x --nmae y", true, client.Failf("ValueError", "no"), 1, "Did you mean --name instead of --nmae?\n"},
		{"x --ssl-pasword=secret", true, nil, 0, "Did you mean --ssl-password instead of --ssl-pasword?\n"},
		{"x -- --nmae", true, nil, 0, ""},
		{"x --name=--nmae", true, nil, 0, ""},
		{"--nmae --help", true, nil, 0, "Did you mean --name instead of --nmae?\n"},
	} {
		status, _, errs := runMain(t, tt.arguments, func([]string) error { return tt.result }, strings.Fields(tt.args)...)
		if status != tt.status || errs != tt.errs {
			t.Errorf("%s: status %d, stderr %q; want %d, %q", tt.args, status, errs, tt.status, tt.errs)
		}
	}
}
