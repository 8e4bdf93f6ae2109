// Package cli makes a cobra command behave like qdstat and qdmanage of Qpid
// Dispatch 1.19, because scripts depend on that (MG 11.1, 11.5, 12):
//
//   - a long option may be abbreviated to any unique prefix;
//   - options added since 1.19 never make one of its abbreviations ambiguous;
//   - nor do the options of other operations than the chosen one;
//   - options and arguments may come in any order, and where arguments are
//     allowed an unknown option counts as an argument;
//   - a usage error prints the usage and 1.19's error text on stderr, and
//     exits with status 2;
//   - a misspelled option gets a suggestion on stderr, whatever the result;
//   - any other error is one line "Class: text" on stdout and status 1;
//   - an interrupt prints an empty line and exits with status 1.
//
// [Command.Main] parses in two steps: normalizeArgs rewrites the command line as
// full option names followed by "--" and the arguments, and cobra parses that.
package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"qdrouter/internal/base/release"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
)

// A Group is a set of options that the help text shows together.
type Group struct {
	Title     string // empty for general options
	Intro     string
	Exclusive bool           // at most one of them may be given
	Flags     *pflag.FlagSet // in the order of the help text
}

// NewFlags returns an empty set that keeps the order in which flags are added. A flag's usage text names the flag's value in back
// quotes.
func NewFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	return flags
}

// addedAnnotation marks a flag that 1.19 does not have.
const addedAnnotation = "added"

// MarkAdded marks flags that 1.19 does not have, so that they do not compete for its abbreviations.
func MarkAdded(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		// SetAnnotation fails only for an unknown flag, a mistake that the help text would reveal.
		_ = flags.SetAnnotation(name, addedAnnotation, nil)
	}
}

func isIn119(flag *pflag.Flag) bool {
	_, isAdded := flag.Annotations[addedAnnotation]
	return !isAdded
}

// A Command is one of the command-line tools.
type Command struct {
	Name      string // as printed in the usage and in errors
	Intro     string // help text that follows the usage
	Version   string
	Groups    []Group // all options except --help, --version and --completion
	Arguments bool    // whether positional arguments are allowed
	RawOutput bool    // Run writes terminal control sequences, and escapes untrusted text itself

	// Values and First are the candidates for shell completion: of option values by option name, and of the first argument. They do
	// not restrict the values that are accepted.
	Values map[string][]string
	First  []string

	Subcommands []Subcommand // the operations that have their own help

	// Run executes the command. If it returns a UsageError, the usage is printed and the exit status is 2.
	Run func(ctx context.Context, args []string, s Streams) error
}

// A UsageError is a mistake in the command line.
type UsageError string

func (e UsageError) Error() string { return string(e) }

// ErrFound is returned by a command that has found a problem and has already reported it. The exit status is 1, and nothing more is
// printed.
var ErrFound = errors.New("a problem was found")

// ErrDataLost is the error of a command that has produced its result, and has reported that data is or may be lost. The
// exit status is 3, and nothing more is printed.
var ErrDataLost = errors.New("data is lost")

// Exit statuses (MG 11.5).
const (
	exitOK       = 0
	exitError    = 1
	exitUsage    = 2
	exitDataLost = 3
)

// outputBufferSize is the size of the stdout buffer. A report may have several megabytes.
const outputBufferSize = 64 << 10

// Main runs the command with the arguments that follow the program's name, and returns the exit status. A failure to write the
// output is an error too, and is reported on stderr.
func (c *Command) Main(args []string, s Streams) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	out := bufio.NewWriterSize(s.Out, outputBufferSize)
	s.Out = escapingWriter{out, s.Out}
	if c.RawOutput {
		s.Out = out
	}
	status := c.execute(ctx, args, s, out)
	if err := out.Flush(); err != nil {
		fmt.Fprintf(s.Err, "%s: %s\n", client.Class(err), err)
		return exitError
	}
	return status
}

func (c *Command) execute(ctx context.Context, args []string, s Streams, out *bufio.Writer) int {
	groups, shell := c.allGroups()
	layout := helpLayout{name: c.Name, intro: c.Intro, groups: groups}
	sub := c.selectedSubcommand(groups, args)

	cmd := &cobra.Command{
		Use:           c.Name,
		Version:       c.Version,
		Args:          cobra.ArbitraryArgs,
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flag("completion").Changed {
				return WriteCompletionScript(cmd, *shell, out)
			}
			return c.Run(cmd.Context(), args, s)
		},
	}
	cmd.Flags().SortFlags = false
	for _, g := range layout.groups {
		cmd.Flags().AddFlagSet(g.Flags)
	}
	cmd.SetOut(out)
	cmd.SetErr(s.Err)
	cmd.SetVersionTemplate("{{.Version}}\n")
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		if sub != nil {
			io.WriteString(out, c.Help(sub.Name))
		} else {
			io.WriteString(out, layout.help())
		}
	})
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return flagError(err) })

	if IsCompletionRequest(args) {
		c.addCompletions(cmd, c.selectedSubcommand(groups, args[1:max(1, len(args)-1)])) // the last word is unfinished
		// Shells show usage texts verbatim, so remove the back quotes.
		cmd.Flags().VisitAll(func(flag *pflag.Flag) { _, flag.Usage = pflag.UnquoteUsage(flag) })
		cmd.SetArgs(args)
		if cmd.ExecuteContext(ctx) != nil {
			return exitError
		}
		return exitOK
	}
	exact, err := normalizeArgs(layout.groups, c.optionsOf(sub), c.Arguments, args)
	if err == nil {
		cmd.SetArgs(exact)
		err = cmd.ExecuteContext(ctx)
	}

	suggestions := suggestOptions(groups, c.optionsOf(sub), args)
	if suggestions != "" {
		defer io.WriteString(s.Err, suggestions) // after the error
	}
	var usage UsageError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		synopsis := layout.usage()
		if sub != nil {
			synopsis = c.subcommandUsage(sub)
		} else if suggestions != "" { // the full synopsis would bury them
			synopsis = "usage: " + c.Name + " [options]; --help lists them\n"
		}
		fmt.Fprintf(s.Err, "%s%s: error: %s\n", synopsis, c.Name, safetext.EscapeLines(safetext.Redact(usage.Error())))
		return exitUsage
	case errors.Is(err, ErrDataLost):
		return exitDataLost
	case errors.Is(err, ErrFound):
	case ctx.Err() != nil:
		fmt.Fprintln(out)
	default:
		fmt.Fprintf(out, "%s: %s\n", client.Class(err), safetext.EscapeLines(safetext.Redact(err.Error())))
	}
	return exitError
}

// allGroups returns the command's options, preceded by those common to all commands, and the variable that receives the value of
// --completion.
func (c *Command) allGroups() (groups []Group, shell *string) {
	general := NewFlags()
	general.BoolP("help", "h", false, "show this help message and exit")
	general.Bool("version", false, "show the version of this program and exit")
	shell = general.String("completion", "", "print the completion script for `SHELL`: "+strings.Join(Shells, ", "))
	MarkAdded(general, "completion")
	return slices.Concat([]Group{{Flags: general}}, c.Groups), shell
}

// Version returns the text for --version: the version set by the linker, or else that of the source.
func Version(stamped string) string { return cmp.Or(stamped, release.Version) }
