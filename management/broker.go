package management

import "qdrouter/config"

// createBroker opens a broker, applies its limits and restores the waypoints of its stored queues.
func createBroker(a *Agent, e *entity) error {
	a.mu.unwatch()
	if err := a.server.CreateBroker(e.config); err != nil {
		return internalError("dataDir of broker '%s': %s", e.config.Str("name"), oneLine(err))
	}
	a.setLimits(e.config)
	a.restoreWaypoints(e.config.Str("name"), nil)
	a.noteMissingSections(e.config.Str("name"))
	a.markConfigured(e.config.Str("name"))
	return nil
}

// markConfigured lets a broker's messages expire into other queues. A request may have deleted it while the lock was released.
func (a *Agent) markConfigured(name string) {
	if b := a.server.Broker(name); b != nil {
		b.MarkConfigured()
	}
}

// updateBroker applies new limits. New defaults apply only to queues that are created or updated afterwards.
func updateBroker(a *Agent, e *entity) error {
	a.listOf(e.config.Str("name")).outdated = true
	return a.configureBroker(e.config)
}

// deleteBroker closes a broker and deletes its waypoints and link routes. Its data stays on disk and is loaded if the broker is
// created again. It refuses if the broker is part of a cluster, or has messages or a durable subscription that are not stored on
// disk.
func deleteBroker(a *Agent, e *entity) error {
	name := e.config.Str("name")
	if a.server.Cluster(name) != nil {
		return badRequest("The broker '%s' is part of a cluster: remove the broker and brokerCluster sections from the file and restart the router", name)
	}
	queues := a.server.Broker(name).Queues()
	for _, q := range queues {
		switch {
		case q.Definition.Durable && e.config.Has("dataDir"):
		case q.Count > 0:
			return badRequest("The queue %s/%s has %d messages, which would be lost: purge or move them first", name, q.Definition.Name, q.Count)
		case q.Definition.Subscription.Durable:
			return badRequest("The durable subscription %s/%s would be lost: delete it first", name, q.Definition.Name)
		}
	}
	for _, q := range queues {
		a.deleteWaypoint(name, q.Definition.Name)
		a.deleteRoutes(name + "/" + q.Definition.Name)
		a.forgetRemoval(name + "/" + q.Definition.Name)
	}
	for _, b := range a.server.Broker(name).Bridges() {
		a.deleteRoutes(name + "/" + b.Definition.Name)
	}
	a.mu.unwatch()
	err := a.server.DeleteBroker(name)
	delete(a.lists, name)
	a.directory.RemoveBroker(name)
	return err
}

// refreshBroker adds the broker's state and statistics to attrs, unless the broker is still being created.
func refreshBroker(a *Agent, e *entity, attrs map[string]any) {
	b := a.server.Broker(e.config.Str("name"))
	if b == nil {
		return // the broker is still being created
	}
	i := b.Info()
	addUsage(attrs, b)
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
	attrs["storeLive"], attrs["diskFree"] = i.Store.Live, nil
	if i.Store.Reserve > 0 { // the store is on a disk, and has measured it
		attrs["diskFree"] = i.Store.Free
	}
	attrs["commitLatencyP50"], attrs["commitLatencyP99"] = i.Store.LatencyP50.Microseconds(), i.Store.LatencyP99.Microseconds()
	attrs["storeId"] = nil
	if id := b.ListHeader().Store; id != "" {
		attrs["storeId"] = id
	}
	attrs["corruptMessages"] = int64(i.Store.Damaged)
}

// assignBroker returns the broker that an entity belongs to, and sets the entity's broker attribute. If the router has no broker,
// it creates the default in-memory one.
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

// removeDefaultBroker deletes the broker that assignBroker has created for a request which then failed, if there is one.
func (a *Agent) removeDefaultBroker() {
	if e := a.entity("broker/" + config.BrokerName); e != nil {
		if err := a.removeEntity(e); err != nil {
			a.errorf("Cannot delete the broker %s: %s", config.BrokerName, oneLine(err))
		}
	}
}

// brokerSection returns the section of the broker with the given name.
func (a *Agent) brokerSection(name string) (*config.Entity, error) {
	owner := a.entities.byIdentity["broker/"+name]
	if owner == nil {
		return nil, badRequest("There is no broker '%s'", name)
	}
	return owner.config, nil
}

// reconfigureBroker calls configureBroker with the stored section of the named broker. It fails if there is no such broker.
func (a *Agent) reconfigureBroker(name string) error {
	owner, err := a.brokerSection(name)
	if err != nil {
		return err
	}
	return a.configureBroker(owner)
}
