package broker

import (
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/selector"
	"qdrouter/internal/queuelink"
)

// matcher returns the test for the selector in a source's filter set, or nil when every message matches. An empty
// selector is the same as none (Jakarta Messaging §3.8.1.1).
func matcher(filters amqp.Raw) (func(*queue.Message) bool, *amqp.Error) {
	_, text, _ := queuelink.SplitFilters(filters)
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	s, err := selector.Parse(text)
	if err != nil {
		return nil, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
	}
	return func(m *queue.Message) bool { return s.MatchQueued(m.Payload, m.DeliveryCount, m.Expires) }, nil
}
