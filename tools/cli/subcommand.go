package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// A Subcommand describes an operation that the first argument of a command selects. It shapes the
// help, the usage, the completions and the abbreviations, and does not restrict the command line.
type Subcommand struct {
	Name     string // in lower case; the command line may have any case
	Synopsis string // what follows the name in the usage
	Summary  string // complete sentences
	Example  string // what follows the program's name

	// Options are the long names of the operation's options. An option that no subcommand lists
	// applies to all of them.
	Options  []string
	Meanings map[string]string // by option: the usage text, where it differs from the flag's
	Keywords []Keyword
}

// A Keyword is an argument of the form NAME=VALUE.
type Keyword struct{ Name, Value, Usage string }

// subcommand returns the subcommand with that name, or nil.
func (c *Command) subcommand(name string) *Subcommand {
	for i := range c.Subcommands {
		if strings.EqualFold(c.Subcommands[i].Name, name) {
			return &c.Subcommands[i]
		}
	}
	return nil
}

// selectedSubcommand returns the subcommand that the first argument of a command line names, or nil.
// The meaning of an abbreviation before that argument depends on the subcommand, so each word that
// names one is tried in turn.
func (c *Command) selectedSubcommand(groups []Group, args []string) *Subcommand {
	for i, word := range args {
		if sub := c.subcommand(word); sub != nil {
			words, _ := classifyArgs(groups, c.optionsOf(sub), args[:i+1]) // an ambiguous option has its own error
			if firstArgument(words) == i {
				return sub
			}
		}
	}
	return nil
}

// firstArgument returns the index of the first argument that is not an option's value, or -1.
func firstArgument(words []token) int {
	for i := 0; i < len(words); i++ {
		switch w := words[i]; {
		case w.kind == tokenArgument:
			return i
		case w.kind == tokenOption && !takesNoValue(w.flag) && !w.hasValue:
			i++
		}
	}
	return -1
}

// optionsOf returns the filter for the options that sub takes, or for all options if sub is nil.
func (c *Command) optionsOf(sub *Subcommand) optionFilter {
	return func(flag *pflag.Flag) bool { return sub == nil || c.isOptionOf(sub, flag) }
}

// isOptionOf reports whether sub lists an option, or no subcommand does.
func (c *Command) isOptionOf(sub *Subcommand, flag *pflag.Flag) bool {
	lists := func(s Subcommand) bool { return slices.Contains(s.Options, flag.Name) }
	return lists(*sub) || !slices.ContainsFunc(c.Subcommands, lists)
}

// program returns the command's name without the placeholder for the subcommand.
func (c *Command) program() string {
	name, _, _ := strings.Cut(c.Name, " ")
	return name
}

// subcommandUsage returns the synopsis of a subcommand, including its final newline.
func (c *Command) subcommandUsage(sub *Subcommand) string {
	return strings.Join(strings.Fields(fmt.Sprintf("usage: %s %s %s [options]", c.program(), sub.Name, sub.Synopsis)), " ") + "\n"
}

// Help returns the text of --help for a subcommand, or for the whole command if there is no
// subcommand with that name.
func (c *Command) Help(subcommand string) string {
	groups, _ := c.allGroups()
	sub := c.subcommand(subcommand)
	if sub == nil {
		return helpLayout{name: c.Name, intro: c.Intro, groups: groups}.help()
	}
	var b strings.Builder
	b.WriteString(c.subcommandUsage(sub) + "\n")
	writeWrapped(&b, "", sub.Summary)
	if len(sub.Keywords) > 0 {
		b.WriteString("\nArguments:\n")
	}
	for _, k := range sub.Keywords {
		writeEntry(&b, "  "+k.Name+"="+k.Value, k.Usage)
	}
	own := NewFlags()
	for _, name := range sub.Options {
		flag := *lookupLong(groups, anyOption, name)[0]
		flag.Usage = cmp.Or(sub.Meanings[name], flag.Usage)
		own.AddFlag(&flag)
	}
	if own.HasFlags() {
		b.WriteString("\nOptions:\n")
		writeFlags(&b, own)
	}
	fmt.Fprintf(&b, "\nExample:\n  %s %s\n\nFor -b and the other connection options, see %[1]s --help.\n", c.program(), sub.Example)
	return b.String()
}
