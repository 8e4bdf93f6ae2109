package manage

// This file finds the parts of a command line that its operation would not use (MG 12.6). An
// operation that changes something refuses them, and one that only reads warns about them.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"qdrouter/management/client"
	"qdrouter/tools/cli"
)

// unknownOption matches a mistyped option, which the parser of the command line passes on as an argument.
var unknownOption = regexp.MustCompile(`^--?[A-Za-z][\w-]*(=|$)`)

// CheckOption returns a cli.UsageError unless the operation uses an option.
func (o *Operation) CheckOption(option, value string) error {
	if o.uses(option) {
		return nil
	}
	var users []string
	ofTasks := false
	for _, other := range table {
		if other.uses(option) {
			users, ofTasks = append(users, other.Name), ofTasks || other.IsTask()
		}
	}
	text := fmt.Sprintf("--%s does not apply to %s", option, o.Name)
	switch isInput := option == "stdin" || option == "body"; {
	case !o.IsTask():
	case isInput && !o.uses("stdin") && !o.uses("body"):
		text = o.Name + " does not read --stdin or --body"
		if len(o.Keywords) > 0 {
			text += ": write its arguments as NAME=VALUE"
		}
	case o.words == attributeWords && (option == "body" || option == "properties"):
		text += ": write the attributes as NAME=VALUE, or use --stdin"
	case o.words == columnWords && (option == "name" || option == "identity"):
		text += ", which lists every entity of the type: to select one, use read"
	case !isInput && !ofTasks:
		text = fmt.Sprintf("--%s is only for %s", option, strings.Join(users, " and "))
		if slices.Contains(o.keywordNames(), option) {
			text += fmt.Sprintf("; with %s, write %s=%s", o.Name, option, value)
		}
	}
	return cli.UsageError(text)
}

// checkUnused refuses or warns about each part of the command line that the operation would not use.
func (t *Task) checkUnused() error {
	for _, problem := range slices.Concat(t.unusedOptions(), t.unusedWords(), t.conflictingKeywords()) {
		if t.declared.changes() {
			return cli.UsageError(problem)
		}
		t.warnings = append(t.warnings, problem)
	}
	return nil
}

// unusedOptions describes the options that the operation would ignore. Ignoring an empty value loses nothing.
func (t *Task) unusedOptions() (problems []string) {
	isCreate := t.declared.Name == "create" // compares --identity with the reply
	isDelete := t.declared.Name == "delete" // compares --stdin and --body with the request
	// An empty body is probably a selection that went missing, without which all messages would be removed.
	removesMessages := slices.Contains([]string{"purge", "move", "replay"}, t.declared.Name)
	for _, option := range []struct {
		name  string
		given bool
	}{
		{"type", t.opts.Type != ""},
		{"name", t.opts.Name != ""},
		{"identity", t.opts.Identity != "" && !isCreate},
		{"stdin", t.opts.Stdin && !isDelete},
		{"body", (hasContent(t.opts.Body) && !isDelete) || (t.opts.Body != "" && removesMessages)},
		{"properties", t.propertiesAddToRequest()},
	} {
		if err := t.declared.CheckOption(option.name, ""); option.given && err != nil {
			problems = append(problems, err.Error())
		}
	}
	if t.declared.words == noWords && t.declared.uses("properties") && t.propertiesAddToRequest() && !t.hasSchemaArguments() {
		problems = append(problems, "--properties applies to "+t.declared.Name+" only with --type queue, topic or subscription")
	}
	return slices.Compact(problems)
}

// hasContent reports whether the value of --body is more than nothing, null or an empty map.
func hasContent(text string) bool {
	value, err := client.ParseJSON([]byte(text))
	m, isMap := value.(client.Map)
	return text != "" && (err != nil || (!isMap && value != nil) || len(m) > 0)
}

// unusedWords describes the arguments that the operation would ignore. An empty argument, which a
// script's unset variable leaves, is not one of them.
func (t *Task) unusedWords() (problems []string) {
	o := t.declared
	for i, arg := range t.args {
		name, _, hasValue := strings.Cut(arg, "=")
		switch {
		case arg == "", t.followsUnknownOption(i):
		case t.hasSchemaArguments(): // the schema refuses an unknown argument before the request
		case unknownOption.MatchString(arg):
			// As in 1.19, --NAME=VALUE is an attribute or a property, and fails or succeeds as one.
			if !hasValue || (!o.changes() && o.words != propertyWords) {
				problems = append(problems, o.Name+" has no option "+name)
			}
		case o.words == typeWord && t.opts.Type != "":
			problems = append(problems, fmt.Sprintf("%s ignores the argument '%s', because --type is given", o.Name, name))
		case o.words == keywordWords && !o.changes() && !slices.Contains(o.keywordNames(), name) && !slices.Contains(standardProperties, name):
			problems = append(problems, fmt.Sprintf("%s has no argument '%s'%s", o.Name, name, didYouMean(name, o.keywordNames())))
		}
	}
	return problems
}

// standardProperties are the application properties that any request may have (MG 2.1).
var standardProperties = []string{"type", "name", "identity", "locales", "entityType"}

// followsUnknownOption reports whether an argument may be the value of a misspelled option. No
// warning repeats such an argument, because it may be a password.
func (t *Task) followsUnknownOption(i int) bool {
	return i > 0 && !unknownOption.MatchString(t.args[i]) && unknownOption.MatchString(t.args[i-1]) && !strings.Contains(t.args[i-1], "=")
}
