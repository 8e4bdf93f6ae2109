package management

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

var longSource, longBridge = config.LongName("replicationSource"), config.LongName("replicationBridge")

var sourceColumns = columns[queueRow]{
	"name":          func(q *queueRow) any { return q.Definition.Name },
	"identity":      func(q *queueRow) any { return q.identity() },
	"type":          func(*queueRow) any { return longSource },
	"broker":        func(q *queueRow) any { return q.broker },
	"linkRoute":     func(q *queueRow) any { return q.Definition.Waypoint },
	"maxSize":       func(q *queueRow) any { return q.Definition.MaxSize },
	"onBacklog":     func(q *queueRow) any { return config.OnBacklog(&q.Definition) },
	"state":         sourceState,
	"events":        func(q *queueRow) any { return uint64(q.Count) },
	"eventOctets":   func(q *queueRow) any { return uint64(q.Size) },
	"lagSeconds":    func(q *queueRow) any { return since(q.now, q.Oldest) },
	"eventsSent":    func(q *queueRow) any { return q.Dequeued[queue.Taken] },
	"eventsDropped": func(q *queueRow) any { return q.Dequeued[queue.Displaced] },
}

func sourceState(q *queueRow) any {
	switch {
	case q.FlowStopped:
		return "blocked"
	case q.Consumers == 0:
		return "waiting"
	}
	return "running"
}

// A bridgeRow is a bridge with the name of its broker.
type bridgeRow struct {
	broker string
	broker.BridgeInfo
}

var bridgeColumns = columns[bridgeRow]{
	"name":              func(b *bridgeRow) any { return b.Definition.Name },
	"identity":          func(b *bridgeRow) any { return b.broker + "/" + b.Definition.Name },
	"type":              func(*bridgeRow) any { return longBridge },
	"broker":            func(b *bridgeRow) any { return b.broker },
	"source":            func(b *bridgeRow) any { return b.Definition.Bridge.Source },
	"connector":         func(b *bridgeRow) any { return orNull(b.Definition.Bridge.Connector) },
	"ack":               func(b *bridgeRow) any { return int64(b.Definition.Bridge.Ack) },
	"onGap":             func(b *bridgeRow) any { return config.OnGap(b.Definition.Bridge.OnGap) },
	"initialSync":       func(b *bridgeRow) any { return b.Definition.Bridge.Sync },
	"state":             func(b *bridgeRow) any { return string(b.State) },
	"reason":            func(b *bridgeRow) any { return orNull(b.Why) },
	"copies":            func(b *bridgeRow) any { return uint64(b.Copies) },
	"lagMilliseconds":   func(b *bridgeRow) any { return uint64(b.Lag) },
	"eventsApplied":     func(b *bridgeRow) any { return b.Applied },
	"lastEvent":         func(b *bridgeRow) any { return uint64(b.Last) },
	"duplicatesDropped": func(b *bridgeRow) any { return b.Duplicates },
	"gaps":              func(b *bridgeRow) any { return b.Gaps },
	"unknownDequeues":   func(b *bridgeRow) any { return b.Unknown },
}

func sourceRows(a *Agent, _ Asker) table {
	t := queueRows(a, Asker{}).(*snapshot[queueRow])
	t.columns = sourceColumns
	t.rows = slices.DeleteFunc(t.rows, func(q queueRow) bool { return q.Definition.Role != queue.Log })
	return t
}

func bridgeRows(a *Agent, _ Asker) table {
	t := &snapshot[bridgeRow]{columns: bridgeColumns}
	for _, b := range a.brokers() {
		for _, i := range a.server.Broker(b.Str("name")).Bridges() {
			t.rows = append(t.rows, bridgeRow{b.Str("name"), i})
		}
	}
	return t
}

// createReplica answers CREATE for both parts of the replication between sites.
func createReplica(a *Agent, k *kind, req *Request) (any, error) {
	e, err := a.requested(k, req)
	if err != nil {
		return nil, err
	}
	if _, err := a.assignBroker(e); err != nil {
		return nil, err
	}
	if a.hasReplica(e) {
		return nil, badRequest("There is a %s '%s' already", k.Name, e.Str("name"))
	}
	if err := a.putReplica(e); err != nil {
		return nil, err
	}
	return a.readReplica(k, e)
}

func (a *Agent) readReplica(k *kind, e *config.Entity) (any, error) {
	identity, _ := config.Identity(e, nil)
	return coreRead(a, k, &Request{Properties: amqp.Map{{Key: "identity", Value: identity}}})
}

func (a *Agent) hasReplica(e *config.Entity) bool {
	b := a.server.Broker(e.Str("broker"))
	if q, ok := b.Queue(e.Str("name")); ok {
		return q.Definition.Role == queue.Log
	}
	return slices.ContainsFunc(b.Bridges(), func(i broker.BridgeInfo) bool { return i.Definition.Name == e.Str("name") })
}

// putReplica makes a source or a bridge what an entity says of it.
func (a *Agent) putReplica(e *config.Entity) error {
	b := a.server.Broker(e.Str("broker"))
	if b.Where() != nil {
		return nil // the leader creates it
	}
	d, err := a.definitionOf(e)
	if err != nil {
		return badRequest("%s", oneLine(err))
	}
	put := b.Declare
	if a.hasReplica(e) {
		put = func(d ...queue.Definition) error { return b.Update(d[0]) }
		a.dropRoutes(e.Str("broker") + "/" + d.Name) // attached links stay
	}
	if err := put(*d); err != nil {
		return badRequest("%s", oneLine(err))
	}
	return a.routeReplicas(e.Str("broker"))
}

// routeReplicas has the router pass on the links of bridges: to the sources of a broker, and from its bridges to connectors.
func (a *Agent) routeReplicas(name string) error {
	b := a.server.Broker(name)
	for _, q := range b.Queues() {
		if d := q.Definition; d.Role == queue.Log && d.Waypoint {
			if err := a.routeReplica(name+"/"+d.Name, d.Name, "containerId", name); err != nil {
				return err
			}
		}
	}
	for _, i := range b.Bridges() {
		if d := i.Definition; d.Bridge.Connector != "" {
			if err := a.routeReplica(name+"/"+d.Name, d.Bridge.Source, "connection", d.Bridge.Connector); err != nil {
				return err
			}
		}
	}
	return nil
}

// routeReplica makes the link routes of one source or bridge, unless they are there.
func (a *Agent) routeReplica(identity, address, by, where string) error {
	if a.templateRoutes[identity] != nil {
		return nil
	}
	return a.addRoutes(identity, amqp.Map{{Key: "pattern", Value: address}, {Key: by, Value: where}})
}

func deleteReplica(a *Agent, k *kind, req *Request) (any, error) {
	name, owner, err := a.replicaOf(k, req)
	if err != nil {
		return nil, err
	}
	if err := a.server.Broker(owner).Delete(name, false, false); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	a.dropRoutes(owner + "/" + name)
	return nil, nil
}

// replicaOf finds the source or bridge that a request names.
func (a *Agent) replicaOf(k *kind, req *Request) (name, owner string, err error) {
	row, err := coreRead(a, k, req)
	if err != nil {
		return "", "", err
	}
	of := func(key string) string { v, _ := row.(amqp.Map).Get(key); return scalarText(v) }
	return of("name"), of("broker"), nil
}

func resumeBridge(a *Agent, k *kind, req *Request) (any, error) {
	name, owner, err := a.replicaOf(k, req)
	if err == nil {
		err = a.server.Broker(owner).ResumeBridge(name)
	}
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return nil, nil
}

func promoteBridge(a *Agent, k *kind, req *Request) (any, error) {
	args, err := arguments(k, "PROMOTE", req)
	if err != nil {
		return nil, err
	}
	name, owner, err := a.replicaOf(k, req)
	if err != nil {
		return nil, err
	}
	return a.promote(a.server.Broker(owner), name, args)
}

func promoteQueue(a *Agent, b *broker.Broker, q *queueRow, args map[string]any) (any, error) {
	return a.promote(b, q.Definition.Name, args)
}

// promote lets clients use copies, and says whether they may do so already.
func (a *Agent) promote(b *broker.Broker, name string, args map[string]any) (any, error) {
	begun, err := b.Promote(name, args["force"] == true)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	state := "done"
	if begun > 0 {
		state = "begun"
	}
	return amqp.Map{{Key: "state", Value: state}}, nil
}

// A move says that a queue of a broker is something else to other sites than it was. The zero value is about all queues.
type move struct{ broker, queue string }

// maxMoves is how many wait one by one.
const maxMoves = 1000

// QueueMoved gives the router the address of a queue that clients may use here from now on, or takes it away. It does not wait.
func (a *Agent) QueueMoved(broker, queue string) {
	select {
	case a.moves <- move{broker, queue}:
	default: // there are too many to look at each
		select {
		case <-a.moves:
		default:
		}
		select {
		case a.moves <- move{}:
		default:
		}
	}
}

func (a *Agent) followMove(m move) {
	a.mu.Lock()
	defer a.mu.Unlock()
	rows := queueRows(a, Asker{}).(*snapshot[queueRow]).rows
	if m.queue != "" {
		rows = queueByIdentity(a, []string{m.broker + "/" + m.queue}).(*snapshot[queueRow]).rows
	}
	for _, q := range rows {
		a.followQueue(q.broker, &q.Definition)
	}
}

// serves reports whether the address of a queue's name leads to it.
func serves(d *queue.Definition) bool { return d.Waypoint && d.Role == queue.Live }
