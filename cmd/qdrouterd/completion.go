package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"qdrouter/tools/cli"
)

// completionCommand describes the options to cobra, which qdrouterd uses only for
// shell completion. getopt parses the real command line, to keep 1.19's errors.
func completionCommand(options []option) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "qdrouterd",
		Run:               func(*cobra.Command, []string) {},
		ValidArgsFunction: cobra.NoFileCompletions,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	cmd.Flags().SortFlags = false
	for _, o := range options {
		short := ""
		if o.short != 0 {
			short = string(o.short)
		}
		if o.arg {
			cmd.Flags().StringP(o.long, short, "", o.description())
		} else {
			cmd.Flags().BoolP(o.long, short, false, o.description())
		}
	}
	// Registration fails only for an unknown flag or a duplicate. The values of the
	// remaining options are file names, which is cobra's default.
	_ = cmd.RegisterFlagCompletionFunc("completion", cobra.FixedCompletions(cli.Shells, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("user", completeUsers)
	return cmd
}

// completionScript returns the completion script for a shell.
func completionScript(shell string, options []option) (string, error) {
	if !slices.Contains(cli.Shells, shell) {
		return "", fmt.Errorf("no completion for %q: choose from %s", shell, strings.Join(cli.Shells, ", "))
	}
	var script strings.Builder
	err := cli.WriteCompletionScript(completionCommand(options), shell, &script)
	return script.String(), err
}

// runCompletionRequest prints the candidates that a completion script asks for,
// and returns the exit status.
func runCompletionRequest(args []string, options []option) int {
	cmd := completionCommand(options)
	cmd.SetArgs(args)
	if cmd.Execute() != nil {
		return 1
	}
	return 0
}

// completeUsers offers the names of the local accounts.
func completeUsers(*cobra.Command, []string, string) (names []string, _ cobra.ShellCompDirective) {
	passwd, _ := os.ReadFile("/etc/passwd") // if it is unreadable there are no candidates
	for line := range strings.Lines(string(passwd)) {
		if name, _, ok := strings.Cut(line, ":"); ok {
			names = append(names, name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// description returns the option's text from the usage, or its name if it has none.
func (o option) description() string {
	var text strings.Builder
	printUsage(&text, "qdrouterd")
	for line := range strings.Lines(text.String()) {
		line = strings.TrimSpace(line)
		for _, end := range []string{" ", "="} {
			_, rest, ok := strings.Cut(line, "--"+o.long+end)
			if !ok || !strings.HasPrefix(line, "-") {
				continue
			}
			if end == "=" {
				_, rest, _ = strings.Cut(rest, " ")
			}
			return strings.TrimSpace(rest)
		}
	}
	return o.long
}
