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
	"qdrouter/tools/report"
)

// isOfBroker reports whether the task's type is one whose entities any router can list for the network.
func (t *Task) isOfBroker() bool {
	return slices.ContainsFunc([]string{"queue", "topic", "subscription"}, func(name string) bool { return config.LongName(name) == t.opts.Type })
}

// query returns the entities as JSON.
func (t *Task) query(ctx context.Context, agent *client.Agent, notes io.Writer) ([]byte, error) {
	table, err := agent.Query(ctx, t.opts.Type, t.args, 0)
	if refusal, ok := errors.AsType[*client.StatusError](err); ok && strings.HasPrefix(refusal.Description, "Unknown attributes") {
		warn(notes, t.unknownColumns(attributeNames(t.opts.Type))...)
	}
	if err != nil {
		return nil, err
	}
	var others report.Remote
	if t.isOfBroker() && !t.opts.Directed {
		if others, err = report.QueryRemote(ctx, agent, t.opts.Type, t.args, 0, 0); err != nil {
			return nil, err
		}
	}
	// The key is no attribute, so it would keep create and update from reading the named attributes back.
	namesRouter := t.opts.Network || len(t.args) == 0 || slices.Contains(t.args, "router")
	entities := appendEntities([]any{}, table, others.Self, namesRouter)
	reported := slices.Clone(table.Names)
	if t.isOfBroker() { // router is a valid column, unless -r or -d selects one
		reported = append(reported, "router")
	}
	for _, other := range others.Tables {
		entities = appendEntities(entities, other.Table, other.Router, namesRouter)
		reported = append(reported, other.Table.Names...)
	}
	warn(notes, t.unknownColumns(reported)...)
	for _, note := range others.Missing {
		fmt.Fprintln(notes, safetext.EscapeLines(note))
	}
	if len(entities) == 0 && len(others.Tables) == 0 && t.needsLeader() {
		noteRedirects(ctx, agent, notes)
	}
	return t.formatJSON(entities, nil)
}

// appendEntities appends the rows of a table as maps without their null attributes, and with namesRouter adds the key router.
func appendEntities(entities []any, table *client.Table, router string, namesRouter bool) []any {
	for row := range table.All() {
		entity := make(client.Map, 0, len(row))
		for j, value := range row {
			if value != nil {
				entity = entity.With(table.Names[j], value)
			}
		}
		if namesRouter && router != "" {
			entity = entity.With("router", router)
		}
		entities = append(entities, entity)
	}
	return entities
}
