package management

import (
	"strconv"

	"qdrouter/broker/cluster"
	"qdrouter/config"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// A kind says how the agent answers for the entities of one type.
type kind struct {
	*config.EntityType

	// rows lists the entities. nil when the type has none of its own.
	rows func(a *Agent, from Asker) table
	// only lists those of some identities. nil where that takes a look at all.
	only func(a *Agent, identities []string) table

	// coreOps are the operations of a core type (MG 3); the others of the five
	// answer 501. nil for stored types.
	coreOps map[string]coreOp
	// coreRows is the core's view where it is not that of rows: the router's.
	coreRows func(a *Agent, from Asker) table
	// keep takes note of what an object of the core has and would lose if it were
	// deleted and made anew; restore puts it back. nil when there is nothing.
	keep func(a *Agent, identity string) (restore func())
	// live types change by themselves and can be long: they are listed only when
	// asked for by name (MG 4.2).
	live bool

	// What changes to a stored entity do to the running router. nil does nothing.
	// An error is the reply, and then nothing is changed.
	onCreate func(a *Agent, e *entity) error
	onUpdate func(a *Agent, e *entity) error
	onDelete func(a *Agent, e *entity) error
	// refresh adds the attributes of a stored entity that are not settings.
	refresh func(a *Agent, e *entity, attrs map[string]any)

	// custom are operations beyond READ, UPDATE and DELETE, by upper case name.
	custom map[string]func(a *Agent, req *Request) (any, error)
}

// A coreOp runs an operation of a core type and gives the body of its reply.
type coreOp func(a *Agent, k *kind, req *Request) (any, error)

func (k *kind) core() bool { return k.coreOps != nil }

// listed tells whether queries that do not name the type show its entities.
func (k *kind) listed() bool { return k.rows != nil && !k.live }

// numbered makes kind.only for entities whose identities are numbers.
func numbered[T any](c columns[T], list func(a *Agent) func(only ...uint64) []T) func(*Agent, []string) table {
	return func(a *Agent, identities []string) table {
		var ids []uint64
		for _, identity := range identities {
			if id, err := strconv.ParseUint(identity, 10, 64); err == nil {
				ids = append(ids, id)
			}
		}
		t := &snapshot[T]{columns: c}
		if len(ids) > 0 {
			t.rows = list(a)(ids...)
		}
		return t
	}
}

// having lists the entities of a type that may have that name or identity: all of them only where
// the agent does not know which have.
func (a *Agent) having(k *kind, from Asker, attribute, text string) table {
	switch {
	case stored(k.EntityType):
		e := a.entities.byName[text]
		if attribute == "identity" {
			e = a.entity(text)
		}
		if e == nil || e.kind.EntityType != k.EntityType {
			return storedTable{}
		}
		return storedTable{e.attributes(a)}
	case k.hasObjects():
		if identities := a.objectsOf(k).having(attribute, text); len(identities) > 0 {
			return k.only(a, identities)
		}
		return storedTable{}
	case k.only != nil && attribute == "identity":
		return k.only(a, []string{text})
	}
	return k.rows(a, from)
}

// kindOf gives the kind of a type by its short or long name, or nil.
func (a *Agent) kindOf(typeName string) *kind {
	t := config.TypeByName(typeName)
	for _, k := range a.kinds {
		if k.EntityType == t {
			return k
		}
	}
	return nil
}

// objectOps are the operations of core objects that requests make and delete.
func objectOps(create coreOp, remove func(a *Agent, req *Request, id uint64) error) map[string]coreOp {
	return map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opCreate: coreCreate(create), opDelete: coreDelete(remove)}
}

// newKinds gives the kinds of all types, in schema order.
func newKinds() []*kind {
	settings := map[string]kind{
		"management": {rows: managementRows, custom: nodeOperations()},
		"router": {
			refresh:  refreshRouter,
			coreRows: routerRows,
			coreOps:  map[string]coreOp{opQuery: coreQuery, opRead: forbidden, opCreate: forbidden, opDelete: forbidden},
		},
		"sslProfile":        {onCreate: setSSLProfile, onUpdate: setSSLProfile, onDelete: deleteSSLProfile, refresh: refreshSSLProfile},
		"authServicePlugin": {onCreate: createAuthService, onDelete: deleteAuthService},
		"listener":          {onCreate: createListener, onDelete: deleteListener, refresh: refreshListener},
		"connector":         {onCreate: createConnector, onDelete: deleteConnector, refresh: refreshConnector},
		"log":               {onUpdate: updateLog},
		"logStats":          {rows: logStatsRows},
		"policy":            {refresh: refreshPolicy},
		"vhost":             {onCreate: createVhost, onUpdate: updateVhost, onDelete: deleteVhost},
		"vhostStats":        {rows: vhostStatsRows},
		"allocator":         {rows: allocatorRows},
		"router.node":       {rows: nodeRows},
		"dummy":             {custom: map[string]func(*Agent, *Request) (any, error){"CALLME": callMe}},

		"connection": {
			rows: connectionRows, live: true,
			only:    numbered(connectionColumns, func(a *Agent) func(...uint64) []router.ConnectionInfo { return a.core.Connections }),
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: readConnection, opUpdate: updateConnection, opDelete: forbidden},
		},
		"router.link": {
			rows: linkRows, live: true,
			only:    numbered(linkColumns, func(a *Agent) func(...uint64) []router.LinkInfo { return a.core.Links }),
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opUpdate: updateLink},
		},
		"router.address": {
			rows: addressRows, live: true,
			only: func(a *Agent, keys []string) table {
				return &snapshot[router.AddressInfo]{a.core.Addresses(keys...), addressColumns}
			},
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: readAddress},
		},
		"router.config.address": {
			rows:    addressConfigRows,
			only:    numbered(addressConfigColumns, func(a *Agent) func(...uint64) []router.AddressConfig { return a.core.AddressConfigs }),
			coreOps: objectOps(createAddressConfig, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteAddressConfig(id) }),
		},
		"router.config.linkRoute": {
			rows:    linkRouteRows,
			only:    numbered(linkRouteColumns, func(a *Agent) func(...uint64) []linkroute.LinkRoute { return a.linkRoutes.List }),
			coreOps: objectOps(createLinkRoute, func(a *Agent, _ *Request, id uint64) error { return a.linkRoutes.Delete(id) }),
		},
		"router.config.autoLink": {
			rows:    autoLinkRows,
			only:    numbered(autoLinkColumns, func(a *Agent) func(...uint64) []linkroute.AutoLink { return a.autoLinks.List }),
			coreOps: objectOps(createAutoLink, func(a *Agent, _ *Request, id uint64) error { return a.autoLinks.Delete(id) }),
		},
		"router.config.exchange": {
			rows: exchangeRows, keep: keepBindings,
			only:    numbered(exchangeColumns, func(a *Agent) func(...uint64) []router.Exchange { return a.core.Exchanges }),
			coreOps: objectOps(createExchange, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteExchange(id) }),
		},
		"router.config.binding": {
			rows:    bindingRows,
			only:    numbered(bindingColumns, func(a *Agent) func(...uint64) []router.Binding { return a.core.Bindings }),
			coreOps: objectOps(createBinding, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteBinding(id) }),
		},
		"router.connection.linkRoute": {
			rows: connectionLinkRouteRows, live: true,
			coreOps: objectOps(createConnectionLinkRoute, func(a *Agent, req *Request, id uint64) error {
				return a.linkRoutes.DeleteFor(req.From.Connection, id)
			}),
		},
		"reconnect": {
			rows: reconnectRows, live: true,
			coreOps: objectOps(createReconnect, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteReconnect(id) }),
		},
		"event": {
			rows: eventRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead},
		},
		"broker":        {onCreate: createBroker, onUpdate: updateBroker, onDelete: deleteBroker, refresh: refreshBroker, custom: backupOperations()},
		"brokerCluster": {refresh: refreshCluster},
		"brokerMember": {
			rows: memberRows, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: coreRead,
				"TRANSFER": memberOp(cluster.Operator.Transfer),
				"ADD":      addMember,
				"REMOVE":   memberOp(cluster.Operator.Remove),
				"STOP":     memberOp(cluster.Operator.Stop),
				"STOP-ALL": memberOp(func(o cluster.Operator, _ string) error { return o.StopAll() }),
				"RECOVER":  memberOp(cluster.Operator.Recover),
			},
		},
		"queue": {
			rows: queueRows, only: queueByIdentity, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: readQueue, opCreate: createQueue, opUpdate: updateQueue,
				opDelete:      queueOp(opDelete, deleteQueue),
				"PURGE":       queueOp("PURGE", purgeQueue),
				"MOVE":        queueOp("MOVE", moveMessages),
				"BROWSE":      queueOp("BROWSE", browseQueue),
				"RESUME-FLOW": queueOp("RESUME-FLOW", resumeFlow),
				"PROMOTE":     queueOp("PROMOTE", promoteQueue),
			},
		},
		"replicationSource": {
			rows: sourceRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opCreate: createReplica, opDelete: deleteReplica},
		},
		"replicationBridge": {
			rows: bridgeRows, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: coreRead, opCreate: createReplica, opDelete: deleteReplica,
				"PROMOTE": promoteBridge, "RESUME": resumeBridge,
			},
		},
		"tracing":       {onCreate: setTracing, onUpdate: setTracing, onDelete: endTracing, refresh: refreshTracing},
		"queueTemplate": {onCreate: createTemplate, onDelete: deleteTemplate},
		"console": {
			coreOps: map[string]coreOp{opQuery: forbidden, opRead: forbidden, opCreate: forbidden, opUpdate: forbidden, opDelete: forbidden},
		},
	}
	kinds := make([]*kind, 0, len(config.Types()))
	for _, t := range config.Types() {
		k := settings[t.Name]
		k.EntityType = t
		if stored(t) {
			k.rows = storedRows(&k)
		}
		kinds = append(kinds, &k)
	}
	return kinds
}

// stored tells whether the agent's own store holds the entities of a type.
func stored(t *config.EntityType) bool {
	switch t.Name {
	case "router", "sslProfile", "authServicePlugin", "listener", "connector", "log", "policy", "vhost", "dummy", "broker", "brokerCluster", "queueTemplate", "tracing":
		return true
	}
	return false
}

// forbidden refuses an operation of a core type for good (MG 9, point 4).
func forbidden(*Agent, *kind, *Request) (any, error) { return nil, errForbidden }
