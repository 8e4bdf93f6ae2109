package client

import (
	"context"
	"slices"
	"strings"

	"qdrouter/amqp"
)

// A Request is one request to an agent (MG 2.1).
type Request struct {
	Properties Map // application properties: operation, type, name …
	Body       any // nil is sent as an empty map
}

// encode returns the request as an encoded AMQP message.
func (r Request) encode(id, replyTo string) []byte {
	m := amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
		ApplicationProperties: toAMQP(r.Properties).(amqp.Map),
		Body:                  toAMQP(r.Body),
	}
	if r.Body == nil {
		m.Body = amqp.Map{}
	}
	return m.Append(nil)
}

// A Reply is the agent's answer (MG 2.2).
type Reply struct {
	Status      int // statusCode
	Description string
	Body        amqp.Raw // still encoded, so that a long table can be decoded lazily
}

// A Call sends a request to one agent and waits for the reply. It returns an error if the request or the reply is not delivered. A
// refusal by the agent is a Reply with an error status.
type Call func(ctx context.Context, r Request) (Reply, error)

// A Pending waits for the result of a request that has been sent. It may be called once. If ctx has
// ended, it still returns a result that has already arrived.
type Pending[T any] func(ctx context.Context) (T, error)

// An Agent is a management agent that is reached through a connection or a Call.
type Agent struct {
	start  func(context.Context, Request) (Pending[Reply], error) // after an error, the request has not been sent
	detach func()                                                 // nil unless the agent is from Conn.Open
}

// NewAgent returns the agent behind call.
func NewAgent(call Call) *Agent {
	return &Agent{start: func(ctx context.Context, r Request) (Pending[Reply], error) {
		reply, err := call(ctx, r)
		return func(context.Context) (Reply, error) { return reply, err }, nil
	}}
}

// Close detaches the links of an agent that Conn.Open has returned. Without it, they end with the connection.
func (a *Agent) Close() {
	if a.detach != nil {
		a.detach()
	}
}

// At returns the agent that sends its queries of queues, topics and subscriptions through a to another router's brokers (MG 9.1).
func (a *Agent) At(router string) *Agent { return a.With("router", router) }

// With returns the agent that adds an application property to each request, and sends it through a.
func (a *Agent) With(property string, value any) *Agent {
	return &Agent{start: func(ctx context.Context, r Request) (Pending[Reply], error) {
		r.Properties = slices.Clone(r.Properties).With(property, value)
		return a.start(ctx, r)
	}}
}

// A Selector identifies the target entity of an operation. Empty fields are not sent. If both name and identity are set, only the
// identity is sent (MG 11.4).
type Selector struct {
	Type, Name, Identity string

	// Named and Identified send the name or identity even if it is empty. An empty one matches no entity, whereas an absent one
	// selects the agent itself.
	Named, Identified bool
}

func (s Selector) properties(operation string) Map {
	if s.Name != "" && s.Identity != "" {
		s.Name, s.Named = "", false
	}
	m := Map{{"operation", operation}}
	m = appendText(m, "type", s.Type)
	if s.Name != "" || s.Named {
		m = append(m, Entry{"name", s.Name})
	}
	if s.Identity != "" || s.Identified {
		m = append(m, Entry{"identity", s.Identity})
	}
	return m
}

func appendText(m Map, key, text string) Map {
	if text == "" {
		return m
	}
	return append(m, Entry{key, text})
}

// Create creates an entity and returns its attributes.
func (a *Agent) Create(ctx context.Context, entityType, name string, attributes Map) (any, error) {
	pending, err := a.StartCreate(ctx, entityType, name, attributes)
	if err != nil {
		return nil, err
	}
	return pending(ctx)
}

// StartCreate is like Create, but returns once the request is sent, so that the caller can send
// others before the reply arrives. After an error, the request has not been sent.
func (a *Agent) StartCreate(ctx context.Context, entityType, name string, attributes Map) (Pending[any], error) {
	p := Selector{Type: entityType, Name: name}.properties("CREATE")
	pending, err := a.start(ctx, Request{p, attributes})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) { return decodeBody(awaitBody(ctx, StatusCreated, pending)) }, nil
}

// Read returns the attributes of an entity.
func (a *Agent) Read(ctx context.Context, s Selector) (any, error) {
	return a.request(ctx, StatusOK, Request{Properties: s.properties("READ")})
}

// Update changes attributes of an entity and returns all its attributes.
func (a *Agent) Update(ctx context.Context, s Selector, attributes Map) (any, error) {
	return a.request(ctx, StatusOK, Request{s.properties("UPDATE"), attributes})
}

// Delete deletes an entity. conditions are type-specific arguments, sent as application properties.
func (a *Agent) Delete(ctx context.Context, s Selector, conditions ...Entry) error {
	_, err := a.DeleteAndLocate(ctx, s, conditions...)
	return err
}

// DeleteAndLocate is like Delete, and returns the id of the router that has deleted the entity if the request was forwarded to it.
func (a *Agent) DeleteAndLocate(ctx context.Context, s Selector, conditions ...Entry) (router string, err error) {
	reply, err := a.request(ctx, StatusNoContent, Request{Properties: append(s.properties("DELETE"), conditions...)})
	body, _ := reply.(Map)
	return body.Text("router"), err
}

// Get runs an operation of the agent itself, such as GET-TYPES, that may be
// restricted to an entity type.
func (a *Agent) Get(ctx context.Context, operation, entityType string) (any, error) {
	p := appendText(nodeProperties(operation), "entityType", entityType)
	return a.request(ctx, StatusOK, Request{Properties: p})
}

// Nodes returns the addresses of the agents of all routers of the network, or
// none when there is only one router (MG 4.9).
func (a *Agent) Nodes(ctx context.Context) ([]string, error) {
	body, err := a.Get(ctx, "GET-MGMT-NODES", "")
	if err != nil {
		return nil, err
	}
	var nodes []string
	list, _ := body.([]any)
	for _, item := range list {
		if text, ok := item.(string); ok {
			nodes = append(nodes, text)
		}
	}
	return nodes, nil
}

// routers returns the ids of all routers of the network.
func (a *Agent) routers(ctx context.Context) ([]string, error) {
	nodes, err := a.Nodes(ctx)
	var ids []string
	for _, node := range nodes {
		if id, ok := routerOf(strings.TrimPrefix(node, "amqp:/")); ok {
			ids = append(ids, id)
		}
	}
	if err != nil || ids != nil {
		return ids, err
	}
	self, err := a.Query(ctx, "org.apache.qpid.dispatch.router", []string{"id"}, 1)
	if err != nil {
		return nil, err
	}
	for row := range self.All() {
		id, _ := row[0].(string)
		ids = append(ids, id)
	}
	return ids, nil
}

// Log returns the newest limit entries of the router's log, oldest first; 0 means all. Each entry has the six values of MG 4.11.
func (a *Agent) Log(ctx context.Context, limit int) ([][]any, error) {
	p := nodeProperties("GET-LOG")
	if limit != 0 {
		p = append(p, Entry{"limit", int64(limit)})
	}
	body, err := a.request(ctx, StatusOK, Request{Properties: p})
	if err != nil {
		return nil, err
	}
	list, _ := body.([]any)
	entries := make([][]any, len(list))
	for i, item := range list {
		entries[i], _ = item.([]any)
	}
	return entries, nil
}

// Invoke runs any operation with the given properties and body, and returns the body of the reply. Any status other than 200 is an
// error, even 201 and 204, so it does not suit CREATE or DELETE.
func (a *Agent) Invoke(ctx context.Context, operation string, properties Map, body any) (any, error) {
	p := slices.Clone(properties).With("operation", operation)
	return a.request(ctx, StatusOK, Request{p, body})
}

// nodeProperties are the properties of an operation of the agent itself.
func nodeProperties(operation string) Map {
	return Map{{"operation", operation}, {"type", "org.amqp.management"}, {"name", "self"}}
}

// request calls the agent and returns the decoded body. Any status other than want is an error.
func (a *Agent) request(ctx context.Context, want int, r Request) (any, error) {
	return decodeBody(a.requestRaw(ctx, want, r))
}

// decodeBody decodes the body of a reply. It passes a non-nil err through.
func decodeBody(body amqp.Raw, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	v, err := body.Value()
	if err != nil {
		return nil, Failf(classBadValue, "reply: %w", err)
	}
	return fromAMQP(v), nil
}

// requestRaw is like request, but returns the body still encoded.
func (a *Agent) requestRaw(ctx context.Context, want int, r Request) (amqp.Raw, error) {
	pending, err := a.start(ctx, r)
	if err != nil {
		return nil, err
	}
	return awaitBody(ctx, want, pending)
}

// awaitBody waits for a reply and returns its body. Any status other than want is an error.
func awaitBody(ctx context.Context, want int, pending Pending[Reply]) (amqp.Raw, error) {
	reply, err := pending(ctx)
	switch {
	case err != nil:
		return nil, err
	case reply.Status == want:
		return reply.Body, nil
	case reply.Status >= 200 && reply.Status <= 299:
		return nil, Failf(classBadValue, "Response was %d but expected %d: %s", reply.Status, want, reply.Description)
	}
	return nil, &StatusError{reply.Status, reply.Description}
}
