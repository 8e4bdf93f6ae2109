package manage

// This file compares an input that is not sent with the request that is sent (MG 12.6). An input
// that agrees with the request is accepted. One that contradicts it or would restrict it is refused.

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
)

// sameType reports whether two names, short or long, are those of one entity type.
func sameType(a, b string) bool {
	a, b = longType(a), longType(b)
	return a == b || (config.TypeByName(a) != nil && config.TypeByName(a) == config.TypeByName(b))
}

// sameValue reports whether two values mean the same for an attribute or keyword. A nil value
// means the default. The attribute is nil if the schema lacks it.
func sameValue(a *config.Attribute, x, y any) bool {
	return canonical(a, x) == canonical(a, y)
}

// canonical returns one text for all the spellings of a value that the schema accepts.
func canonical(a *config.Attribute, value any) string {
	if a == nil {
		a = &config.Attribute{}
	}
	if value == nil {
		value = a.Default
	}
	if value == nil && a.Type != config.Boolean {
		return ""
	}
	text := fmt.Sprint(value)
	switch a.Type {
	case config.Boolean:
		switch lower := strings.ToLower(text); {
		case value == nil, value == int64(0), lower == "no", lower == "off", lower == "false":
			text = "false"
		case value == int64(1), lower == "yes", lower == "on", lower == "true":
			text = "true"
		}
	case config.Integer:
		if n, msg := a.ParseInteger(text); msg == "" {
			text = fmt.Sprint(n)
		}
	case config.Enum:
		if tag := a.Tag(value); tag != "" {
			text = tag
		}
	}
	return "=" + text
}

// splitArgument returns the name and the text of NAME=VALUE. The value of a bare NAME is nil.
func splitArgument(arg string) client.Entry {
	if name, text, hasValue := strings.Cut(arg, "="); hasValue {
		return client.Entry{Key: name, Value: text}
	}
	return client.Entry{Key: arg}
}

// givenKeywords returns the arguments and then the entries of --properties, with all repetitions.
func (t *Task) givenKeywords() (given client.Map) {
	for i, arg := range t.args {
		if arg != "" && !t.followsUnknownOption(i) {
			given = append(given, splitArgument(arg))
		}
	}
	extra, _ := t.extraProperties() // running the task reports an error
	return append(given, extra...)
}

// keywordSchema returns the schema's declaration of a keyword of the operation, or nil.
func (t *Task) keywordSchema(name string) *config.Attribute {
	operation := strings.ToUpper(t.operation)
	for _, entityType := range []*config.EntityType{config.TypeByName(t.opts.Type), typeWithArguments(operation)} {
		if entityType == nil {
			continue
		}
		declared := entityType.Arguments[operation]
		if i := slices.IndexFunc(declared, func(a config.Attribute) bool { return a.Name == name }); i >= 0 {
			return &declared[i]
		}
	}
	return nil
}

// conflictingKeywords describes each keyword that has two different values, of which only the last would be sent.
func (t *Task) conflictingKeywords() (problems []string) {
	if o := t.declared; !t.hasSchemaArguments() && o.words != keywordWords && (o.words != propertyWords || !o.changes()) {
		return nil
	}
	given := t.givenKeywords()
	for _, e := range given {
		switch first, _ := given.Get(e.Key); {
		case sameValue(t.keywordSchema(e.Key), first, e.Value):
		case e.Key == "selector":
			problems = append(problems, "selector is given more than once: join the conditions with AND or OR")
		default:
			problems = append(problems, e.Key+" is given more than once, with different values")
		}
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}

// propertiesAddToRequest reports whether --properties has more than locales and a repetition of
// --type, --name or --identity.
func (t *Task) propertiesAddToRequest() bool {
	extra, err := t.extraProperties()
	return err != nil || slices.ContainsFunc(extra, func(e client.Entry) bool {
		text, isText := e.Value.(string)
		return e.Key != "locales" && (!isText || !selects(t.optionSelector(), e.Key, text))
	})
}

// selects reports whether key is type, name or identity, and the selector has that text for it.
func selects(s client.Selector, key, text string) bool {
	return (key == "type" && sameType(s.Type, text)) || (key == "name" && s.Name == text) || (key == "identity" && s.Identity == text)
}

// checkSelectingArguments refuses an argument that selects the entity, such as name=NAME, beside an
// option with another value, as routers do for some types. Only a lenient type would ignore a name.
func (t *Task) checkSelectingArguments(attributes client.Map) error {
	s := t.selectorFor(expandType(attributes))
	isChecked := map[string]bool{"type": true, "name": isLenient(s.Type), "identity": t.declared.Name == "update"}
	for _, key := range []string{"type", "name", "identity"} {
		if text := attributes.Text(key); text != "" && isChecked[key] && !selects(s, key, text) {
			return client.Failf("ValidationError", "--%s and %[1]s=VALUE have different values", key)
		}
	}
	return nil
}

// checkArgumentsWithStdin refuses an argument of create or update with --stdin, unless it agrees
// with the request for every entity on standard input. The argument "-" stands for standard input.
func (t *Task) checkArgumentsWithStdin(entities []any) error {
	for _, arg := range t.args {
		e := splitArgument(arg)
		differs := func(item any) bool {
			entity, _ := item.(client.Map)
			return !t.agreesWithEntity(e, entity)
		}
		if arg != "" && arg != "-" && slices.ContainsFunc(entities, differs) {
			return cli.UsageError(fmt.Sprintf("%s --stdin would ignore the argument '%s': put all attributes in the JSON", t.declared.Name, e.Key))
		}
	}
	return nil
}

// agreesWithEntity reports whether the request for an entity already has the effect of an argument.
func (t *Task) agreesWithEntity(arg client.Entry, entity client.Map) bool {
	s := t.selectorFor(entity)
	if text, _ := arg.Value.(string); arg.Key == "type" || arg.Key == "name" || arg.Key == "identity" {
		return selects(s, arg.Key, text)
	}
	var attribute *config.Attribute
	names := []string{arg.Key}
	if entityType := config.TypeByName(longType(s.Type)); entityType != nil {
		if attribute = entityType.Lookup(arg.Key); attribute != nil && attribute.DeprecationName != "" {
			names = []string{attribute.Name, attribute.DeprecationName}
		}
		if isArgumentAmongAttributes(entityType, arg.Key) {
			attribute = &config.Attribute{Type: config.Boolean}
		}
	}
	for _, name := range names {
		if value, given := entity.Get(name); given {
			return sameValue(attribute, value, arg.Value)
		}
	}
	// CREATE gives a missing attribute its default, but UPDATE leaves it unchanged.
	return t.declared.Name == "create" && attribute != nil && sameValue(attribute, nil, arg.Value)
}

// warnOfOtherIdentity warns if a created entity lacks the identity of --identity, which CREATE does not send.
func (t *Task) warnOfOtherIdentity(reply any, notes io.Writer) {
	entity, _ := reply.(client.Map)
	if got := entity.Text("identity"); t.opts.Identity != "" && got != "" && got != t.opts.Identity {
		warn(notes, fmt.Sprintf("the new entity has the identity '%s', not '%s': the router chooses identities", got, t.opts.Identity))
	}
}

// checkInputOfDelete refuses a --body or a standard input that names another entity than the
// options do, or that may have a condition which the request lacks. DELETE sends neither input.
func (t *Task) checkInputOfDelete(ctx context.Context, agent *client.Agent, in io.Reader) error {
	inputs := []string{t.opts.Body}
	if t.opts.Stdin {
		text, err := readText(in)
		if err != nil {
			return err
		}
		inputs = append(inputs, text)
	}
	for _, text := range inputs {
		input, err := client.ParseJSON([]byte(text))
		if err != nil {
			input = text
		}
		items, isList := input.([]any)
		if !isList {
			items = []any{input}
		}
		for _, item := range items {
			if what := t.possibleCondition(item); what != "" {
				return cli.UsageError("delete would ignore " + what + " in --stdin or --body: write its arguments as NAME=VALUE")
			}
			entity, _ := item.(client.Map)
			if other, err := t.namesOtherEntity(ctx, agent, entity); err != nil {
				return err
			} else if other {
				return cli.UsageError("delete selects its entity only by --type, --name and --identity, but --stdin or --body names another entity")
			}
		}
	}
	return nil
}

// possibleCondition names the part of an input that may restrict the deletion. It returns "" if the input
// is empty, or a map with only attributes of the entity's type, and keywords that have the request's
// values. Anything else could be a misspelled condition.
func (t *Task) possibleCondition(input any) string {
	m, isMap := input.(client.Map)
	if text, isText := input.(string); !isMap && input != nil && (!isText || strings.TrimSpace(text) != "") {
		return "anything but a JSON map"
	}
	typeName := cmp.Or(t.opts.Type, m.Text("type"))
	i := slices.IndexFunc(m, func(e client.Entry) bool {
		if !slices.Contains(t.declared.keywordNames(), e.Key) {
			return e.Key != "router" && !hasAttribute(typeName, e.Key)
		}
		sent, _ := t.givenKeywords().Get(e.Key)
		return !sameValue(t.keywordSchema(e.Key), e.Value, sent)
	})
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("the key %q", m[i].Key)
}

// namesOtherEntity reports whether a map has the type, name or identity of another entity than the
// options select. If one has only a name and the other only an identity, it reads the entity.
func (t *Task) namesOtherEntity(ctx context.Context, agent *client.Agent, entity client.Map) (bool, error) {
	if typeName := entity.Text("type"); typeName != "" && t.opts.Type != "" && !sameType(typeName, t.opts.Type) {
		return true, nil
	}
	key, selected, otherKey := "name", t.opts.Name, "identity"
	if t.opts.Identity != "" {
		key, selected, otherKey = "identity", t.opts.Identity, "name"
	}
	if value, _ := entity.Get(key); value != nil {
		return fmt.Sprint(value) != selected, nil
	}
	value, _ := entity.Get(otherKey)
	if value == nil || selected == "" {
		return value != nil, nil
	}
	reply, err := agent.Read(ctx, t.optionSelector())
	actual, _ := reply.(client.Map)
	return fmt.Sprint(value) != actual.Text(otherKey), err
}

// readText returns all of standard input.
func readText(in io.Reader) (string, error) {
	data, err := textfile.ReadAll(in, safefile.Large)
	if err != nil {
		return "", err
	}
	text, err := textfile.DecodeUnicode(data)
	if err != nil {
		return "", client.Failf("UnicodeDecodeError", "stdin: %w", err)
	}
	return text, nil
}
