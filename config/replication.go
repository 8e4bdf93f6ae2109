package config

import (
	"crypto/rand"
	"slices"
	"strings"

	"qdrouter/broker/queue"
)

// isReplication reports whether the entity is a replicationSource or a replicationBridge.
func (e *Entity) isReplication() bool {
	return e.Type.Name == "replicationSource" || e.Type.Name == "replicationBridge"
}

// SourceDefinition returns the definition of a replicationSource's event queue. The error is an *AttrError.
func SourceDefinition(e, broker *Entity) (*queue.Definition, error) {
	d := &queue.Definition{
		Name: e.Str("name"), Durable: broker.HasStore(), Waypoint: e.Bool("linkRoute"), Ring: e.Str("onBacklog") == "drop",
		Role: queue.Log, Feed: queue.Feed{Origin: rand.Text()},
		Access: queue.Access{User: e.Str("bridgeUser")},
	}
	routers := strings.Split(e.Str("bridgeRouter"), ",")
	for i := range routers {
		routers[i] = strings.TrimSpace(routers[i])
	}
	d.Access.Routers = strings.Join(routers, ",")
	if e.Has("bridgeRouter") && slices.Contains(routers, "") {
		return nil, attrErrorf(e.Type, "bridgeRouter", "a router id is empty")
	}
	if e.Has("bridgeUser") && d.Access.User == "" {
		return nil, attrErrorf(e.Type, "bridgeUser", "the user name is empty")
	}
	l := queue.Limits{}
	if n, ok := e.Attrs["maxSize"].(int64); ok {
		l.MaxSize = &n
	}
	if _, err := l.Resolve(d, queueDefaults(broker)); err != nil {
		return nil, toAttrError(e, err)
	}
	return d, nil
}

// BridgeDefinition returns the definition under which a broker stores a replicationBridge, alongside its queues.
func BridgeDefinition(e, broker *Entity) *queue.Definition {
	return &queue.Definition{Name: e.Str("name"), Durable: broker.HasStore(), Role: queue.Bridging, Bridge: queue.Bridge{
		Source: e.Str("source"), Connector: e.Str("connector"), Ack: int(e.Int("ack")), Sync: e.Bool("initialSync"),
		OnGap: queue.OnGap(slices.Index(onGapValues, e.Str("onGap"))),
	}}
}

// onGapValues lists the values of the onGap attribute in the order of [queue.OnGap].
var onGapValues = []string{"stop", "continue", "resync"}

// OnGap returns the value of the onGap attribute for g.
func OnGap(g queue.OnGap) string { return onGapValues[g] }

// OnBacklog returns the value of the onBacklog attribute for d.
func OnBacklog(d *queue.Definition) string {
	if d.Ring {
		return "drop"
	}
	return "block"
}

// Site returns the value of the site attribute for d: the queue's role in replication.
func Site(d *queue.Definition) string {
	if d.Role == queue.Copy && d.Until != 0 {
		return "incomplete"
	}
	return [...]string{queue.Live: "live", queue.Copy: "copy", queue.Former: "former", queue.Log: "log", queue.Bridging: "bridge", queue.Counting: "bridge"}[d.Role]
}
