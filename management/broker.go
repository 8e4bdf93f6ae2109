package management

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// createBroker opens a broker and restores the waypoints of its stored queues.
func createBroker(a *Agent, e *entity) error {
	a.mu.unwatch()
	if err := a.server.CreateBroker(e.config); err != nil {
		return internalError("dataDir of broker '%s': %s", e.config.Str("name"), oneLine(err))
	}
	a.setLimits(e.config)
	a.restoreWaypoints(e.config.Str("name"))
	return nil
}

func (a *Agent) restoreWaypoints(name string) {
	if err := a.routeReplication(name); err != nil {
		a.errorf("Cannot create the link routes for replication on broker %s: %s", name, oneLine(err))
	}
	for _, q := range a.server.Broker(name).Queues() {
		if q.Definition.Waypoint {
			a.syncWaypoint(name, &q.Definition)
		}
	}
}

// updateBroker applies new limits. New defaults apply only to queues that are created or updated afterwards.
func updateBroker(a *Agent, e *entity) error { return a.configureBroker(e.config, nil) }

// deleteBroker closes a broker. Its data stays on disk and is loaded if the broker is created again. It refuses if the broker holds
// messages that exist only in memory.
func deleteBroker(a *Agent, e *entity) error {
	name := e.config.Str("name")
	if a.server.Cluster(name) != nil {
		return badRequest("The broker '%s' is part of a cluster: remove the broker and brokerCluster sections from the file and restart the router", name)
	}
	queues := a.server.Broker(name).Queues()
	for _, q := range queues {
		if q.Count > 0 && !(q.Definition.Durable && e.config.Has("dataDir")) {
			return badRequest("The queue %s/%s has %d messages, which would be lost: purge or move them first", name, q.Definition.Name, q.Count)
		}
	}
	for _, q := range queues {
		a.deleteWaypoint(name, q.Definition.Name)
		a.deleteRoutes(name + "/" + q.Definition.Name)
	}
	for _, b := range a.server.Broker(name).Bridges() {
		a.deleteRoutes(name + "/" + b.Definition.Name)
	}
	a.mu.unwatch()
	return a.server.DeleteBroker(name)
}

// refreshBroker adds the broker's state and statistics.
func refreshBroker(a *Agent, e *entity, attrs map[string]any) {
	b := a.server.Broker(e.config.Str("name"))
	if b == nil {
		return // the broker is still being created
	}
	i := b.Info()
	addUsage(attrs, b.Usage())
	attrs["state"], attrs["lastError"] = "running", nil
	if away := b.Where(); away != nil {
		attrs["state"], attrs["lastError"] = "following", away.Error()
	}
	if i.Store.Full {
		attrs["state"] = "full"
	}
	if i.Store.Failed != nil {
		attrs["state"], attrs["lastError"] = "failed", i.Store.Failed.Error()
	}
	if c := a.server.Cluster(e.config.Str("name")); c != nil && b.Where() != nil {
		i.Store = c.StoreStats() // a follower keeps the state following; its member reports a full or failed disk
	}
	attrs["queueCount"], attrs["connectionCount"], attrs["transactionsOpen"] = int64(i.Queues), int64(i.Connections), int64(i.Transactions)
	attrs["storeSize"], attrs["commits"], attrs["commitOps"] = i.Store.Size, int64(i.Store.Commits), int64(i.Store.Ops)
	attrs["storeLive"] = i.Store.Live
	attrs["commitLatencyP50"], attrs["commitLatencyP99"] = i.Store.LatencyP50.Microseconds(), i.Store.LatencyP99.Microseconds()
	attrs["corruptMessages"] = int64(i.Store.Damaged)
}

// assignBroker returns the broker that an entity belongs to. If the router has no broker, it creates the default in-memory one.
func (a *Agent) assignBroker(e *config.Entity) (owner *config.Entity, err error) {
	owner, err = config.AssignBroker(e, a.brokers())
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	if owner != nil {
		return owner, nil
	}
	made, err := a.newEntity(a.kindOf("broker"), config.NewBroker())
	if err != nil {
		return nil, err
	}
	if err := createBroker(a, made); err != nil {
		return nil, err
	}
	a.addEntity(made)
	return config.AssignBroker(e, []*config.Entity{made.config})
}

// addTemplateRoutes advertises a template. Its link routes serve the clients of routers that have no queue directory.
func (a *Agent) addTemplateRoutes(e *entity) error {
	if !e.config.Bool("linkRoute") {
		return nil
	}
	a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), true)
	return a.addRoutes(e.identity, amqp.Map{{Key: "prefix", Value: e.config.Str("prefix")}, {Key: "containerId", Value: e.config.Str("broker")}})
}

// addRoutes creates a link route in each direction, owned by the entity with the given identity.
func (a *Agent) addRoutes(identity string, route amqp.Map) error {
	for _, direction := range []string{"in", "out"} {
		made, err := a.createInternal("router.config.linkRoute", identity+"/"+direction, append(slices.Clone(route), amqp.MapEntry{Key: "direction", Value: direction}))
		if err != nil {
			return err
		}
		a.ownedRoutes[identity] = append(a.ownedRoutes[identity], made)
	}
	return nil
}

func (a *Agent) deleteRoutes(identity string) {
	for _, made := range a.ownedRoutes[identity] {
		a.deleteInternal("router.config.linkRoute", made)
	}
	delete(a.ownedRoutes, identity)
}

// brokerSection returns the section of the broker with the given name.
func (a *Agent) brokerSection(name string) (*config.Entity, error) {
	owner := a.entities.byIdentity["broker/"+name]
	if owner == nil {
		return nil, badRequest("There is no broker '%s'", name)
	}
	return owner.config, nil
}

// reconfigureBroker is configureBroker for a broker that has its entity.
func (a *Agent) reconfigureBroker(name string, without *entity) error {
	owner, err := a.brokerSection(name)
	if err != nil {
		return err
	}
	return a.configureBroker(owner, without)
}

func createTemplate(a *Agent, e *entity) error {
	name := e.config.Str("broker")
	owner, err := a.brokerSection(name)
	if err != nil {
		return err
	}
	t, err := templateOf(e.config, owner)
	if err != nil {
		return err
	}
	a.server.Broker(name).AddTemplate(t)
	return a.addTemplateRoutes(e)
}

func deleteTemplate(a *Agent, e *entity) error {
	a.deleteRoutes(e.identity)
	a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), false)
	return a.reconfigureBroker(e.config.Str("broker"), e)
}

// asLoadError wraps one problem in a *config.LoadError.
func asLoadError(p *config.Problem) error {
	return &config.LoadError{Path: p.File, Problems: []*config.Problem{p}}
}

// LoadQueues opens the configured brokers and creates the configured queues, in addition to those in the brokers' stores.
func (a *Agent) LoadQueues() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range slices.Collect(a.entities.list.All()) {
		if e.kind.Name != "broker" {
			continue
		}
		if err := a.server.CreateBroker(e.config); err != nil {
			return asLoadError(e.config.Problem("dataDir", "CError", oneLine(err)))
		}
		a.setLimits(e.config)
	}
	for e := range a.entities.list.All() { // before their link routes, as the router reviews its address table for each
		if e.kind.Name == "queueTemplate" && e.config.Bool("linkRoute") {
			a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), true)
		}
	}
	for _, e := range slices.Collect(a.entities.list.All()) {
		if e.kind.Name == "queueTemplate" {
			if err := createTemplate(a, e); err != nil {
				return asLoadError(e.config.Problem("prefix", "CError", oneLine(err)))
			}
		}
	}
	a.entities.fileReadAt = a.now().UnixMilli()
	for _, b := range a.brokers() {
		a.applyFile(b.Str("name"))
		a.restoreWaypoints(b.Str("name"))
	}
	return nil
}

// declareNewQueues creates the queues that their brokers do not have yet, with one disk write per broker. It is only an
// optimization: applyQueue creates any queue that it skips, and reports the errors.
func (a *Agent) declareNewQueues(entities []*config.Entity) {
	missing := map[string][]queue.Definition{}
	for _, e := range entities {
		name := e.Str("broker")
		owner := a.entities.byIdentity["broker/"+name]
		if e.Type.Name != "queue" || a.server.Broker(name).Where() != nil {
			continue
		}
		if _, there := a.server.Broker(name).Queue(e.Str("name")); there {
			continue
		}
		if d, err := config.QueueDefinition(e, owner.config); err == nil {
			missing[name] = append(missing[name], *d)
		}
	}
	for name, definitions := range missing {
		if err := a.server.Broker(name).Declare(definitions...); err != nil {
			a.errorf("Cannot create the queues of broker %s in one batch, so they are created one by one: %s", name, oneLine(err))
		}
	}
}

// applyQueue applies a queue section. A stored queue cannot change durable: it gets the other settings, and notApplied describes
// the difference.
func (a *Agent) applyQueue(e *config.Entity) (notApplied string, err error) {
	name := e.Str("broker")
	d, err := a.definitionOf(e)
	if err != nil {
		return "", err
	}
	b := a.server.Broker(name)
	if b.Where() != nil { // the leader creates it; its address is needed here too
		if !d.Waypoint {
			return "", nil
		}
		return "", a.addWaypoint(name, d)
	}
	info, ok := b.Queue(d.Name)
	if !ok {
		return "", a.declareQueue(e)
	}
	q := &queueRow{broker: name, QueueInfo: info}
	if is := q.Definition.Durable; is != d.Durable {
		notApplied = fmt.Sprintf("queue %s keeps durable=%t, and has the other settings of its section: "+
			"to change durable, delete the queue when it is empty, then reload", q.identity(), is)
		e = withDurable(e, is)
	}
	q.Definition.Lifetime = queue.Manual // the file takes over the queue, which cancels any drain
	return notApplied, a.changeQueue(b, q, e, a.entity("broker/"+name).config)
}

// withDurable returns a copy of a section with that value of durable.
func withDurable(e *config.Entity, durable bool) *config.Entity {
	changed := *e
	changed.Attrs = maps.Clone(e.Attrs)
	changed.Attrs["durable"] = durable
	return &changed
}

// hasDrainingQueues reports whether a broker has queues that will be deleted once they are empty.
func (a *Agent) hasDrainingQueues(name string) bool {
	return slices.ContainsFunc(a.server.Broker(name).Queues(), func(q broker.QueueInfo) bool { return isDraining(&q.Definition) })
}
