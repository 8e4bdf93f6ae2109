// Package cli parses the command lines of the tools. It forwards to
// qdrouter/internal/tools/cli, so that existing importers keep compiling.
package cli

import (
	"github.com/spf13/pflag"

	"qdrouter/internal/tools/cli"
)

type (
	// A Command is one of the command-line tools.
	Command = cli.Command
	// A Connection holds the options that select the router, the credentials and the agent.
	Connection = cli.Connection
	// A Group is a set of options that the help text shows together.
	Group = cli.Group
	// A Number is a flag value that is a decimal integer.
	Number = cli.Number
	// An Option describes one option for generated documentation.
	Option = cli.Option
	// Seconds is a flag value that is a duration in seconds.
	Seconds = cli.Seconds
	// A Section is a set of options in generated documentation.
	Section = cli.Section
	// Streams are the standard input, output and error of a command.
	Streams = cli.Streams
	// A UsageError is a mistake in the command line.
	UsageError = cli.UsageError
)

// ErrFound is returned by a command that has found a problem and has already reported it.
var ErrFound = cli.ErrFound

// NewFlags returns an empty set that keeps the order in which flags are added.
func NewFlags() *pflag.FlagSet { return cli.NewFlags() }

// MarkAdded marks flags that the tools of Qpid Dispatch 1.19 do not have.
func MarkAdded(flags *pflag.FlagSet, names ...string) { cli.MarkAdded(flags, names...) }

// OS returns the streams of the process.
func OS() Streams { return cli.OS() }

// Version returns the text for --version.
func Version(stamped string) string { return cli.Version(stamped) }
