package config

import (
	"crypto/rand"
	"slices"
	"strings"

	"qdrouter/broker/queue"
)

// replicates reports whether the entity is a part of the replication between sites that a broker has.
func (e *Entity) replicates() bool {
	return e.Type.Name == "replicationSource" || e.Type.Name == "replicationBridge"
}

// SourceDefinition works out what the queue of a replicationSource is to be. The error is an *AttrError.
func SourceDefinition(e, broker *Entity) (*queue.Definition, error) {
	d := &queue.Definition{
		Name: e.Str("name"), Durable: broker.Has("dataDir"), Waypoint: e.Bool("linkRoute"), Ring: e.Str("onBacklog") == "drop",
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
	if _, err := l.Resolve(d, defaultsOf(broker)); err != nil {
		return nil, aboutAttribute(e, err)
	}
	return d, nil
}

// OpenSourceWarning returns the warning for a replicationSource that does not restrict who acts as its bridge, or "".
func OpenSourceWarning(d *queue.Definition) string {
	if d.Access.User != "anonymous" && d.Access != (queue.Access{}) {
		return ""
	}
	return "any client that reaches this address can read the replicated messages and, while the bridge is away, consume the events " +
		"and demote the queues: set bridgeUser to the user that the other site authenticates as or, in one network, bridgeRouter to its router's id"
}

// BridgeDefinition is what stands for a replicationBridge among the queues of its broker.
func BridgeDefinition(e, broker *Entity) *queue.Definition {
	return &queue.Definition{Name: e.Str("name"), Durable: broker.Has("dataDir"), Role: queue.Bridging, Bridge: queue.Bridge{
		Source: e.Str("source"), Connector: e.Str("connector"), Ack: int(e.Int("ack")), Sync: e.Bool("initialSync"),
		OnGap: queue.OnGap(slices.Index(onGap, e.Str("onGap"))),
	}}
}

// onGap has the values of that attribute in the order of [queue.OnGap].
var onGap = []string{"stop", "continue", "resync"}

// OnGap is how the schema calls what a bridge does at a gap.
func OnGap(g queue.OnGap) string { return onGap[g] }

// OnBacklog is how the schema calls what happens when too many events wait.
func OnBacklog(d *queue.Definition) string {
	if d.Ring {
		return "drop"
	}
	return "block"
}

// Site is how the schema calls what a queue is to other sites.
func Site(d *queue.Definition) string {
	if d.Role == queue.Copy && d.Until != 0 {
		return "incomplete"
	}
	return [...]string{queue.Live: "live", queue.Copy: "copy", queue.Former: "former", queue.Log: "log", queue.Bridging: "bridge", queue.Counting: "bridge"}[d.Role]
}
