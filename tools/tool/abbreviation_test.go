package tool

import (
	"io"
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

// Each option lacks its value, so the error names the option that the abbreviation has selected.
func TestLaterOptionsLeaveAbbreviationsAlone(t *testing.T) {
	for _, c := range []struct {
		command            *cli.Command
		abbreviation, want string
	}{
		{Qdstat("test"), "--wa", "--watch"},
		{Qdreplicate("test"), "--r", "--resume"},
	} {
		var errs strings.Builder
		c.command.Main([]string{c.abbreviation}, cli.Streams{Out: io.Discard, Err: &errs})
		if want := "argument " + c.want + ":"; !strings.Contains(errs.String(), want) {
			t.Errorf("%s: got %q, want %q", c.abbreviation, &errs, want)
		}
	}
}
