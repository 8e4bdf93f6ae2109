package console

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/management/client"
)

const (
	replyTimeout   = 10 * time.Second // for a management reply or the outcome of a test message
	receiveTimeout = 5 * time.Second  // for receiving a test message
)

const readOnlyRefusal = "permission denied: this user has read-only management access"

// A session is a user who has logged in.
type session struct {
	user string // "" if anonymous
	may  access.Permissions

	observer *observer // polls what the user may see
	leave    func()    // releases the observer

	// Two connections, so that waiting for a message blocks no other request.
	manage, messages exclusiveConn

	lastUsed time.Time // time of the last request; guarded by sessionTable.mu
}

func (s *session) close() {
	if s.leave != nil {
		s.leave() // first, so that requests that wait for the observer return
	}
	s.manage.close()
	s.messages.close()
}

// agentOf returns the address at which the user reaches a router's agent; "" is the console's own router.
func (s *session) agentOf(router string) string {
	if router == "" || router == s.observer.self {
		return localAgent(s.may)
	}
	return s.observer.agentOf(router)
}

// relative returns an address as a tenant's client writes it. The console shows full addresses.
func (s *session) relative(address string) string {
	return strings.TrimPrefix(address, string(s.may.Space))
}

// An exclusiveConn is an AMQP connection that is used by one request at a time.
type exclusiveConn struct {
	mu     sync.Mutex
	conn   *client.Conn
	agents map[string]*client.Agent // by address
}

func (l *exclusiveConn) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		l.conn.Close()
	}
}

// agent returns a client for the management agent at address, attaching on first use. The caller holds l.mu.
func (l *exclusiveConn) agent(ctx context.Context, address string) (*client.Agent, error) {
	if a := l.agents[address]; a != nil {
		return a, nil
	}
	a, err := l.conn.Open(ctx, address)
	if err != nil {
		return nil, err
	}
	l.agents[address] = a
	return a, nil
}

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
	body, err := runOperation(ctx, agent, q.Operation, client.Selector{Type: q.Type, Name: q.Name, Identity: q.Identity}, attributes)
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
		return nil, a.Delete(ctx, s)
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
	for _, e := range attributes {
		if slices.Contains([]string{"operation", "type", "name", "identity"}, e.Key) {
			return nil, &client.StatusError{Status: client.StatusBadRequest, Description: e.Key + " is not an argument of " + operation}
		}
		selected = append(selected, e)
	}
	return a.Invoke(ctx, operation, selected, attributes)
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

// send publishes a message as the user and reports its outcome.
func (c *Console) send(w http.ResponseWriter, r *http.Request, one *session) {
	var q draft
	if !readJSON(w, r, &q) {
		return
	}
	q.Address = one.relative(q.Address)
	m, err := q.message(time.Now())
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), replyTimeout)
	defer cancel()
	l := &one.manage // one.messages may be busy waiting for this very message
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	state, err := l.conn.Send(ctx, q.Address, m.Append(nil))
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		writeError(w, http.StatusGatewayTimeout, "no credit or outcome from "+q.Address+": it has no receiver that accepts messages, or its queue is full or unavailable")
		return
	case err != nil:
		writeRouterError(w, err)
		return
	}
	outcome, reason := outcomeOf(state)
	writeJSON(w, map[string]any{"outcome": outcome, "reason": reason, "milliseconds": time.Since(began).Milliseconds()})
}

func outcomeOf(state amqp.Raw) (outcome, reason string) {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return "accepted", ""
	case amqp.CodeRejected:
		if e, _ := amqp.DecodeRejected(state); e != nil {
			reason = strings.TrimSuffix(string(e.Condition)+": "+e.Description, ": ")
		}
		return "rejected", reason
	case amqp.CodeReleased:
		return "released", "no receiver accepted the message"
	}
	return "modified", "the receiver disconnected or declined the message"
}

// receive takes one message as the user.
func (c *Console) receive(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct{ Address string }
	if !readJSON(w, r, &q) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), receiveTimeout)
	defer cancel()
	l := &one.messages
	l.mu.Lock()
	defer l.mu.Unlock()
	encoded, err := l.conn.Receive(ctx, one.relative(q.Address))
	switch {
	case err != nil:
		writeRouterError(w, err)
	case encoded == nil:
		writeJSON(w, nil)
	default:
		writeJSON(w, messageForDisplay(encoded))
	}
}
