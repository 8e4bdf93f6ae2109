package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// manage runs one management operation as the user.
func (c *Console) manage(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct {
		Router, Operation, Type, Name, Identity string
		Attributes                              json.RawMessage

		IfEmpty, IfUnused, Count json.RawMessage // arguments that belong in Attributes
	}
	q.Attributes = []byte("{}")
	if !readJSON(w, r, &q) {
		return
	}
	value, err := client.ParseJSON(q.Attributes)
	attributes, ok := value.(client.Map)
	if err != nil || (!ok && value != nil) {
		writeError(w, http.StatusBadRequest, "attributes must be a JSON object")
		return
	}
	q.Operation = strings.ToUpper(q.Operation)
	ctx, cancel := context.WithTimeout(r.Context(), replyTimeout)
	defer cancel()
	l, address := &one.manage, one.agentOf(q.Router)
	if !one.may.Change && !config.Looks(q.Operation) {
		writeError(w, http.StatusForbidden, readOnlyRefusal)
		return
	}
	selector := client.Selector{Type: q.Type, Name: q.Name, Identity: q.Identity}
	if q.IfEmpty != nil || q.IfUnused != nil || (q.Count != nil && !config.Looks(q.Operation)) {
		writeError(w, http.StatusBadRequest, "ifEmpty, ifUnused and count belong in attributes")
		return
	}
	if attributes, err = argumentsOf(q.Operation, selector, attributes); err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	if !one.may.Change && one.may.Scope == access.Network && address != localAgent(one.may) {
		// Another router would not know that the user is read-only, so the user's own connection may not reach it.
		l = &one.observer.readOnlyConn
		if err := one.observer.connect(ctx, l); err != nil {
			writeRouterError(w, err)
			return
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	agent, err := l.agent(ctx, address)
	if err != nil {
		writeRouterError(w, err)
		return
	}
	body, err := runOperation(ctx, agent, q.Operation, selector, attributes)
	if errors.Is(err, context.DeadlineExceeded) && access.Changes(q.Operation) {
		writeUncertain(w, http.StatusGatewayTimeout, "timed out waiting for a response")
		return
	}
	if err != nil && access.Changes(q.Operation) && !isRefusal(err, l.conn) {
		writeUncertain(w, http.StatusBadGateway, cmp.Or(conditionText(err), err.Error()))
		return
	}
	if err != nil {
		writeRouterError(w, err)
		return
	}
	if q.Operation == "BROWSE" {
		body = exactInJavaScript(body)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(client.AppendJSON(nil, body, client.OneLine))
}

// argumentsOf returns the attributes that go with an operation. It refuses a condition that would be ignored, and a second selector,
// because the operation could then remove more than intended. Other surplus attributes are allowed, since a caller may send back an
// entity as it has read it.
func argumentsOf(operation string, s client.Selector, attributes client.Map) (arguments client.Map, err error) {
	if operation == "CREATE" || operation == "UPDATE" || config.Looks(operation) {
		return attributes, nil
	}
	selected := map[string]string{"operation": operation, "type": s.Type, "name": s.Name, "identity": s.Identity}
	for _, e := range attributes {
		value, isSelector := selected[e.Key]
		switch {
		case operation != "DELETE" && !isSelector, operation == "DELETE" && isDeleteCondition(s.Type, e.Key):
			arguments = append(arguments, e)
		case operation == "DELETE" && strings.HasPrefix(e.Key, "if"): // the agent checks only the types that have conditions
			return nil, fmt.Errorf("%s is not an argument of DELETE for the type '%s'", e.Key, s.Type)
		case operation != "DELETE" && e.Value != value:
			return nil, fmt.Errorf("%s is not an argument of %s", e.Key, operation)
		}
	}
	return arguments, nil
}

func isDeleteCondition(entityType, name string) bool {
	t := config.TypeByName(entityType)
	return t != nil && slices.ContainsFunc(t.Arguments["DELETE"], func(a config.Attribute) bool { return a.Name == name })
}

// runOperation sends a request with the attributes that argumentsOf has returned.
func runOperation(ctx context.Context, a *client.Agent, operation string, s client.Selector, attributes client.Map) (any, error) {
	switch operation {
	case "QUERY":
		table, err := a.Query(ctx, s.Type, nil, maxRows)
		if err != nil {
			return nil, err
		}
		return entities(table), nil
	case "CREATE":
		return a.Create(ctx, s.Type, s.Name, attributes)
	case "UPDATE":
		return a.Update(ctx, s, attributes)
	case "DELETE":
		return nil, a.Delete(ctx, s, attributes...)
	case "READ":
		return a.Read(ctx, s)
	}
	if strings.HasPrefix(operation, "GET-") {
		return a.Get(ctx, operation, s.Type)
	}
	selected := client.Map{}
	for _, e := range []client.Entry{{Key: "type", Value: s.Type}, {Key: "name", Value: s.Name}, {Key: "identity", Value: s.Identity}} {
		if e.Value != "" {
			selected = append(selected, e)
		}
	}
	// The agent reads an operation's arguments from the application properties.
	return a.Invoke(ctx, operation, append(selected, attributes...), attributes)
}

// maxRows limits the entities that one query returns to the page.
const maxRows = 2000

// entities converts the rows of a table to objects, omitting null attributes.
func entities(table *client.Table) []any {
	list := []any{}
	for row := range table.All() {
		m := client.Map{}
		for i, value := range row {
			if value != nil {
				m = append(m, client.Entry{Key: table.Names[i], Value: value})
			}
		}
		list = append(list, m)
	}
	return list
}
