package safetext

import (
	"fmt"
	"strings"
)

// ShellWord quotes a name for a suggested command, so that a shell takes it as one literal word. The result has no invisible
// characters: a name with any is written as $'...'. A shell that lacks that syntax still takes it as one word.
func ShellWord(name string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:@,+"
	if name != "" && strings.Trim(name, plain) == "" {
		return name
	}
	if Escape(name) != name {
		word := []byte("$'")
		for _, c := range []byte(name) {
			if c < ' ' || c > '~' || c == '\'' || c == '\\' {
				word = fmt.Appendf(word, `\%03o`, c)
			} else {
				word = append(word, c)
			}
		}
		return string(word) + "'"
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}
