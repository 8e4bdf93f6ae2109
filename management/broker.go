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

// createBroker opens a broker, and gives its stored queues their addresses.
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
	if err := a.routeReplicas(name); err != nil {
		a.errorf("The replication of broker %s has no link routes: %s", name, oneLine(err))
	}
	for _, q := range a.server.Broker(name).Queues() {
		if q.Definition.Waypoint {
			a.followQueue(name, &q.Definition)
		}
	}
}

// updateBroker applies new limits. New defaults count for queues that are created or changed from now on.
func updateBroker(a *Agent, e *entity) error { return a.configureBroker(e.config, nil) }

// deleteBroker closes a broker. What it has stored is there when it is made again; messages that it has in memory
// alone keep it from going.
func deleteBroker(a *Agent, e *entity) error {
	name := e.config.Str("name")
	if a.server.Cluster(name) != nil {
		return badRequest("The broker '%s' is part of a cluster: take both out of the file and start the router again", name)
	}
	queues := a.server.Broker(name).Queues()
	for _, q := range queues {
		if q.Count > 0 && !(q.Definition.Durable && e.config.Has("dataDir")) {
			return badRequest("The queue %s/%s has %d messages, which would be lost: purge or move them first", name, q.Definition.Name, q.Count)
		}
	}
	for _, q := range queues {
		a.dropWaypoint(name, q.Definition.Name)
		a.dropRoutes(name + "/" + q.Definition.Name)
	}
	for _, b := range a.server.Broker(name).Bridges() {
		a.dropRoutes(name + "/" + b.Definition.Name)
	}
	a.mu.unwatch()
	return a.server.DeleteBroker(name)
}

// refreshBroker adds how the broker is.
func refreshBroker(a *Agent, e *entity, attrs map[string]any) {
	b := a.server.Broker(e.config.Str("name"))
	if b == nil {
		return // it is being made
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

// assignBroker finds the broker of an entity that names one. Where there is none yet, one is made that stores nothing on a
// disk.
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
	a.add(made)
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

// addRoutes makes link routes for both directions that belong to something else.
func (a *Agent) addRoutes(identity string, route amqp.Map) error {
	for _, direction := range []string{"in", "out"} {
		made, err := a.makeOwn("router.config.linkRoute", identity+"/"+direction, append(slices.Clone(route), amqp.MapEntry{Key: "direction", Value: direction}))
		if err != nil {
			return err
		}
		a.templateRoutes[identity] = append(a.templateRoutes[identity], made)
	}
	return nil
}

func (a *Agent) dropRoutes(identity string) {
	for _, made := range a.templateRoutes[identity] {
		a.deleteOwn("router.config.linkRoute", made)
	}
	delete(a.templateRoutes, identity)
}

// ownerOf returns the section of the broker with that name.
func (a *Agent) ownerOf(name string) (*config.Entity, error) {
	owner := a.entities.byIdentity["broker/"+name]
	if owner == nil {
		return nil, badRequest("There is no broker '%s'", name)
	}
	return owner.config, nil
}

// reconfigureBroker is configureBroker for a broker that has its entity.
func (a *Agent) reconfigureBroker(name string, without *entity) error {
	owner, err := a.ownerOf(name)
	if err != nil {
		return err
	}
	return a.configureBroker(owner, without)
}

func createTemplate(a *Agent, e *entity) error {
	name := e.config.Str("broker")
	owner, err := a.ownerOf(name)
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
	a.dropRoutes(e.identity)
	a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), false)
	return a.reconfigureBroker(e.config.Str("broker"), e)
}

func refused(p *config.Problem) error {
	return &config.LoadError{Path: p.File, Problems: []*config.Problem{p}}
}

// LoadQueues opens the brokers of the configuration and makes its queues, beside those that the brokers have stored.
func (a *Agent) LoadQueues() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range slices.Collect(a.entities.list.All()) {
		if e.kind.Name != "broker" {
			continue
		}
		if err := a.server.CreateBroker(e.config); err != nil {
			return refused(e.config.Problem("dataDir", "CError", oneLine(err)))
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
				return refused(e.config.Problem("prefix", "CError", oneLine(err)))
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

// declareNew makes the queues of a file that their brokers do not have yet, those of a broker by one write to the disk. It
// is for speed alone: putQueue makes what is left, and says what is wrong with it.
func (a *Agent) declareNew(entities []*config.Entity) {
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
			a.errorf("The queues of broker %s are made one by one: %s", name, oneLine(err))
		}
	}
}

// putQueue applies a queue section. A stored queue cannot change durable: it gets the other settings, and notApplied
// says so.
func (a *Agent) putQueue(e *config.Entity) (notApplied string, err error) {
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
	q.Definition.Lifetime = queue.Manual // it is the file's from now on, though it may have been draining
	return notApplied, a.changeQueue(b, q, e, a.entity("broker/"+name).config)
}

// withDurable returns a copy of a section with that value of durable.
func withDurable(e *config.Entity, durable bool) *config.Entity {
	changed := *e
	changed.Attrs = maps.Clone(e.Attrs)
	changed.Attrs["durable"] = durable
	return &changed
}

// drainsAny reports whether a broker has queues that are to be empty before they go.
func (a *Agent) drainsAny(name string) bool {
	return slices.ContainsFunc(a.server.Broker(name).Queues(), func(q broker.QueueInfo) bool { return drains(&q.Definition) })
}
