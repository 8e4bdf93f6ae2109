package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Shells are the values that --completion accepts.
var Shells = []string{"bash", "zsh", "fish"}

// bashCompletionShim replaces the one function of the bash-completion package that cobra's script needs. Unlike bash, it does not
// split words at = and :.
const bashCompletionShim = `# Fallback for systems without the bash-completion package.
if ! declare -F _get_comp_words_by_ref >/dev/null; then
_get_comp_words_by_ref() {
    local line=${COMP_LINE:0:COMP_POINT}
    read -ra words <<< "$line"
    [[ $line == *[[:blank:]] ]] && words+=("")
    cword=$((${#words[@]} - 1))
    cur=${words[cword]}
    prev=
    ((cword > 0)) && prev=${words[cword - 1]}
}
fi

`

// WriteCompletionScript writes the completion script of cmd for a shell. The script gets its candidates by running the program with
// a hidden argument: see IsCompletionRequest.
func WriteCompletionScript(cmd *cobra.Command, shell string, out io.Writer) error {
	switch shell {
	case "bash":
		if _, err := io.WriteString(out, bashCompletionShim); err != nil {
			return err
		}
		return cmd.GenBashCompletionV2(out, true)
	case "zsh":
		return cmd.GenZshCompletion(out)
	case "fish":
		return cmd.GenFishCompletion(out, true)
	}
	return UsageError(fmt.Sprintf("argument --completion: invalid choice: %s (choose from '%s')", quote(shell), strings.Join(Shells, "', '")))
}

// IsCompletionRequest reports whether a completion script is running the program. The remaining arguments are then an unfinished
// command line, which goes to cobra unchanged.
func IsCompletionRequest(args []string) bool {
	return len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd)
}

// fileAnnotation marks a flag whose value is a file name.
const fileAnnotation = "file"

func markFiles(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		// SetAnnotation fails only for an unknown flag, a mistake that the help text would reveal.
		_ = flags.SetAnnotation(name, fileAnnotation, nil)
	}
}

// addCompletions registers the candidates for option values and arguments with cobra. sub is the subcommand
// that the command line has selected, or nil.
func (c *Command) addCompletions(cmd *cobra.Command, sub *Subcommand) {
	cmd.CompletionOptions.DisableDefaultCmd = true
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if sub != nil && len(sub.Keywords) > 0 {
			var keywords []string
			for _, k := range sub.Keywords {
				keywords = append(keywords, k.Name+"=\t"+k.Usage)
			}
			return keywords, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return c.First, cobra.ShellCompDirectiveNoFileComp
	}
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		flag.Hidden = sub != nil && !c.isOptionOf(sub, flag)
		_, isFile := flag.Annotations[fileAnnotation]
		if isFile || takesNoValue(flag) {
			return
		}
		values := c.Values[flag.Name]
		if flag.Name == "completion" {
			values = slices.Clone(Shells)
		}
		// Registration fails only for an unknown flag or a duplicate.
		_ = cmd.RegisterFlagCompletionFunc(flag.Name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	})
}
