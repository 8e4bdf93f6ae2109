package testbed

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/client"
)

var (
	LastValue      = client.Attributes{"lastValueKey": "symbol"}
	SmallLastValue = client.Attributes{"lastValueKey": "symbol", "maxCount": 2}
)

const SmallQueueSize = 10000

// Section returns a section of a configuration file.
func Section(kind string, values client.Attributes) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s {\n", kind)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		fmt.Fprintf(&b, "    %s: %v\n", key, values[key])
	}
	return b.String() + "}\n"
}

// QueueSection returns the section of a queue with default settings.
func QueueSection(name string) string { return Section("queue", client.Attributes{"name": name}) }

// MemoryQueueSection returns the section of a queue that is not durable.
func MemoryQueueSection(name string) string {
	return Section("queue", client.Attributes{"name": name, "durable": false})
}

// StoreSection returns the section of a broker that stores its queues on disk.
func StoreSection(t testing.TB) string {
	return Section("broker", client.Attributes{"name": "broker", "dataDir": t.TempDir()})
}

// TopicSection returns the section of a topic with default settings.
func TopicSection(name string) string { return Section("topic", client.Attributes{"name": name}) }

// CoordinatorRoute is the hand-written link route that transactions needed in earlier releases.
func CoordinatorRoute(prefix string) string {
	return Section("linkRoute", client.Attributes{"prefix": prefix + "$coordinator", "direction": "in", "containerId": "broker"})
}

var EventsTemplate = Section("topicTemplate", client.Attributes{"prefix": "events"})

// WithStore adds a broker with a data directory to queue sections, so that durable messages wait for the disk.
func WithStore(t *testing.T, queues []string) []string {
	return append([]string{StoreSection(t)}, queues...)
}
