package safetext

import (
	"fmt"
	"regexp"
	"strings"
)

// A Command is a command line that is suggested to an operator. It is built from words, and a POSIX shell that reads its text passes
// exactly these words to the program. The text is printable ASCII that the escaping and redaction of logs, terminals, CSV and the
// console leave unchanged, so it may be part of a longer text. The zero value is no command.
type Command struct {
	program string
	args    string // quoted, each after a space
	hasNUL  bool
}

// NewCommand returns a command with fixed arguments. Add names with Option, because a program takes a word that starts with "-" for
// an option.
func NewCommand(program string, words ...string) Command {
	return Command{program: program}.Words(words...)
}

// Words returns c with further arguments.
func (c Command) Words(words ...string) Command {
	for _, word := range words {
		c.args += " " + shellWord(word)
		c.hasNUL = c.hasNUL || strings.Contains(word, "\x00")
	}
	return c
}

// Option returns c with a further option and its value.
func (c Command) Option(name, value string) Command {
	if strings.HasPrefix(value, "-") {
		return c.Words(name + "=" + value)
	}
	return c.Words(name, value)
}

// FirstOption is like Option, but puts the option before the other arguments.
func (c Command) FirstOption(name, value string) Command {
	first := Command{program: c.program, hasNUL: c.hasNUL}.Option(name, value)
	first.args += c.args
	return first
}

// String returns the command line. A shell would drop a NUL and so name another object, so such a command becomes a comment.
func (c Command) String() string {
	if c.hasNUL {
		return "# " + c.program + " cannot be given this name, because it contains a NUL character"
	}
	return c.program + c.args
}

var (
	plainWord = regexp.MustCompile(`^[\w./:@,+-][\w./:@,+=-]*$`)
	// fragileText matches what quotes do not protect: a line editor takes bytes outside printable ASCII for keys, a browser
	// collapses spaces, and CSV output marks a cell that resembles a formula.
	fragileText = regexp.MustCompile(`[^ -~]|  |,(\W|$)`)
)

// shellWord quotes a word for any POSIX shell. $'...' is not used, because dash lacks it.
func shellWord(word string) string {
	switch {
	case fragileText.MatchString(word) || RedactURLs(word) != word:
		return printfWord(word)
	case plainWord.MatchString(word):
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// printfWord writes a word as the output of printf, with octal escapes. A command substitution drops trailing newlines, so these are
// taken from IFS, which every shell starts with as space, tab and newline.
func printfWord(word string) string {
	const literal = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./-"
	body := strings.TrimRight(word, "\n")
	var format []byte
	for i, c := range []byte(body) {
		if strings.IndexByte(literal, c) >= 0 && (i > 0 || c != '-') {
			format = append(format, c)
		} else {
			format = fmt.Appendf(format, `\%03o`, c)
		}
	}
	return `"$(printf '` + string(format) + `')` + strings.Repeat("${IFS#??}", len(word)-len(body)) + `"`
}
