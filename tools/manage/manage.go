// Package manage runs the operations of qdmanage (MG 12): it turns
// arguments and JSON into requests and prints the replies as JSON.
//
// A [Task] is parsed from the command line before connecting, so that usage
// errors are reported immediately, and is then run against an agent:
//
//	Parse(args, Options) ──▶ Task ── Run(ctx, agent, in, out)
//
// The table in operations.go declares the options and arguments of each [Operation].
package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/report"
)

// Operations are the operations that every agent supports. The help text lists them.
var Operations = []string{
	"QUERY", "CREATE", "READ", "UPDATE", "DELETE",
	"GET-TYPES", "GET-OPERATIONS", "GET-ATTRIBUTES", "GET-ANNOTATIONS",
	"GET-MGMT-NODES", "GET-SCHEMA", "GET-LOG",
}

// Options are the options of qdmanage that shape the request and the output
// (MG 12.1).
type Options struct {
	Type, Name, Identity string
	Named, Identified    bool // whether --name and --identity were given, even if empty
	Indent               int  // of the JSON printed; -1 for one line
	Stdin                bool
	Network              bool   // a query of queues, topics or subscriptions names the router of each
	Directed             bool   // the agent's address selects a router
	Body, Properties     string // JSON or plain text; "" for none
}

// A Task is an operation with its arguments.
type Task struct {
	opts      Options
	operation string // as typed
	declared  *Operation
	args      []string
	warnings  []string // printed on standard error before the result
	footnote  string   // printed on standard error after the result

	routerAttributes map[string][]any // the replies to GET-ATTRIBUTES, by entity type
}

// Parse builds a Task from an operation and its arguments. Any error is a cli.UsageError.
func Parse(args []string, opts Options) (*Task, error) {
	if len(args) == 0 {
		return nil, cli.UsageError("No operation specified")
	}
	operation := strings.ToUpper(args[0])
	if opts.Type == "" {
		opts.Type = defaultTypeFor(operation)
	}
	opts.Type = longType(opts.Type)
	declared, _ := Lookup(args[0])
	t := &Task{opts: opts, operation: args[0], declared: declared, args: args[1:], routerAttributes: map[string][]any{}}
	if opts.Network && (!declared.uses("network") || !t.isOfBroker() || opts.Directed) {
		return nil, cli.UsageError("--network is only for a query of queues, topics or subscriptions, without -r or -d")
	}
	if operation == "BROWSE" && t.startsWithName() {
		t.opts.Name, t.args = t.args[0], t.args[1:]
	}
	allowed := len(t.args)
	switch {
	case declared.words == noWords && !t.hasSchemaArguments():
		allowed = 0
	case declared.words == typeWord && opts.Type == "":
		allowed = 1
	}
	if len(t.args) > allowed {
		return nil, cli.UsageError("Unexpected arguments: " + strings.Join(t.args[allowed:], " "))
	}
	if err := t.checkUnused(); err != nil {
		return nil, err
	}
	return t, nil
}

// startsWithName reports whether the first argument can be the entity's name: no option selects an
// entity, and the argument is neither NAME=VALUE nor an option.
func (t *Task) startsWithName() bool {
	isSelected := t.opts.Name != "" || t.opts.Identity != "" || t.opts.Named || t.opts.Identified
	return !isSelected && len(t.args) > 0 && t.args[0] != "" && !strings.Contains(t.args[0], "=") && !unknownOption.MatchString(t.args[0])
}

// Own returns the operations that are specific to an entity type, in schema order.
func Own() (operations []string) {
	for _, t := range config.Types() {
		for _, op := range t.Operations {
			if _, ok := t.Arguments[op]; ok && !slices.Contains(Operations, op) && !slices.Contains(operations, op) {
				operations = append(operations, op)
			}
		}
	}
	return operations
}

// defaultTypeFor returns the first entity type that defines a non-standard operation, or "" if none does.
func defaultTypeFor(operation string) string {
	if t := typeWithArguments(operation); t != nil && !slices.Contains(Operations, operation) {
		return t.Name
	}
	return ""
}

// hasSchemaArguments reports whether the schema declares arguments for the operation on the task's entity type.
func (t *Task) hasSchemaArguments() bool {
	entityType := config.TypeByName(t.opts.Type)
	if entityType == nil {
		return false
	}
	_, ok := entityType.Arguments[strings.ToUpper(t.operation)]
	return ok
}

// runWithSchemaArguments validates the arguments and --properties against the schema and runs the operation.
func (t *Task) runWithSchemaArguments(ctx context.Context, agent *client.Agent, notes io.Writer) ([]byte, error) {
	given := map[string]any{}
	for _, arg := range t.args {
		name, text, _ := strings.Cut(arg, "=")
		given[name] = text
	}
	extra, err := t.extraProperties()
	if err != nil {
		return nil, err
	}
	for _, e := range extra {
		given[e.Key] = e.Value
	}
	operation := strings.ToUpper(t.operation)
	args, err := config.TypeByName(t.opts.Type).ParseArguments(operation, given)
	if err != nil {
		return nil, client.Failf("ValidationError", "%w", err)
	}
	if operation == "DELETE" && args["ifEmpty"] == nil { // without it, a router of release 0.5.0 drops the messages
		args["ifEmpty"] = true
	}
	var properties client.Map
	for _, name := range slices.Sorted(maps.Keys(args)) {
		properties = append(properties, client.Entry{Key: name, Value: args[name]})
	}
	if operation == "DELETE" {
		return nil, t.delete(ctx, agent, notes, properties...)
	}
	if operation == "BROWSE" {
		return t.browse(ctx, agent, properties)
	}
	return t.invoke(ctx, agent, properties)
}

// Run executes the task. It prints the complete result to out, or nothing on failure. If one request of a list fails, it reports on
// notes which have succeeded. At a cluster follower, it also says where the queues are.
func (t *Task) Run(ctx context.Context, agent *client.Agent, in io.Reader, out, notes io.Writer) error {
	warn(notes, t.warnings...)
	result, err := t.execute(ctx, agent, in, notes)
	if err != nil {
		if suggestion := t.suggestionFor(err); suggestion != "" {
			fmt.Fprintln(notes, safetext.Escape(safetext.Redact(suggestion)))
		}
	}
	switch _, refused := errors.AsType[*client.StatusError](err); {
	case refused && t.needsLeader() && !(t.isOfBroker() && report.Forwards(ctx, agent)):
		err = WithRedirect(ctx, agent, err)
	case err != nil && client.Class(err) == "Timeout" && t.isOfBroker() && access.Changes(t.operation):
		err = fmt.Errorf("%w\nThe request may still take effect: check before you repeat it", err)
	}
	if err != nil || result == nil {
		return err
	}
	_, err = fmt.Fprintf(out, "%s\n", result)
	if err == nil && t.footnote != "" {
		err = cli.Streams{Out: out}.Flush()
		fmt.Fprint(notes, t.footnote)
	}
	return err
}

// warn prints warnings, which may contain the user's text.
func warn(notes io.Writer, warnings ...string) {
	for _, text := range warnings {
		fmt.Fprintf(notes, "Warning: %s\n", safetext.Escape(safetext.Redact(text)))
	}
}

// execute sends the task's requests and returns the text to print, or nil if there is none.
func (t *Task) execute(ctx context.Context, agent *client.Agent, in io.Reader, notes io.Writer) ([]byte, error) {
	operation := strings.ToUpper(t.operation)
	if operation == "DELETE" {
		if err := t.checkInputOfDelete(ctx, agent, in); err != nil {
			return nil, err
		}
	}
	if t.hasSchemaArguments() {
		return t.runWithSchemaArguments(ctx, agent, notes)
	}
	switch operation {
	case "QUERY":
		return t.query(ctx, agent, notes)
	case "CREATE":
		return t.requestEach(ctx, agent, in, notes, t.creation(agent, notes))
	case "UPDATE":
		return t.requestEach(ctx, agent, in, notes, t.update(agent, notes))
	case "READ":
		return t.formatJSON(agent.Read(ctx, t.optionSelector()))
	case "DELETE":
		return nil, t.delete(ctx, agent, notes)
	case "GET-TYPES", "GET-ATTRIBUTES", "GET-OPERATIONS", "GET-ANNOTATIONS":
		entityType := t.opts.Type
		if entityType == "" && len(t.args) > 0 {
			entityType = t.args[0] // the short name is not expanded (MG 12.3)
		}
		return t.formatJSON(agent.Get(ctx, operation, entityType))
	case "GET-MGMT-NODES":
		return t.formatJSON(agent.Get(ctx, operation, ""))
	}
	return t.runCustom(ctx, agent)
}

// delete runs DELETE. If the request was forwarded, it says on notes which router has acted.
func (t *Task) delete(ctx context.Context, agent *client.Agent, notes io.Writer, conditions ...client.Entry) error {
	router, err := agent.DeleteAndLocate(ctx, t.optionSelector(), conditions...)
	if router != "" {
		fmt.Fprintf(notes, "Router %s has applied the delete of %s\n", safetext.Escape(router), safetext.Escape(cmp.Or(t.opts.Identity, t.opts.Name)))
	}
	return err
}

// noteWarning repeats the warning and the note in a reply, which are easy to miss among the attributes.
func noteWarning(done string, reply any, notes io.Writer) {
	entity, _ := reply.(client.Map)
	if note := entity.Text("note"); note != "" {
		fmt.Fprintf(notes, "Note: %s\n", safetext.Escape(note))
	}
	if entity.Text("warning") != "" {
		fmt.Fprintf(notes, "Warning: %s %s, but %s\n", done, safetext.Escape(cmp.Or(entity.Text("name"), entity.Text("identity"))), safetext.Escape(entity.Text("warning")))
	}
}

// formatJSON formats the body of a reply as JSON. It passes a non-nil err through.
func (t *Task) formatJSON(body any, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return client.AppendJSON(nil, body, t.opts.Indent), nil
}

// selectorFor selects the entity by the options, falling back to attributes for those that are not set.
func (t *Task) selectorFor(attributes client.Map) client.Selector {
	s := client.Selector{Type: t.opts.Type, Name: t.opts.Name, Identity: t.opts.Identity}
	for key, field := range map[string]*string{"type": &s.Type, "name": &s.Name, "identity": &s.Identity} {
		if *field == "" {
			*field = attributes.Text(key)
		}
	}
	return s
}

// optionSelector selects the entity by the options alone.
func (t *Task) optionSelector() client.Selector {
	return client.Selector{
		Type: t.opts.Type, Name: t.opts.Name, Identity: t.opts.Identity,
		Named: t.opts.Named, Identified: t.opts.Identified,
	}
}

// requestEach makes one request with the attributes in the arguments, or one for each map on standard input (MG 12.5).
func (t *Task) requestEach(ctx context.Context, agent *client.Agent, in io.Reader, notes io.Writer, c change) ([]byte, error) {
	if !t.opts.Stdin {
		attributes, err := parseAttributes(t.args, t.opts.Type)
		if err != nil {
			return nil, err
		}
		if err := t.checkSelectingArguments(attributes); err != nil {
			return nil, err
		}
		typeName := t.selectorFor(expandType(attributes)).Type
		if ignored := t.ignoredAttributes(ctx, agent, attributes, typeName); len(ignored) > 0 {
			return nil, unknownAttribute(ignored[0], cmp.Or(typeName, "entity"))
		}
		return t.formatJSON(c.apply(ctx, attributes))
	}
	text, err := readText(in)
	if err != nil {
		return nil, err
	}
	input, err := client.ParseJSON([]byte(text))
	if err != nil {
		return nil, client.Failf("JSONDecodeError", "stdin: %w", err)
	}
	entities, isList := input.([]any)
	if !isList {
		entities = []any{input}
	}
	if err := t.checkArgumentsWithStdin(entities); err != nil {
		return nil, err
	}
	warn(notes, t.ignoredOnStdin(ctx, agent, entities)...)
	switch input := input.(type) {
	case client.Map:
		return t.formatJSON(c.apply(ctx, input))
	case []any:
		results, failure := c.applyAll(ctx, input)
		if failure != nil {
			fmt.Fprintln(notes, failure.describe(c.done, input, text))
			return nil, failure.err
		}
		return t.formatJSON(results, nil)
	}
	return nil, client.Failf("ValueError", "stdin is not a JSON map or list")
}

// expandType replaces a short name in the "type" attribute with the full name.
func expandType(attributes client.Map) client.Map {
	if name := attributes.Text("type"); name != "" {
		return attributes.With("type", longType(name))
	}
	return attributes
}

// runCustom runs an operation that qdmanage does not know. The arguments and --properties become application properties; --type,
// --name and --identity override both.
func (t *Task) runCustom(ctx context.Context, agent *client.Agent) ([]byte, error) {
	properties, err := parseAttributes(t.args, t.opts.Type)
	if err != nil {
		return nil, err
	}
	extra, err := t.extraProperties()
	if err != nil {
		return nil, err
	}
	for _, e := range extra {
		properties = properties.With(e.Key, e.Value)
	}
	return t.invoke(ctx, agent, properties)
}

// extraProperties returns the value of --properties. JSON's null counts as an empty map.
func (t *Task) extraProperties() (client.Map, error) {
	if t.opts.Properties == "" {
		return nil, nil
	}
	extra, err := jsonOrText(t.opts.Properties)
	if err != nil {
		return nil, err
	}
	m, ok := extra.(client.Map)
	if !ok && extra != nil {
		return nil, client.Failf("ValueError", "--properties is not a JSON map")
	}
	return m, nil
}

// invoke runs an operation on the entity that the options select, and formats its reply.
func (t *Task) invoke(ctx context.Context, agent *client.Agent, properties client.Map) ([]byte, error) {
	reply, err := t.call(ctx, agent, properties)
	if err != nil {
		return nil, err
	}
	return t.formatReply(reply)
}

// call is invoke without the formatting.
func (t *Task) call(ctx context.Context, agent *client.Agent, properties client.Map) (any, error) {
	for _, e := range []struct {
		key, value string
		given      bool
	}{
		{"type", t.opts.Type, false},
		{"name", t.opts.Name, t.opts.Named},
		{"identity", t.opts.Identity, t.opts.Identified},
	} {
		if e.value != "" || e.given {
			properties = properties.With(e.key, e.value)
		}
	}
	properties = slices.DeleteFunc(properties, func(e client.Entry) bool { return e.Value == nil })
	var body any
	if t.opts.Body != "" {
		var err error
		if body, err = jsonOrText(t.opts.Body); err != nil {
			return nil, err
		}
	}
	return agent.Invoke(ctx, t.operation, properties, body)
}

// formatReply returns the text of a reply, or nil if it is empty.
func (t *Task) formatReply(reply any) ([]byte, error) {
	switch reply := reply.(type) {
	case nil:
		return nil, nil
	case string:
		if reply == "" {
			return nil, nil
		}
		return []byte(reply), nil
	case client.Map:
		if len(reply) == 0 {
			return nil, nil
		}
	case []any:
		if len(reply) == 0 {
			return nil, nil
		}
	}
	return t.formatJSON(reply, nil)
}
