package console

import (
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
	if err := checkRequest(q.Operation, selector, attributes); err != nil {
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
	if errors.Is(err, context.DeadlineExceeded) && !config.Looks(q.Operation) {
		writeError(w, http.StatusGatewayTimeout, "timed out waiting for a response; the operation may still take effect, so check before you repeat it")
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

// checkRequest refuses the parts of a request that the operation would not apply. An ignored condition or name could make it do more
// than intended.
func checkRequest(operation string, s client.Selector, attributes client.Map) error {
	ofAgent := strings.HasPrefix(operation, "GET-")
	switch {
	case operation == "QUERY" && s.Name+s.Identity != "":
		return errors.New("QUERY takes no name or identity; use READ for one entity")
	case ofAgent && (s.Identity != "" || (s.Name != "" && s.Name != "self")):
		return fmt.Errorf("%s takes no name or identity", operation)
	case operation == "CREATE" && s.Identity != "":
		return errors.New("CREATE takes no identity; the router assigns it")
	case operation == "CREATE" || operation == "UPDATE":
		return nil
	}
	for _, e := range attributes {
		switch {
		case config.Looks(operation), slices.Contains([]string{"operation", "type", "name", "identity"}, e.Key):
			return fmt.Errorf("%s is not an argument of %s", e.Key, operation)
		case operation == "DELETE" && !isDeleteCondition(s.Type, e.Key): // the agent checks only the types that have conditions
			return fmt.Errorf("%s is not an argument of DELETE for the type '%s'", e.Key, s.Type)
		}
	}
	return nil
}

func isDeleteCondition(entityType, name string) bool {
	t := config.TypeByName(entityType)
	return t != nil && slices.ContainsFunc(t.Arguments["DELETE"], func(a config.Attribute) bool { return a.Name == name })
}

// runOperation sends a request that checkRequest has passed.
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
