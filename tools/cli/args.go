package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// A token is one classified word of the command line.
type token struct {
	text     string
	flag     *pflag.Flag // the option that the word names, or nil
	name     string      // the option as typed, for error messages
	value    string      // the value attached to the option, as in --name=value or -nvalue
	hasValue bool
	kind     tokenKind
}

type tokenKind uint8

const (
	tokenArgument tokenKind = iota // may also be the value of the preceding option
	tokenOption
	tokenUnknown    // looks like an option, but matches none
	tokenTerminator // the first "--"
)

// negativeNumber matches words that start like an option but are values.
var negativeNumber = regexp.MustCompile(`^-(\d+|\d*\.\d+)$`)

// normalizeArgs rewrites a command line as full option names, "--" and the arguments. It stops at --help and --version, which make
// the rest irrelevant.
func normalizeArgs(groups []Group, takes optionFilter, arguments bool, args []string) ([]string, error) {
	words, err := classifyArgs(groups, takes, args)
	if err != nil {
		return nil, err
	}
	var exact, rest []string
	var seen []*pflag.Flag
	for i := 0; i < len(words); i++ {
		w := words[i]
		if w.kind != tokenOption {
			if w.kind != tokenTerminator {
				rest = append(rest, w.text)
			}
			continue
		}
		for takesNoValue(w.flag) && w.hasValue {
			// Bundled short options, as in -lv.
			next := lookupShort(groups, w.value)
			if strings.HasPrefix(w.name, "--") || next == nil {
				return nil, UsageError(fmt.Sprintf("argument %s: ignored explicit argument %s", displayName(w.flag), quote(w.value)))
			}
			if seen, err = recordOption(groups, seen, w.flag); err != nil {
				return nil, err
			}
			exact = append(exact, "--"+w.flag.Name)
			w.flag, w.name = next, "-"+next.Shorthand
			w.value = w.value[1:]
			w.hasValue = w.value != ""
		}
		if seen, err = recordOption(groups, seen, w.flag); err != nil {
			return nil, err
		}
		switch {
		case takesNoValue(w.flag):
			exact = append(exact, "--"+w.flag.Name)
			if w.flag.Name == "help" || w.flag.Name == "version" {
				return exact, nil
			}
			continue
		case !w.hasValue && i+1 < len(words) && words[i+1].kind == tokenArgument:
			i++
			w.value = words[i].text
		case !w.hasValue:
			return nil, UsageError(fmt.Sprintf("argument %s: expected one argument", displayName(w.flag)))
		}
		exact = append(exact, "--"+w.flag.Name+"="+w.value)
	}
	if len(rest) > 0 && !arguments {
		return nil, UsageError("unrecognized arguments: " + strings.Join(rest, " "))
	}
	return append(append(exact, "--"), rest...), nil
}

// classifyArgs determines for each word, regardless of its neighbours, which option it names, if any.
func classifyArgs(groups []Group, takes optionFilter, args []string) ([]token, error) {
	words := make([]token, len(args))
	for i, text := range args {
		words[i].text = text
		if text == "--" {
			words[i].kind = tokenTerminator
			for j := i + 1; j < len(args); j++ {
				words[j].text = args[j]
			}
			return words, nil
		}
		w, err := classifyArg(groups, takes, text)
		if err != nil {
			return nil, err
		}
		words[i] = w
	}
	return words, nil
}

func classifyArg(groups []Group, takes optionFilter, text string) (token, error) {
	w := token{text: text}
	if len(text) < 2 || text[0] != '-' {
		return w, nil
	}
	name, value, has := strings.Cut(text, "=")
	var matches []*pflag.Flag
	if strings.HasPrefix(text, "--") {
		matches = lookupLong(groups, takes, name[2:])
	} else if flag := lookupShort(groups, text[1:]); flag != nil {
		matches = []*pflag.Flag{flag}
		if name = text[:2]; len(text) > 2 && text[2] != '=' {
			value, has = text[2:], true
		}
	}
	switch {
	case len(matches) > 1:
		names := make([]string, len(matches))
		for i, flag := range matches {
			names[i] = "--" + flag.Name
		}
		return w, UsageError(fmt.Sprintf("ambiguous option: %s could match %s", text, strings.Join(names, ", ")))
	case len(matches) == 1:
		return token{text, matches[0], name, value, has, tokenOption}, nil
	case !negativeNumber.MatchString(text) && !strings.Contains(text, " "):
		w.kind = tokenUnknown
	}
	return w, nil
}

// recordOption appends flag to seen. It fails if seen contains another option of the same exclusive group.
func recordOption(groups []Group, seen []*pflag.Flag, flag *pflag.Flag) ([]*pflag.Flag, error) {
	for _, g := range groups {
		if !g.Exclusive || g.Flags.Lookup(flag.Name) == nil {
			continue
		}
		for _, other := range flagsOf(g.Flags) {
			if other != flag && slices.Contains(seen, other) {
				return nil, UsageError(fmt.Sprintf("argument %s: not allowed with argument %s", displayName(flag), displayName(other)))
			}
		}
	}
	return append(seen, flag), nil
}

// allFlags yields every flag, group by group.
func allFlags(groups []Group) func(func(*pflag.Flag) bool) {
	return func(yield func(*pflag.Flag) bool) {
		for _, g := range groups {
			for _, flag := range flagsOf(g.Flags) {
				if !yield(flag) {
					return
				}
			}
		}
	}
}

func flagsOf(set *pflag.FlagSet) []*pflag.Flag {
	var list []*pflag.Flag
	set.VisitAll(func(flag *pflag.Flag) { list = append(list, flag) })
	return list
}

// An optionFilter reports whether an option belongs to a set, such as the options of one operation.
type optionFilter func(*pflag.Flag) bool

func anyOption(*pflag.Flag) bool { return true }

// lookupLong returns the flag with that name, or else the flags that the name abbreviates. Among
// those it prefers the options of 1.19, and then the options that the chosen operation takes.
func lookupLong(groups []Group, takes optionFilter, name string) (matches []*pflag.Flag) {
	for flag := range allFlags(groups) {
		if flag.Name == name {
			return []*pflag.Flag{flag}
		}
		if strings.HasPrefix(flag.Name, name) {
			matches = append(matches, flag)
		}
	}
	for _, isPreferred := range []optionFilter{isIn119, takes} {
		if slices.ContainsFunc(matches, isPreferred) {
			matches = slices.DeleteFunc(matches, func(flag *pflag.Flag) bool { return !isPreferred(flag) })
		}
	}
	return matches
}

// lookupShort returns the flag whose shorthand is the first letter of text.
func lookupShort(groups []Group, text string) *pflag.Flag {
	for flag := range allFlags(groups) {
		if flag.Shorthand != "" && strings.HasPrefix(text, flag.Shorthand) {
			return flag
		}
	}
	return nil
}

func takesNoValue(flag *pflag.Flag) bool { return flag.NoOptDefVal != "" }

// displayName formats a flag's names for error messages: -b/--bus.
func displayName(flag *pflag.Flag) string {
	if flag.Shorthand != "" {
		return "-" + flag.Shorthand + "/--" + flag.Name
	}
	return "--" + flag.Name
}

// flagError converts a pflag error to 1.19's wording. After normalizeArgs, the only possible error is a value of the wrong type.
func flagError(err error) error {
	var invalid *pflag.InvalidValueError
	if !errors.As(err, &invalid) {
		return UsageError(err.Error())
	}
	flag := invalid.GetFlag()
	return UsageError(fmt.Sprintf("argument %s: invalid %s value: %s", displayName(flag), flag.Value.Type(), quote(invalid.GetValue())))
}

// quote quotes text as 1.19's error messages do.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `\'`) + "'" }
