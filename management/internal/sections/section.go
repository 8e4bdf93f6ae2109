package sections

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// A Host reads the brokers of a router. Brokers are given by name.
type Host interface {
	// Define returns what a section asks its broker to store.
	Define(section *config.Entity) (*queue.Definition, error)
	// DefineWith returns what a section would ask its broker to store if the broker had the given defaults.
	DefineWith(section *config.Entity, defaults Defaults) (*queue.Definition, error)
	// Value returns a definition's value of an attribute of its section type.
	Value(d *queue.Definition, attribute string) any
	// Lookup returns the present definition of a name, or nil. It need not find bridges.
	Lookup(broker, name string) *queue.Definition
	// Queues returns a new list of all that a broker stores, including bridges.
	Queues(broker string) []Queue
	// Templates returns the sections of a broker's templates.
	Templates(broker string) *queuelink.Templates[*config.Entity]
	// Warnf logs a warning.
	Warnf(format string, args ...any)
}

// A Queue is a stored queue, topic, subscription, source or bridge.
type Queue struct {
	Definition *queue.Definition
	Count      int64 // Count is the number of messages in the queue.
	Links      int
}

// ByName indexes a broker's queues by name.
func ByName(queues []Queue) map[string]*Queue {
	stored := make(map[string]*Queue, len(queues))
	for i := range queues {
		stored[queues[i].Definition.Name] = &queues[i]
	}
	return stored
}

// TypeOf returns the type of the section that defines d.
func TypeOf(d *queue.Definition) string {
	switch d.Role {
	case queue.Log:
		return "replicationSource"
	case queue.Bridging:
		return "replicationBridge"
	}
	if d.Topic.Enabled {
		return "topic"
	}
	if d.Subscription.Declared {
		return "subscription"
	}
	return "queue"
}

// IsQueueOrTopic reports whether a type is one of these two.
func IsQueueOrTopic(typeName string) bool { return typeName == "queue" || typeName == "topic" }

// IsListed reports whether the entities of a type are names in the queue directory.
func IsListed(typeName string) bool {
	return IsQueueOrTopic(typeName) || typeName == "subscription"
}

// Listed returns the sections of those types, each after the ones that it needs.
func Listed(file *config.Config) []*config.Entity {
	return slices.Concat(file.Of("queue"), file.Of("topic"), file.Of("subscription"))
}

// WithAttribute returns a copy of a section with that value of an attribute, or without the attribute if value is nil.
func WithAttribute(e *config.Entity, name string, value any) *config.Entity {
	changed := *e
	changed.Attrs = maps.Clone(e.Attrs)
	changed.Attrs[name] = value
	if value == nil {
		delete(changed.Attrs, name)
	}
	return &changed
}

// Difference lists the settings in which a stored definition differs from the file's, or returns "". It leaves out durable,
// which cannot be changed.
func Difference(h Host, stored, file *queue.Definition) string {
	if *stored == *file {
		return ""
	}
	if TypeOf(stored) != TypeOf(file) {
		return "it is a " + TypeOf(stored) + " in the store"
	}
	var names []string
	for _, attribute := range config.TypeByName(TypeOf(file)).Attributes {
		if attribute.Create && attribute.Name != "durable" {
			names = append(names, attribute.Name)
		}
	}
	return describeAttributes(h, names, stored, file)
}

// describeAttributes lists those of the named attributes in which a stored definition differs from the file's.
func describeAttributes(h Host, names []string, stored, file *queue.Definition) string {
	text := func(v any) any {
		if v == nil {
			return "not set"
		}
		return v
	}
	var list []string
	for _, name := range names {
		if was, is := h.Value(stored, name), h.Value(file, name); was != is {
			list = append(list, fmt.Sprintf("%s is %v in the store and %v in the file", name, text(was), text(is)))
		}
	}
	return strings.Join(list, ", ")
}
