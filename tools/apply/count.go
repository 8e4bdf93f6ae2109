package apply

import (
	"context"
	"fmt"
	"slices"

	"qdrouter/management/client"
	"qdrouter/tools/report"
)

// A counter counts the messages that a retirement would delete. Each broker that has a name has its own shard of it.
type counter struct {
	ctx     context.Context
	agent   *client.Agent
	absent  []string        // the hubs that do not answer
	brokers map[string]bool // by router, whether its brokers are online; nil until it is needed
	depths  map[[2]string]map[string]int64
}

func newCounter(ctx context.Context, agent *client.Agent, absent []string) *counter {
	return &counter{ctx: ctx, agent: agent, absent: absent, depths: map[[2]string]map[string]int64{}}
}

// describe says how many messages an entity has at these routers. It gives no number unless all of them have answered.
func (c *counter) describe(entityType, name string, routers []string) string {
	const unknown = "all its messages"
	if c.brokers == nil {
		c.brokers = report.BrokerRouters(c.ctx, c.agent)
	}
	total, isCounted := int64(0), false
	for _, id := range routers {
		isOnline, hasBroker := c.brokers[id] // a cluster's broker is at its leader
		if slices.Contains(c.absent, id) || (hasBroker && !isOnline) {
			return unknown
		}
		if hasBroker {
			depths := c.depthsAt(id, entityType)
			if depths == nil {
				return unknown
			}
			total, isCounted = total+depths[name], true
		}
	}
	switch {
	case !isCounted:
		return unknown
	case total == 1:
		return "1 message"
	}
	return fmt.Sprintf("%d messages", total)
}

// depthsAt returns the number of messages by name at a router, or nil if the router does not answer.
func (c *counter) depthsAt(id, entityType string) map[string]int64 {
	depths, isAsked := c.depths[[2]string{id, entityType}]
	if isAsked {
		return depths
	}
	attributes := []string{"name", "msgDepth"}
	if entityType == "topic" {
		attributes = append(attributes, "retainedCount")
	}
	if table, err := c.agent.At(id).Query(c.ctx, entityType, attributes, 0); err == nil {
		depths = map[string]int64{}
		for row := range table.All() {
			var entity client.Map
			for i, name := range table.Names {
				entity = entity.With(name, row[i])
			}
			depths[entity.Text("name")] += entity.Number("msgDepth") + entity.Number("retainedCount")
		}
	}
	c.depths[[2]string{id, entityType}] = depths
	return depths
}
