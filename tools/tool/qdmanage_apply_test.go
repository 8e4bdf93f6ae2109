package tool

import (
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

func TestApplyAsksWhileItsOutputIsPiped(t *testing.T) {
	for _, isTerminal := range []bool{true, false} {
		var out, question strings.Builder
		confirmed, err := newApplyOptions().confirm(t.Context(), cli.Streams{In: strings.NewReader("yes\n"), InTerminal: isTerminal, Out: &out, Err: &question})
		if confirmed != isTerminal || (err == nil) != isTerminal || strings.Contains(question.String(), "Apply?") != isTerminal || out.Len() > 0 {
			t.Errorf("stdin is a terminal: %v; confirmed %v, error %v, stdout %q, stderr %q", isTerminal, confirmed, err, &out, &question)
		}
	}
}
