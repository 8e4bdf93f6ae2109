package config

import (
	"maps"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
)

// IsTemplate reports whether the entity is a queueTemplate or a topicTemplate.
func (e *Entity) IsTemplate() bool {
	return e.Type.Name == "queueTemplate" || e.Type.Name == "topicTemplate"
}

func (e *Entity) isTopic() bool { return e.Type.Name == "topic" || e.Type.Name == "topicTemplate" }

// setTopic adds the settings of a topic or topicTemplate to its definition. It does nothing for other entities.
func setTopic(d *queue.Definition, e *Entity) error {
	if !e.isTopic() {
		return nil
	}
	d.Topic = queue.Topic{Enabled: true, Drop: e.Str("slowSubscriberPolicy") == "drop", ExpirySeconds: e.Int("subscriptionExpirySeconds"), Retain: e.Bool("retain")}
	d.Lifetime = queue.Manual
	if e.IsTemplate() {
		d.Lifetime = queue.WithoutLinks
	}
	for _, name := range []string{"flowStopCount", "flowResumeCount", "flowStopSize", "flowResumeSize"} {
		if d.Topic.Drop && e.IsGiven(name) && e.Int(name) != 0 {
			return attrErrorf(e.Type, name, "%s has no effect with slowSubscriberPolicy drop, which never pauses publishers", name)
		}
	}
	return checkRetain(d, e)
}

// checkRetain refuses the settings with which a topic could not give every subscription the current value of each key.
func checkRetain(d *queue.Definition, e *Entity) error {
	const needless = "a subscription holds one message for each key, so an absent one takes no more space than the retained values"
	switch {
	case !d.Topic.Retain:
	case d.LastValueKey == "":
		return attrErrorf(e.Type, "retain", "retain needs a lastValueKey: set it to the application property that identifies a value")
	case d.Topic.Drop:
		return attrErrorf(e.Type, "retain", "slowSubscriberPolicy drop would lose values, so remove it: %s", needless)
	case d.Ring:
		return attrErrorf(e.Type, "retain", "limitPolicy ring would lose values, so remove it: %s", needless)
	}
	return nil
}

// TopicAttributes returns the attributes that define a topic, without those that have their defaults.
func TopicAttributes(d *queue.Definition, broker *Entity) map[string]any {
	e := QueueEntity(d, broker)
	attrs := maps.Clone(e.Attrs)
	maps.DeleteFunc(attrs, func(name string, _ any) bool { return !e.IsGiven(name) })
	attrs["slowSubscriberPolicy"], attrs["subscriptionExpirySeconds"] = SlowSubscriberPolicy(d), d.Topic.ExpirySeconds
	attrs["retain"] = d.Topic.Retain
	return attrs
}

// SlowSubscriberPolicy returns the value of the slowSubscriberPolicy attribute for d.
func SlowSubscriberPolicy(d *queue.Definition) string {
	if d.Topic.Drop {
		return "drop"
	}
	return "block"
}

// CheckTemplatePrefix returns an error if a template of the other kind among entities has the same prefix as e.
func CheckTemplatePrefix(e *Entity, entities ...*Entity) error {
	words := func(e *Entity) string {
		return strings.ReplaceAll(address.Trim(address.Plain(e.Str("prefix"))), "/", ".")
	}
	for _, other := range entities {
		if e.IsTemplate() && other.IsTemplate() && other.Type != e.Type && words(other) == words(e) {
			return attrErrorf(e.Type, "prefix", "a %s has the prefix '%s' too: an address is either a queue or a topic", other.Type.Name, other.Str("prefix"))
		}
	}
	return nil
}

// topicMinimums returns the lower bounds of the attributes of a topic, and of more attributes that cannot be negative.
func topicMinimums(more ...string) map[string]int64 {
	m := maps.Clone(queueMinimums)
	for _, name := range append(more, "subscriptionExpirySeconds") {
		m[name] = 0
	}
	return m
}
