package client

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/tests/internal/rig"
)

// An Agent is a connection to the management agent of one router. It stays connected, which keeps polling cheap when many cells run
// at once.
type Agent struct {
	T        testing.TB
	Requests *Sender
	Replies  *Receiver
}

// Attributes are the attributes of a management entity or of a configuration section.
type Attributes map[string]any

// Agent attaches to the management agent of the session's router.
func (s *Session) Agent() *Agent {
	t := s.Conn.T
	t.Helper()
	a := &Agent{T: t, Requests: s.Sender(Named, "$management"), Replies: s.DynamicReceiver()}
	a.Replies.AcceptAll()
	return a
}

// Call sends a request and returns the body of the reply, or an error if the status is not a success.
func (a *Agent) Call(operation, entityType, name string, arguments Attributes) (amqp.Map, error) {
	a.T.Helper()
	properties := amqp.Map{
		{Key: "operation", Value: operation},
		{Key: "type", Value: "org.apache.qpid.dispatch." + entityType},
		{Key: "name", Value: name},
	}
	for key, value := range arguments {
		properties = append(properties, amqp.MapEntry{Key: key, Value: value})
	}
	result, err := a.Request(properties, amqp.Map{})
	if err != nil {
		return nil, fmt.Errorf("%s %s %q: %w", operation, entityType, name, err)
	}
	return result, nil
}

// Request is [Agent.Call] with the application properties and the body of the request.
func (a *Agent) Request(properties, body amqp.Map) (amqp.Map, error) {
	a.T.Helper()
	a.Requests.Send(&amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(a.Replies.Address), CorrelationID: "1"},
		ApplicationProperties: properties,
		Body:                  body,
	}, Presettled)
	reply := a.Replies.Receive(1)[0].Message
	code, _ := reply.ApplicationProperties.Get("statusCode")
	if status, _ := amqp.Int(code); status < http.StatusOK || status >= http.StatusMultipleChoices {
		description, _ := reply.ApplicationProperties.Get("statusDescription")
		return nil, fmt.Errorf("status %d, %v", status, description)
	}
	result, _ := reply.Body.(amqp.Map)
	return result, nil
}

// Must is call for a request that must succeed.
func (a *Agent) Must(operation, entityType, name string, arguments Attributes) {
	a.T.Helper()
	if _, err := a.Call(operation, entityType, name, arguments); err != nil {
		a.T.Fatal(err)
	}
}

// AtMost is a wanted attribute value that is an upper bound.
type AtMost int64

func (n AtMost) String() string { return fmt.Sprint("at most ", int64(n)) }

// Containing is a wanted attribute value that is part of a text.
type Containing string

// Matches reports whether an attribute has the wanted value, which may be an [AtMost] or a [Containing].
func Matches(got, want any) bool {
	if part, ok := want.(Containing); ok {
		return strings.Contains(fmt.Sprint(got), string(part))
	}
	if limit, ok := want.(AtMost); ok {
		n, isNumber := amqp.Int(got)
		return isNumber && n <= int64(limit)
	}
	return fmt.Sprint(got) == fmt.Sprint(want)
}

// Await polls an entity until it has the wanted attribute values.
func (a *Agent) Await(entityType, name string, want Attributes) {
	a.T.Helper()
	var problem error
	rig.Eventually(a.T, Patience, func() bool {
		var entity amqp.Map
		if entity, problem = a.Call("READ", entityType, name, nil); problem != nil {
			return false
		}
		got, ok := Attributes{}, true
		for key := range want {
			got[key], _ = entity.Get(key)
			ok = ok && Matches(got[key], want[key])
		}
		problem = fmt.Errorf("%s %q has %v, want %v", entityType, name, got, want)
		return ok
	}, func() string { return problem.Error() })
}

// Rows returns the given attributes of all entities of a type.
func (a *Agent) Rows(entityType string, names ...string) []Attributes {
	a.T.Helper()
	return a.rows(entityType, names)
}

// ActualRows is Rows without the derived rows of waypoints that do not exist.
func (a *Agent) ActualRows(entityType string, names ...string) []Attributes {
	a.T.Helper()
	return a.rows(entityType, names, amqp.MapEntry{Key: "omitDerived", Value: true})
}

func (a *Agent) rows(entityType string, names []string, properties ...amqp.MapEntry) (rows []Attributes) {
	a.T.Helper()
	var columns amqp.List
	for _, name := range names {
		columns = append(columns, name)
	}
	reply, err := a.Request(
		append(amqp.Map{{Key: "operation", Value: "QUERY"}, {Key: "entityType", Value: "org.apache.qpid.dispatch." + entityType}}, properties...),
		amqp.Map{{Key: "attributeNames", Value: columns}})
	if err != nil {
		a.T.Fatalf("query of %s: %v", entityType, err)
	}
	results, _ := reply.Get("results")
	for _, result := range results.(amqp.List) {
		row := Attributes{}
		for i, value := range result.(amqp.List) {
			row[names[i]] = value
		}
		rows = append(rows, row)
	}
	return rows
}

// Subscriptions returns the given attributes of the subscriptions of a topic.
func (a *Agent) Subscriptions(topic string, names ...string) []Attributes {
	a.T.Helper()
	return slices.DeleteFunc(a.Rows("subscription", append(names, "topic")...), func(row Attributes) bool { return row["topic"] != topic })
}

// AwaitSubscriptions polls the subscriptions of a topic until they have the wanted totals: their "count", and the sums of
// "consumerCount" and "msgDepth".
func (a *Agent) AwaitSubscriptions(topic string, want Attributes) {
	a.T.Helper()
	var got map[string]int64
	rig.Eventually(a.T, Patience, func() bool {
		got = map[string]int64{}
		for _, row := range a.Subscriptions(topic, "consumerCount", "msgDepth") {
			got["count"]++
			for key, value := range row {
				if n, ok := amqp.Int(value); ok {
					got[key] += n
				}
			}
		}
		for key := range want {
			if !Matches(got[key], want[key]) {
				return false
			}
		}
		return true
	}, func() string {
		return fmt.Sprintf("the subscriptions of %q have the totals %v, want %v", topic, got, want)
	})
}

// ActiveConsumerOf returns the attribute activeConsumer of a queue.
func (a *Agent) ActiveConsumerOf(queue string) amqp.Map {
	a.T.Helper()
	row, err := a.Call("READ", "queue", queue, nil)
	if err != nil {
		a.T.Fatal(err)
	}
	value, _ := row.Get("activeConsumer")
	consumer, _ := value.(amqp.Map)
	return consumer
}

// AgentAt attaches to a management agent by its address.
func (s *Session) AgentAt(address string) *Agent {
	a := &Agent{T: s.Conn.T, Requests: s.Sender(Named, address), Replies: s.DynamicReceiver()}
	a.Replies.AcceptAll()
	return a
}

// QueryAt returns the names on one page of the queues of a router, through this agent.
func (a *Agent) QueryAt(router string, offset, count int) (names []string, err error) {
	reply, err := a.Request(amqp.Map{{Key: "operation", Value: "QUERY"}, {Key: "entityType", Value: config.LongName("queue")},
		{Key: "router", Value: router}, {Key: "offset", Value: int32(offset)}, {Key: "count", Value: int32(count)}},
		amqp.Map{{Key: "attributeNames", Value: amqp.List{"name"}}})
	results, _ := reply.Get("results")
	rows, _ := results.(amqp.List)
	for _, row := range rows {
		names = append(names, row.(amqp.List)[0].(string))
	}
	return names, err
}

// Create sends a CREATE, and returns the body of the reply.
func (a *Agent) Create(entityType, name string, values Attributes) (amqp.Map, error) {
	a.T.Helper()
	return a.RequestWithBody("CREATE", entityType, name, values)
}

// Update sends an UPDATE, and returns the body of the reply.
func (a *Agent) Update(entityType, name string, values Attributes) (amqp.Map, error) {
	a.T.Helper()
	return a.RequestWithBody("UPDATE", entityType, name, values)
}

// RequestWithBody is [Agent.Call] with attributes in the body.
func (a *Agent) RequestWithBody(operation, entityType, name string, values Attributes) (amqp.Map, error) {
	a.T.Helper()
	body := amqp.Map{}
	for key, value := range values {
		body = append(body, amqp.MapEntry{Key: key, Value: value})
	}
	return a.Request(amqp.Map{
		{Key: "operation", Value: operation}, {Key: "type", Value: "org.apache.qpid.dispatch." + entityType}, {Key: "name", Value: name},
	}, body)
}

// MustCreate is create for a request that must succeed without a warning.
func (a *Agent) MustCreate(entityType, name string, values Attributes) {
	a.T.Helper()
	reply, err := a.Create(entityType, name, values)
	if warning, warned := reply.Get("warning"); err != nil || warned {
		a.T.Fatalf("CREATE of %s %q: error %v, warning %v", entityType, name, err, warning)
	}
}

// ChangeQueue updates one setting of a queue, and returns the reply.
func (a *Agent) ChangeQueue(name, attribute string, value any) amqp.Map {
	a.T.Helper()
	return a.Change("queue", name, attribute, value)
}

// Change updates one attribute of an entity, and returns the reply.
func (a *Agent) Change(entityType, name, attribute string, value any) amqp.Map {
	a.T.Helper()
	reply, err := a.Request(amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch." + entityType}, {Key: "name", Value: name}},
		amqp.Map{{Key: attribute, Value: value}})
	if err != nil {
		a.T.Fatalf("UPDATE of %s: %v", attribute, err)
	}
	return reply
}

// NonZero reports whether any of the named counts of a row is not 0.
func NonZero(row Attributes, counts ...string) bool {
	return slices.ContainsFunc(counts, func(name string) bool { return !Matches(row[name], 0) })
}
