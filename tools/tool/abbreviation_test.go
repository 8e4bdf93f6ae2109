package tool

import (
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

// The last option of each line lacks its value or has one too many, so the error names the option
// that the abbreviation has selected.
func TestAbbreviationSelectsAmongTheOptionsOfItsOperation(t *testing.T) {
	for _, c := range []struct {
		command    func(version string) *cli.Command
		line, want string
	}{
		{Qdmanage, "send x hi --d=1", "argument --durable:"},
		{Qdmanage, "send x hi --dur=1", "argument --durable:"},
		{Qdmanage, "--dura send bench --d=1", "argument --durable:"},
		{Qdmanage, "--name bench send x --d=1", "argument --durable:"},
		{Qdmanage, "receive x --cou", "argument --count:"},
		{Qdmanage, "receive x --j=1", "argument --json:"},
		{Qdmanage, "export --f", "argument --format:"},
		{Qdmanage, "export --u=1", "argument --unsaved:"},
		{Qdmanage, "apply f --d=1", "argument --dry-run:"},
		{Qdmanage, "bench --f=1", "argument --fanout:"},
		{Qdmanage, "bench --d", "--d could match --durable, --duration\n"},
		{Qdmanage, "query --unsa", "--unsaved is only for export"},

		// The abbreviations of Qpid Dispatch 1.19 keep their meaning, even where the option has no effect.
		{Qdmanage, "read --id", "argument --identity:"},
		{Qdmanage, "query --n", "argument --name:"},
		{Qdmanage, "read --pro", "argument --properties:"},
		{Qdmanage, "unknown-operation --r", "argument -r/--router:"},
		{Qdstat, "--all-r=1", "argument --all-routers:"},
		{Qdstat, "--g=1", "argument -g/--general:"},
		{Qdstat, "--linkroute=1", "argument --linkroutes:"},

		{Qdstat, "--wat", "argument --watch:"},
		{Qdstat, "--wa", "--wa could match --watch, --wait"},
		{Qdreplicate, "--re", "argument --resume:"},
		{Qdreplicate, "--r", "--r could match --resume, --router"},
	} {
		var out strings.Builder
		status := c.command("test").Main(strings.Fields(c.line), cli.Streams{Out: &out, Err: &out})
		if status != 2 || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: got status %d and %q, want 2 and %q", c.line, status, &out, c.want)
		}
	}
}
