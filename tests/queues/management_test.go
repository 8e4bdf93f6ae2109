package queues

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// An agent is a connection to the management agent of one router. It stays connected, which keeps polling cheap when many cells run
// at once.
type agent struct {
	t        testing.TB
	requests *sender
	replies  *receiver
}

// attributes are the attributes of a management entity or of a configuration section.
type attributes map[string]any

// agent connects to the management agent of the router.
func (r *router) agent(t testing.TB) *agent {
	t.Helper()
	return r.connect(t).agent()
}

// agent attaches to the management agent of the session's router.
func (s *session) agent() *agent {
	t := s.conn.t
	t.Helper()
	a := &agent{t: t, requests: s.sender(named, "$management"), replies: s.dynamicReceiver()}
	a.replies.acceptAll()
	return a
}

// call sends a request and returns the body of the reply, or an error if the status is not a success.
func (a *agent) call(operation, entityType, name string, arguments attributes) (amqp.Map, error) {
	a.t.Helper()
	properties := amqp.Map{
		{Key: "operation", Value: operation},
		{Key: "type", Value: "org.apache.qpid.dispatch." + entityType},
		{Key: "name", Value: name},
	}
	for key, value := range arguments {
		properties = append(properties, amqp.MapEntry{Key: key, Value: value})
	}
	result, err := a.request(properties, amqp.Map{})
	if err != nil {
		return nil, fmt.Errorf("%s %s %q: %w", operation, entityType, name, err)
	}
	return result, nil
}

func (a *agent) request(properties, body amqp.Map) (amqp.Map, error) {
	a.t.Helper()
	a.requests.send(&amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(a.replies.address), CorrelationID: "1"},
		ApplicationProperties: properties,
		Body:                  body,
	}, presettled)
	reply := a.replies.receive(1)[0].message
	code, _ := reply.ApplicationProperties.Get("statusCode")
	if status, _ := amqp.Int(code); status < http.StatusOK || status >= http.StatusMultipleChoices {
		description, _ := reply.ApplicationProperties.Get("statusDescription")
		return nil, fmt.Errorf("status %d, %v", status, description)
	}
	result, _ := reply.Body.(amqp.Map)
	return result, nil
}

// must is call for a request that must succeed.
func (a *agent) must(operation, entityType, name string, arguments attributes) {
	a.t.Helper()
	if _, err := a.call(operation, entityType, name, arguments); err != nil {
		a.t.Fatal(err)
	}
}

// atMost is a wanted attribute value that is an upper bound.
type atMost int64

func (n atMost) String() string { return fmt.Sprint("at most ", int64(n)) }

// containing is a wanted attribute value that is part of a text.
type containing string

func matches(got, want any) bool {
	if part, ok := want.(containing); ok {
		return strings.Contains(fmt.Sprint(got), string(part))
	}
	if limit, ok := want.(atMost); ok {
		n, isNumber := amqp.Int(got)
		return isNumber && n <= int64(limit)
	}
	return fmt.Sprint(got) == fmt.Sprint(want)
}

// await polls an entity until it has the wanted attribute values.
func (a *agent) await(entityType, name string, want attributes) {
	a.t.Helper()
	var problem error
	rig.Eventually(a.t, patience, func() bool {
		var entity amqp.Map
		if entity, problem = a.call("READ", entityType, name, nil); problem != nil {
			return false
		}
		got, ok := attributes{}, true
		for key := range want {
			got[key], _ = entity.Get(key)
			ok = ok && matches(got[key], want[key])
		}
		problem = fmt.Errorf("%s %q has %v, want %v", entityType, name, got, want)
		return ok
	}, func() string { return problem.Error() })
}

// rows returns the given attributes of all entities of a type.
func (a *agent) rows(entityType string, names ...string) (rows []attributes) {
	a.t.Helper()
	var columns amqp.List
	for _, name := range names {
		columns = append(columns, name)
	}
	reply, err := a.request(
		amqp.Map{{Key: "operation", Value: "QUERY"}, {Key: "entityType", Value: "org.apache.qpid.dispatch." + entityType}},
		amqp.Map{{Key: "attributeNames", Value: columns}})
	if err != nil {
		a.t.Fatalf("query of %s: %v", entityType, err)
	}
	results, _ := reply.Get("results")
	for _, result := range results.(amqp.List) {
		row := attributes{}
		for i, value := range result.(amqp.List) {
			row[names[i]] = value
		}
		rows = append(rows, row)
	}
	return rows
}

// subscriptions returns the given attributes of the subscriptions of a topic.
func (a *agent) subscriptions(topic string, names ...string) []attributes {
	a.t.Helper()
	return slices.DeleteFunc(a.rows("subscription", append(names, "topic")...), func(row attributes) bool { return row["topic"] != topic })
}

// awaitSubscriptions polls the subscriptions of a topic until they have the wanted totals: their "count", and the sums of
// "consumerCount" and "msgDepth".
func (a *agent) awaitSubscriptions(topic string, want attributes) {
	a.t.Helper()
	var got map[string]int64
	rig.Eventually(a.t, patience, func() bool {
		got = map[string]int64{}
		for _, row := range a.subscriptions(topic, "consumerCount", "msgDepth") {
			got["count"]++
			for key, value := range row {
				if n, ok := amqp.Int(value); ok {
					got[key] += n
				}
			}
		}
		for key := range want {
			if !matches(got[key], want[key]) {
				return false
			}
		}
		return true
	}, func() string {
		return fmt.Sprintf("the subscriptions of %q have the totals %v, want %v", topic, got, want)
	})
}

// query returns the given attributes of all entities of a type.
func (r *router) query(t testing.TB, entityType string, names ...string) []attributes {
	t.Helper()
	a := r.agent(t)
	defer a.requests.conn.cut()
	return a.rows(entityType, names...)
}
