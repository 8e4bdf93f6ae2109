package management

import (
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
	"qdrouter/management/internal/sections"
)

// A sectionHost is the [sections.Host] of an agent. The agent's lock must be held. It only reads the agent and its brokers, so it has no
// state to conserve.
type sectionHost struct{ a *Agent }

func (h sectionHost) Define(e *config.Entity) (*queue.Definition, error) { return h.a.definitionOf(e) }

func (h sectionHost) DefineWith(e *config.Entity, defaults sections.Defaults) (*queue.Definition, error) {
	owner := h.a.entity("broker/" + e.Str("broker")).config
	for name, value := range defaults {
		owner = sections.WithAttribute(owner, name, value)
	}
	return definitionAt(e, owner)
}

func (sectionHost) Value(d *queue.Definition, attribute string) any {
	row := &queueRow{QueueInfo: broker.QueueInfo{Definition: *d}}
	switch d.Role {
	case queue.Log:
		return sourceColumns[attribute](row)
	case queue.Bridging:
		return bridgeColumns[attribute](&bridgeRow{BridgeInfo: broker.BridgeInfo{Definition: *d}})
	}
	if d.Topic.Enabled {
		return topicColumns[attribute](&topicRow{queueRow: *row})
	}
	if d.Subscription.Declared {
		return subscriptionColumns[attribute](&subscriptionRow{queueRow: *row})
	}
	return queueColumns[attribute](row)
}

func (h sectionHost) Lookup(broker, name string) *queue.Definition {
	if q, ok := h.a.server.Broker(broker).Queue(name); ok {
		return &q.Definition
	}
	return nil
}

func (h sectionHost) Queues(broker string) []sections.Queue {
	return queuesAndBridges(h.a.server.Broker(broker))
}

func (h sectionHost) Templates(broker string) *queuelink.Templates[*config.Entity] {
	return h.a.templatesOf(broker)
}

func (h sectionHost) Warnf(format string, args ...any) { h.a.warningf(format, args...) }

func queuesAndBridges(b *broker.Broker) []sections.Queue {
	queues := b.Queues()
	all := make([]sections.Queue, len(queues))
	for i := range queues {
		q := &queues[i]
		all[i] = sections.Queue{Definition: &q.Definition, Count: q.Count, Links: q.Producers + q.Consumers}
	}
	for _, bridge := range b.Bridges() {
		all = append(all, sections.Queue{Definition: &bridge.Definition})
	}
	return all
}

// storedQueues returns a broker's queues, sources and bridges; see [sections.ByName].
func storedQueues(b *broker.Broker) map[string]*sections.Queue {
	return sections.ByName(queuesAndBridges(b))
}
