package safetext

import (
	"regexp"
	"strings"
)

// A Command is a command line that is suggested to an operator. It is built from words, and a POSIX shell that reads its text passes
// exactly these words to the program. The escaping and redaction of logs, terminals, CSV and the console leave the text
// unchanged, so it may be part of a longer text. The zero value is no command.
type Command struct {
	program string
	args    string // quoted, each after a space
	hasGap  bool   // a word cannot be quoted, and args has a placeholder for it
}

// NewCommand returns a command with fixed arguments. Add names with Option, because a program takes a word that starts with "-" for
// an option.
func NewCommand(program string, words ...string) Command {
	return Command{program: program}.Words(words...)
}

// Words returns c with further arguments.
func (c Command) Words(words ...string) Command {
	for _, word := range words {
		if !isQuotable(word) {
			c.args, c.hasGap = c.args+" ...", true
		} else {
			c.args += " " + shellWord(word)
		}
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
	first := Command{program: c.program, hasGap: c.hasGap}.Option(name, value)
	first.args += c.args
	return first
}

// String returns the command line. A command with a word that quotes do not protect becomes a
// comment, because pasting it could name another object or run part of the name.
func (c Command) String() string {
	if c.hasGap {
		return "# " + c.program + c.args + " (incomplete: a name has characters that are not safe to paste)"
	}
	return c.program + c.args
}

var (
	plainWord = regexp.MustCompile(`^[\w./:@,+-][\w./:@,+=-]*$`)
	// fragileText matches what quotes do not protect: a line editor takes bytes outside printable ASCII for keys, a browser
	// collapses spaces, and CSV output marks a cell that resembles a formula.
	fragileText = regexp.MustCompile(`[^ -~]|  |,(\W|$)`)
	// ordinaryName matches a name in any script, without anything that a shell would interpret. A
	// line editor outside a UTF-8 locale may garble its letters, but cannot make a command of it.
	ordinaryName = regexp.MustCompile(`^(\pL\pM*|[\pN_./:@+=-])+$`)
)

// isQuotable reports whether a word is safe to paste in single quotes.
func isQuotable(word string) bool {
	return (!fragileText.MatchString(word) || ordinaryName.MatchString(word)) && Escape(word) == word && RedactURLs(word) == word
}

// shellWord quotes a word for any POSIX shell.
func shellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
