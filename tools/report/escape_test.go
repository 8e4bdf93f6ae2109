package report

import (
	"strings"
	"testing"
)

// A line may have a name both as text and in a suggested command.
func TestEscapingKeepsTheQuotesOfACommand(t *testing.T) {
	for _, name := range []string{"a$(b)", "it's $(b)", `"a" \ $(b)`, "a\t$(b)", "\"\"\t$(b)'", "a\nb\n", "\x1b[2J", "\xff"} {
		command := connectedRouter.forgetCommand(name).String()
		if line := escapeInvisible("\"the\tbroker\" '" + name + "' is offline: " + command); !strings.HasSuffix(line, command) {
			t.Errorf("the line %s does not end with %s", line, command)
		}
	}
}
