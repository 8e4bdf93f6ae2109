package management

import (
	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/internal/queuelink"
)

const (
	activeConsumer     = "activeConsumer"
	selectiveConsumers = "selectiveConsumers"
)

// consumerMap returns the value of the attribute activeConsumer. c may be nil.
func consumerMap(c *broker.ConsumerInfo) any {
	if c == nil {
		return nil
	}
	if c.Waypoint {
		return amqp.Map{{Key: "waypoint", Value: true}}
	}
	m := amqp.Map{}
	for _, e := range (amqp.Map{
		{Key: "router", Value: orNull(c.Router)}, {Key: "connectionId", Value: identityOrNull(c.Connection)},
		{Key: "container", Value: orNull(c.Container)}, {Key: "link", Value: orNull(c.Link)}, {Key: "user", Value: orNull(c.User)},
	}) {
		if e.Value != nil {
			m = append(m, e)
		}
	}
	return m
}

// selectiveList returns the value of the attribute selectiveConsumers.
func selectiveList(consumers []broker.SelectiveConsumer) any {
	if len(consumers) == 0 {
		return nil
	}
	var list amqp.List
	for _, c := range consumers {
		m := append(consumerMap(&c.ConsumerInfo).(amqp.Map), amqp.MapEntry{Key: "groupCount", Value: uint64(c.Groups)})
		list = append(list, appendIfSet(m, "selector", c.Selector))
	}
	return list
}

// hideForeignSelectors returns the value of selectiveConsumers for the tenant with that address space.
func hideForeignSelectors(value any, space string) any {
	list, _ := value.(amqp.List)
	for i, item := range list {
		list[i] = hideForeignConsumer(item, space)
	}
	return value
}

// hideForeignConsumer returns the value of activeConsumer for the tenant with that address space.
func hideForeignConsumer(value any, space string) any {
	m, ok := value.(amqp.Map)
	if !ok {
		return value
	}
	if user, _ := m.Get("user"); isForeign(user, space) {
		return amqp.Map{}
	}
	return m
}

func isForeign(user any, space string) bool { return queuelink.IsForeign(scalarText(user), space) }

// clientFilters has the attributes that name clients.
var clientFilters = map[string]func(value any, space string) any{
	activeConsumer: hideForeignConsumer, selectiveConsumers: hideForeignSelectors,
	queueProblems: hideForeignClients, "blockedReason": hideForeignBlocker,
}

// A tenantConsumers is a view of a table whose attributes that name clients are as the tenant with that address space may see them.
type tenantConsumers struct {
	table
	space string
}

func (t tenantConsumers) Value(i int, attribute string) any { return t.Column(attribute)(i) }

func (t tenantConsumers) Column(attribute string) func(i int) any {
	get := t.table.Column(attribute)
	hide := clientFilters[attribute]
	if hide == nil {
		return get
	}
	return func(i int) any { return hide(get(i), t.space) }
}

// hideConsumerInReply applies clientFilters to the entity in the reply to a tenant's request.
func hideConsumerInReply(r Response, space string) Response {
	body, _ := r.Body.(amqp.Map)
	for i, e := range body {
		if hide := clientFilters[scalarText(e.Key)]; hide != nil {
			body[i].Value = hide(e.Value, space)
		}
	}
	return r
}
