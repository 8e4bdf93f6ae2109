package management

import (
	"fmt"
	"slices"
	"strconv"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/linkroute"
)

var longSource, longBridge = config.LongName("replicationSource"), config.LongName("replicationBridge")

var sourceColumns = columns[queueRow]{
	"name":          func(q *queueRow) any { return q.Definition.Name },
	"identity":      func(q *queueRow) any { return q.identity() },
	"type":          func(*queueRow) any { return longSource },
	"broker":        func(q *queueRow) any { return q.broker },
	"linkRoute":     func(q *queueRow) any { return q.Definition.Waypoint },
	"bridgeUser":    func(q *queueRow) any { return orNull(q.Definition.Access.User) },
	"bridgeRouter":  func(q *queueRow) any { return orNull(q.Definition.Access.Routers) },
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
	"promoting":         func(b *bridgeRow) any { return uint64(b.Promoting) },
	"syncing":           func(b *bridgeRow) any { return b.Syncing },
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
	if away := a.server.Broker(e.Str("broker")).Where(); away != nil {
		return nil, badRequest("%s", oneLine(away))
	}
	if a.hasReplica(e) {
		return nil, badRequest("There is a %s '%s' already", k.Name, e.Str("name"))
	}
	if err := a.putReplica(e); err != nil {
		return nil, err
	}
	if q, ok := a.server.Broker(e.Str("broker")).Queue(e.Str("name")); ok {
		a.warnIfOpen(&q.Definition)
	}
	return a.readReplica(k, e)
}

// warnIfOpen warns about a source that is not in the file, and so was not checked with it.
func (a *Agent) warnIfOpen(source *queue.Definition) {
	if warning := config.OpenSourceWarning(source); warning != "" {
		a.warningf("replicationSource %s: %s", source.Name, warning)
	}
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
	if m := a.server.Cluster(e.Str("broker")); m != nil {
		if err := m.RequireVersion(d.Version(), "a replicationSource with bridgeUser or bridgeRouter"); err != nil {
			return badRequest("%s", oneLine(err))
		}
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
		if d, identity := q.Definition, name+"/"+q.Definition.Name; d.Role == queue.Log && d.Waypoint && a.templateRoutes[identity] == nil {
			if err := a.addRoutes(identity, amqp.Map{{Key: "pattern", Value: d.Name}, {Key: "containerId", Value: name}}); err != nil {
				return err
			}
		}
	}
	for _, i := range b.Bridges() {
		if err := a.routeBridge(name, &i.Definition); err != nil {
			return err
		}
	}
	return nil
}

// routeBridge creates the link routes over a bridge's connector, unless they exist. They serve only that bridge, because
// the other site gives the connector rights that clients must not borrow.
func (a *Agent) routeBridge(broker string, d *queue.Definition) error {
	identity := broker + "/" + d.Name
	if d.Bridge.Connector == "" || a.templateRoutes[identity] != nil {
		return nil
	}
	for _, direction := range []string{"in", "out"} {
		route, err := a.linkRoutes.Add(linkroute.LinkRoute{
			Name: identity + "/" + direction, Pattern: d.Bridge.Source, Direction: direction, Connection: d.Bridge.Connector,
			Broker: broker, Bridge: d.Name,
		})
		if err != nil {
			return badRequest("%s", oneLine(err))
		}
		id := strconv.FormatUint(route.ID, 10)
		a.created(a.kindOf("router.config.linkRoute"), amqp.Map{{Key: "identity", Value: id}, {Key: "name", Value: route.Name}})
		a.templateRoutes[identity] = append(a.templateRoutes[identity], id)
	}
	return nil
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

// bridgeInfo returns a broker's bridge of that name.
func bridgeInfo(b *broker.Broker, name string) (broker.BridgeInfo, bool) {
	for _, i := range b.Bridges() {
		if i.Definition.Name == name {
			return i, true
		}
	}
	return broker.BridgeInfo{}, false
}

func resumeBridge(a *Agent, k *kind, req *Request) (any, error) {
	name, owner, err := a.replicaOf(k, req)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	b := a.server.Broker(owner)
	if i, _ := bridgeInfo(b, name); i.State != broker.BridgeGap && !i.Syncing {
		return nil, badRequest("There is nothing to resume: the bridge '%s' has not stopped at a gap; it is %s", name, bridgeStatus(&i))
	}
	if err := b.ResumeBridge(name); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return nil, nil
}

func bridgeStatus(i *broker.BridgeInfo) string {
	if i.Why == "" {
		return string(i.State)
	}
	return fmt.Sprintf("%s (%s)", i.State, i.Why)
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
	b := a.server.Broker(owner)
	if i, _ := bridgeInfo(b, name); i.Copies == 0 {
		return nil, badRequest("There is nothing to promote: the bridge '%s' has no replicas; it is %s", name, bridgeStatus(&i))
	}
	return a.promote(b, name, name, args)
}

func promoteQueue(a *Agent, b *broker.Broker, q *queueRow, args map[string]any) (any, error) {
	bridge := ""
	if q.Definition.Role == queue.Copy {
		bridge = q.Definition.Feed.Bridge
	}
	return a.promote(b, q.Definition.Name, bridge, args)
}

// promote promotes a replica of a bridge, or all of them, and says whether clients can use them already.
func (a *Agent) promote(b *broker.Broker, name, bridge string, args map[string]any) (any, error) {
	force := args["force"] == true
	if i, _ := bridgeInfo(b, bridge); !force && (i.State == broker.BridgeGap || i.State == broker.BridgeWaiting) {
		return nil, badRequest("The bridge '%s' is %s, so its replicas lack changes. Let it catch up, or promote them as they are with --force", bridge, bridgeStatus(&i))
	}
	begun, err := b.Promote(name, force)
	if err != nil && name == bridge {
		return nil, badRequest("%s. Any other replicas of the bridge are promoted, or wait for the handover", oneLine(err))
	}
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
