package config

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
)

// BrokerName is what a broker is called that does not say.
const BrokerName = "broker"

// AssignBroker finds the broker that a queue, a queueTemplate, a brokerCluster or a listener of role broker is for, and has the entity name
// it: where there is one broker, that is meant. When there is none at all, both results are nil.
func AssignBroker(e *Entity, brokers []*Entity) (*Entity, error) {
	if len(brokers) == 0 && !e.Has("broker") {
		return nil, nil
	}
	names := make([]string, len(brokers))
	for i, b := range brokers {
		if names[i] = b.Str("name"); names[i] == e.Str("broker") || len(brokers) == 1 && !e.Has("broker") {
			e.Attrs["broker"] = names[i]
			return b, nil
		}
	}
	if !e.Has("broker") {
		return nil, attrErrorf(e.Type, "broker", "there are several brokers: say which of %s", strings.Join(names, ", "))
	}
	err := attrErrorf(e.Type, "broker", "there is no broker '%s'", e.Str("broker"))
	err.Hint = nearest(e.Str("broker"), names)
	return nil, err
}

// NewBroker returns the broker that there is when nobody has asked for one: it stores nothing on a disk.
func NewBroker() *Entity {
	e, _, _ := Normalize(TypeByName("broker"), nil)
	return e
}

// assignBrokers gives everything its broker. Without a broker section there is one for those that need it.
func (l *loader) assignBrokers(entities []*Entity, faulty map[string]bool) []*Entity {
	var brokers []*Entity
	for _, e := range entities {
		if e.Type.Name == "broker" {
			brokers = append(brokers, e)
		}
	}
	if faulty["broker"] {
		return entities
	}
	if len(brokers) == 0 && slices.ContainsFunc(entities, func(e *Entity) bool { return e.HasBroker() && !e.Has("broker") }) {
		brokers = append(brokers, NewBroker())
		entities = append(entities, brokers[0])
	}
	for _, e := range entities {
		if !e.HasBroker() {
			continue
		}
		broker, err := AssignBroker(e, brokers)
		if err == nil {
			switch e.Type.Name {
			case "queue", "queueTemplate":
				_, err = QueueDefinition(e, broker)
			case "replicationSource":
				_, err = SourceDefinition(e, broker)
			}
		}
		l.refuse(e, e.Given, err)
	}
	return entities
}

// QueueDefinition works out what a queue of the broker is to be, or one of a queueTemplate but for its name: what is not
// given follows from the broker's settings, where 0 is a value like any other. The error is an *AttrError for the
// first setting that contradicts another.
func QueueDefinition(e, broker *Entity) (*queue.Definition, error) {
	d := &queue.Definition{
		Name:                e.Str("name"),
		Durable:             broker.Has("dataDir"),
		Ring:                e.Str("limitPolicy") == "ring",
		ByOutcome:           e.Str("flowMode") == "completion",
		Priorities:          int(e.Int("priorities")),
		DeadLetterAddress:   e.Str("deadLetterAddress"),
		ExpiryAddress:       e.Str("expiryAddress"),
		MaxDeliveryAttempts: uint32(e.Int("maxDeliveryAttempts")),
		DuplicateWindow:     int(e.Int("duplicateWindow")),
		Lifetime:            queue.Lifetime(slices.Index(lifetimes, e.Str("lifetimePolicy"))),
		Waypoint:            e.Bool("waypoint"),
		Events:              queue.Events(e.Int("generateQueueEvents")),
	}
	if !d.Ring {
		d.Refusal = queue.Refusal(slices.Index(limitPolicies, e.Str("limitPolicy")))
	}
	if e.Has("durable") {
		d.Durable = d.Durable && e.Bool("durable") // without a dataDir it is in memory
	}
	given := func(name string) *int64 {
		if n, ok := e.Attrs[name].(int64); ok {
			return &n
		}
		return nil
	}
	limits := queue.Limits{
		MaxCount: given("maxCount"), FlowStopCount: given("flowStopCount"), FlowResumeCount: given("flowResumeCount"),
		MaxSize: given("maxSize"), FlowStopSize: given("flowStopSize"), FlowResumeSize: given("flowResumeSize"),
	}
	ignored, err := limits.Resolve(d, defaultsOf(broker))
	if err != nil {
		return nil, aboutAttribute(e, err)
	}
	if len(ignored) > 0 {
		return nil, attrErrorf(e.Type, ignored[0], "its senders never stop: give %s too", strings.Replace(ignored[0], "Resume", "Stop", 1))
	}
	return d, nil
}

func defaultsOf(broker *Entity) queue.Defaults {
	return queue.Defaults{QueueLimit: broker.Int("defaultQueueLimit"), FlowStop: broker.Int("defaultFlowStopThreshold"),
		FlowResume: broker.Int("defaultFlowResumeThreshold")}
}

// aboutAttribute takes the name of the attribute from the start of an error's text.
func aboutAttribute(e *Entity, err error) *AttrError {
	attr, text, _ := strings.Cut(err.Error(), ": ")
	about := attrErrorf(e.Type, attr, "'%s': %s", attr, text)
	about.Plain = text
	return about
}

// checkBroker refuses thresholds that no queue could have.
func checkBroker(e *Entity) []error {
	if err := defaultsOf(e).Check(); err != nil {
		return []error{aboutAttribute(e, err)}
	}
	return nil
}

// checkQueue refuses what cannot be said of a queue, whatever its broker.
func checkQueue(e *Entity) (errs []error) {
	if levels := e.Int("priorities"); levels > 10 {
		errs = append(errs, attrErrorf(e.Type, "priorities", "%d is above 10, the number of priorities there are", levels))
	}
	if n := e.Int("generateQueueEvents"); n > int64(queue.AllEvents) {
		errs = append(errs, attrErrorf(e.Type, "generateQueueEvents", "%d is none of 0, 1 and 2", n))
	}
	if e.Type.Name != "queue" || !e.Bool("waypoint") || !e.Has("name") {
		return errs
	}
	name := e.Str("name")
	if slices.ContainsFunc(strings.FieldsFunc(name, func(r rune) bool { return r == '.' || r == '/' }),
		func(word string) bool { return word == "*" || word == "#" }) || address.CheckAutoLink(name, 0) != nil {
		errs = append(errs, attrErrorf(e.Type, "name", "'%s' cannot be the address of a waypoint", name))
	}
	return errs
}

// queueIdentity tells a queue from all others of the router.
func queueIdentity(e *Entity) string { return fmt.Sprintf("%s/%s", e.Str("broker"), e.Str("name")) }

// LifetimePolicy is how the schema calls a lifetime.
func LifetimePolicy(l queue.Lifetime) string { return lifetimes[l] }

// LimitPolicy and FlowMode are how the schema calls what a queue does at its limit, and how it stops its senders.
func LimitPolicy(d *queue.Definition) string {
	if d.Ring {
		return "ring"
	}
	return limitPolicies[d.Refusal]
}

// FlowMode: see LimitPolicy.
func FlowMode(d *queue.Definition) string {
	if d.ByOutcome {
		return "completion"
	}
	return "credit"
}

// QueueEntity is QueueDefinition the other way round. Given is what does not follow from the rest: a threshold that stands
// where the limit puts it moves with the limit when that is changed.
func QueueEntity(d *queue.Definition, broker *Entity) *Entity {
	attrs := map[string]any{
		"name": d.Name, "broker": broker.Str("name"), "waypoint": d.Waypoint, "durable": d.Durable, "maxCount": d.MaxCount,
		"limitPolicy": LimitPolicy(d), "flowMode": FlowMode(d), "priorities": int64(max(1, d.Priorities)), "maxDeliveryAttempts": int64(d.MaxDeliveryAttempts),
		"duplicateWindow": int64(d.DuplicateWindow), "generateQueueEvents": int64(d.Events),
	}
	for name, value := range map[string]string{"deadLetterAddress": d.DeadLetterAddress, "expiryAddress": d.ExpiryAddress} {
		if value != "" {
			attrs[name] = value
		}
	}
	if d.MaxSize != broker.Int("defaultQueueLimit") {
		attrs["maxSize"] = d.MaxSize
	}
	t := TypeByName("queue")
	e, _, _ := Normalize(t, attrs)
	e.Attrs["maxSize"], e.Attrs["lifetimePolicy"] = d.MaxSize, lifetimes[d.Lifetime]
	for _, threshold := range []struct {
		name  string
		value int64
		of    func(*queue.Definition) int64
	}{ // a resume value follows from the stop value
		{"flowStopCount", d.FlowStopCount, func(d *queue.Definition) int64 { return d.FlowStopCount }},
		{"flowStopSize", d.FlowStopSize, func(d *queue.Definition) int64 { return d.FlowStopSize }},
		{"flowResumeCount", d.FlowResumeCount, func(d *queue.Definition) int64 { return d.FlowResumeCount }},
		{"flowResumeSize", d.FlowResumeSize, func(d *queue.Definition) int64 { return d.FlowResumeSize }},
	} {
		if derived, err := QueueDefinition(e, broker); err != nil || threshold.of(derived) != threshold.value {
			e.Attrs[threshold.name], e.Given[threshold.name] = threshold.value, 0
		}
	}
	for name, value := range map[string]int64{"flowStopCount": d.FlowStopCount, "flowStopSize": d.FlowStopSize,
		"flowResumeCount": d.FlowResumeCount, "flowResumeSize": d.FlowResumeSize} {
		e.Attrs[name] = value
	}
	return e
}
