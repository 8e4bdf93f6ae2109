package cli

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/base/spelling"
)

// suggestOptions returns a line for each unknown option of a command line that resembles a known
// one. The lines omit the options' values, which may be passwords.
func suggestOptions(groups []Group, takes optionFilter, args []string) string {
	var names, lines []string
	for flag := range allFlags(groups) {
		names = append(names, flag.Name)
	}
	words, _ := classifyArgs(groups, takes, args) // an ambiguous option has its own error
	for _, w := range words {
		if w.kind != tokenUnknown {
			continue
		}
		typed, _, _ := strings.Cut(w.text, "=")
		name := strings.TrimLeft(typed, "-")
		// The limit is below that of spelling.Closest, because a tool has many short options.
		if meant := spelling.Within((len(name)+1)/3, name, names); meant != "" {
			lines = append(lines, fmt.Sprintf("Did you mean --%s instead of %s?\n", meant, safetext.Escape(typed)))
		}
	}
	return strings.Join(slices.Compact(lines), "")
}
