package tool

import (
	"errors"
	"strings"
	"testing"

	internalcli "qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
	"qdrouter/management/client/cli"
)

// A forwarded command has the output and exit status of the real one.
func TestForwardedCommandBehavesTheSame(t *testing.T) {
	for _, args := range [][]string{{"--help"}, {"--version"}, {"--nonsense"}, {"--json", "--csv"}} {
		var got, want strings.Builder
		gotStatus := Qdstat("1").Main(args, cli.Streams{Out: &got, Err: &got})
		wantStatus := tool.Qdstat("1").Main(args, internalcli.Streams{Out: &want, Err: &want})
		if gotStatus != wantStatus || got.String() != want.String() {
			t.Errorf("%q: status %d, %q; want %d, %q", args, gotStatus, &got, wantStatus, &want)
		}
	}
}

func TestRunReturnsTheExportedUsageError(t *testing.T) {
	err := Qdusers("").Run(t.Context(), nil, cli.Streams{})
	if _, ok := errors.AsType[cli.UsageError](err); !ok {
		t.Errorf("got %T, want a cli.UsageError", err)
	}
}
