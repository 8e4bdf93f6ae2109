package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/configtext"
)

// ExportFormats are the values of --format.
var ExportFormats = []string{"conf", "yaml"}

// ExportOptions are the options of qdmanage export.
type ExportOptions struct {
	Format  string
	Unsaved bool // only what a restart would undo
}

// Check returns a cli.UsageError unless the options and the arguments after the operation are valid.
func (o ExportOptions) Check(args []string) error {
	if len(args) > 0 {
		return cli.UsageError("Unexpected arguments: " + strings.Join(args, " "))
	}
	if !slices.Contains(ExportFormats, o.Format) {
		return cli.UsageError(fmt.Sprintf("--format must be conf or yaml, not %q", o.Format))
	}
	return nil
}

// Export prints the running entities of the agent's router as a configuration file (MG 4.14), or
// nothing on failure. Warnings go to notes.
func Export(ctx context.Context, agent *client.Agent, o ExportOptions, out, notes io.Writer) error {
	head, items, err := fetchConfiguration(ctx, agent, o.Unsaved)
	if err != nil {
		return err
	}
	file, warnings := fileOf(head, items, o.Unsaved)
	write, format := file.Conf, config.FormatConf
	if o.Format == "yaml" {
		write, format = file.YAML, config.FormatYAML
	}
	text, err := write()
	if err != nil {
		return client.Failf("ValueError", "%w", err)
	}
	if !o.Unsaved { // requests can leave a state that no file describes, such as a reference to a deleted entity
		if _, err := config.Parse("line", format, text); err != nil {
			first, _, _ := strings.Cut(err.Error(), "\n")
			warnings = append(warnings, "qdrouterd --check may refuse this export: "+first)
		}
	}
	for _, warning := range warnings {
		fmt.Fprintf(notes, "Warning: %s\n", safetext.Escape(warning))
	}
	_, err = out.Write(text)
	return err
}

// fetchConfiguration returns the first reply to GET-CONFIGURATION, and the sections of all pages.
func fetchConfiguration(ctx context.Context, agent *client.Agent, unsaved bool) (head client.Map, items []any, err error) {
	for {
		reply, err := agent.Invoke(ctx, "GET-CONFIGURATION", client.Map{
			{Key: "type", Value: "org.amqp.management"}, {Key: "name", Value: "self"}, {Key: "unsaved", Value: unsaved}, {Key: "offset", Value: int64(len(items))},
		}, nil)
		if refusal, ok := errors.AsType[*client.StatusError](err); ok && refusal.Status == client.StatusNotImplemented {
			refusal.Description = describeRouter(ctx, agent) + " cannot export its configuration: Qpid Dispatch lacks that operation"
		}
		if err != nil {
			return nil, nil, err
		}
		page, _ := reply.(client.Map)
		if head == nil {
			head = page
		}
		serial, _ := field(page, "serial").(int64)
		total, hasTotal := field(page, "total").(int64)
		more, _ := field(page, "sections").([]any)
		items = append(items, more...)
		switch {
		case hasTotal && field(head, "serial") != serial:
			return nil, nil, client.Failf("ValueError", "the entities of router %s have changed during the export: try again", head.Text("router"))
		case hasTotal && int64(len(items)) >= total:
			return head, items, nil
		case len(more) == 0 || !hasTotal:
			return nil, nil, client.Failf("ValueError", "the router's reply to GET-CONFIGURATION is incomplete")
		}
	}
}

// describeRouter returns "Router ID", or "This router" if its id cannot be read.
func describeRouter(ctx context.Context, agent *client.Agent) string {
	reply, _ := agent.Invoke(ctx, "QUERY", client.Map{{Key: "type", Value: "org.amqp.management"}, {Key: "name", Value: "self"},
		{Key: "entityType", Value: config.LongName("router")}}, client.Map{{Key: "attributeNames", Value: []any{"id"}}})
	table, _ := reply.(client.Map)
	if rows, _ := field(table, "results").([]any); len(rows) == 1 {
		if row, _ := rows[0].([]any); len(row) == 1 {
			return fmt.Sprint("Router ", row[0])
		}
	}
	return "This router"
}

// fileOf turns the reply into a file. The warnings repeat the comments that say what it lacks.
func fileOf(head client.Map, items []any, unsaved bool) (file *configtext.File, warnings []string) {
	file = &configtext.File{ExpandsEnv: field(head, "expandEnv") == true}
	title := "The running configuration of router %s."
	if unsaved && len(items) == 0 {
		title = "Router %s has no changes that its configuration file and its stores lack."
	} else if unsaved {
		title = "The changes at router %s that are not in its configuration file."
	}
	file.Comments = []string{fmt.Sprintf(title, head.Text("router"))}
	if file.ExpandsEnv {
		file.Comments = append(file.Comments, "The router runs with --expand-env, and this text is written for that option. Variables are replaced by their values, except in openProperties.")
	}
	for _, note := range texts(field(head, "notes")) {
		file.Comments, warnings = append(file.Comments, note), append(warnings, note)
	}
	lacksSecrets := false
	for _, value := range items {
		item, _ := value.(client.Map)
		s := configtext.Section{Type: item.Text("type")}
		switch item.Text("state") {
		case "deleted":
			file.Comments = append(file.Comments, fmt.Sprintf("Deleted by a request, and still in %s: %s", item.Text("place"), item.Text("label")))
			continue
		case "changed":
			comment := "Changed by a request. This replaces the section at %s."
			if field(item, "shared") == true {
				comment = "Changed by a request. Make this change in the shared file at %s, and raise its serial. In this router's own file, the section overrides the shared one."
			}
			s.Comments = append(s.Comments, fmt.Sprintf(comment, item.Text("place")))
		}
		if omitted := texts(field(item, "omitted")); len(omitted) > 0 {
			s.Comments, lacksSecrets = append(s.Comments, "Left out as secret: "+strings.Join(omitted, ", ")), true
		}
		attributes, _ := field(item, "attributes").(client.Map)
		for _, e := range attributes {
			value := withGoMaps(e.Value)
			if slices.Contains(texts(field(item, "unexpanded")), e.Key) {
				value = configtext.WithVariables{Value: value}
			}
			s.Attributes = append(s.Attributes, configtext.Attribute{Name: e.Key, Value: value})
		}
		file.Sections = append(file.Sections, s)
	}
	if lacksSecrets {
		warnings = append(warnings, "Passwords are left out: add them where a comment says so")
	}
	return file, warnings
}

func field(m client.Map, key string) any {
	value, _ := m.Get(key)
	return value
}

func texts(value any) (all []string) {
	list, _ := value.([]any)
	for _, item := range list {
		all = append(all, fmt.Sprint(item))
	}
	return all
}

// withGoMaps replaces each client.Map in a value by a map[string]any.
func withGoMaps(value any) any {
	switch v := value.(type) {
	case client.Map:
		m := make(map[string]any, len(v))
		for _, e := range v {
			m[e.Key] = withGoMaps(e.Value)
		}
		return m
	case []any:
		for i := range v {
			v[i] = withGoMaps(v[i])
		}
	}
	return value
}
