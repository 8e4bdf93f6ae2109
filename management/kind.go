package management

import (
	"strconv"

	"qdrouter/broker/cluster"
	"qdrouter/config"
	"qdrouter/internal/directory"
	"qdrouter/internal/tap"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// An entityKind holds the agent's implementation of one entity type.
type entityKind struct {
	*config.EntityType

	// rows lists the entities. It is nil if the type has no instances.
	rows func(a *Agent, from viewer) table
	// byIdentity lists the entities with the given identities. It is nil if the type has no lookup faster than a full scan.
	byIdentity func(a *Agent, identities []string) table
	// selected is like byIdentity for one name or identity, as selected by attribute. It takes precedence.
	selected func(a *Agent, from viewer, attribute, text string) table
	// derive, if set, appends to a table of the type the objects that the waypoints, which are sorted by name, lack.
	derive func(rows table, waypoints []directory.Waypoint, existing *objectIndex)

	// coreOps are the operations of a core type (MG 3); a standard operation that is missing answers 501. It is nil for stored
	// types.
	coreOps map[string]coreOp
	// coreRows, if set, replaces rows in a core QUERY. The router type has it, because its core view differs from its stored one.
	coreRows func(a *Agent, from viewer) table
	// saveDependents, if set, saves the objects that deleting a core object would also delete, so that a reload can recreate it.
	// Calling restore puts them back.
	saveDependents func(a *Agent, identity string) (restore func())
	// live marks runtime types, whose tables can be large. A query lists them only if it names the type (MG 4.2).
	live bool

	// These hooks apply a change of a stored entity to the running router; each may be nil. If a hook fails, its error is the reply
	// and the store is unchanged.
	onCreate func(a *Agent, e *entity) error
	onUpdate func(a *Agent, e *entity) error
	onDelete func(a *Agent, e *entity) error
	// replaces says that onCreate takes over from the running entity of the same name, so a reload that changes it skips onDelete.
	replaces bool
	// refresh adds the status and statistics of a stored entity to attrs.
	refresh func(a *Agent, e *entity, attrs map[string]any)

	// customOps are operations beyond READ, UPDATE and DELETE, by upper case name.
	customOps map[string]func(a *Agent, req *Request) (any, error)
}

// A coreOp runs an operation on a core type and returns the body of the reply.
type coreOp func(a *Agent, k *entityKind, req *Request) (any, error)

// isCore reports whether the type has core operations. A stored type may have them too, as router does.
func (k *entityKind) isCore() bool { return k.coreOps != nil }

// listedByDefault reports whether a query that names no type includes the entities of this type.
func (k *entityKind) listedByDefault() bool { return k.rows != nil && !k.live }

// queriedRows lists the entities for a core QUERY.
func (k *entityKind) queriedRows(a *Agent, from viewer) table {
	switch {
	case k.coreRows != nil:
		return k.coreRows(a, from)
	case k.derive != nil:
		return a.withDerived(k, from, k.rows(a, from))
	}
	return k.rows(a, from)
}

// byNumericIdentity builds entityKind.byIdentity for a type whose identities are numbers.
func byNumericIdentity[T any](c columns[T], list func(a *Agent) func(only ...uint64) []T) func(*Agent, []string) table {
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

// candidateRows returns a table that includes every entity of a type whose name or identity, as selected by attribute, equals text.
// It uses an index if there is one and otherwise returns all rows, so the caller must still filter.
func (a *Agent) candidateRows(k *entityKind, from viewer, attribute, text string) table {
	switch {
	case isStored(k.EntityType):
		e := a.entities.byName[text]
		if attribute == "identity" {
			e = a.entity(text)
		}
		if e == nil || e.kind.EntityType != k.EntityType {
			return storedTable{}
		}
		return storedTable{e.attributes(a)}
	case k.hasObjects():
		if identities := a.indexOf(k).lookup(attribute, text); len(identities) > 0 {
			return k.byIdentity(a, identities)
		}
		return a.derivedCandidates(k, from, attribute, text)
	case k.selected != nil:
		return k.selected(a, from, attribute, text)
	case k.byIdentity != nil && attribute == "identity":
		return k.byIdentity(a, []string{text})
	}
	return k.rows(a, from)
}

// kindOf returns the entityKind for a short or long type name, or nil.
func (a *Agent) kindOf(typeName string) *entityKind {
	t := config.TypeByName(typeName)
	for _, k := range a.kinds {
		if k.EntityType == t {
			return k
		}
	}
	return nil
}

// objectOps returns the operations of a core type that supports CREATE and DELETE.
func objectOps(create coreOp, remove func(a *Agent, req *Request, id uint64) error) map[string]coreOp {
	return map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opCreate: coreCreate(create), opDelete: coreDelete(remove)}
}

// newKinds returns an entityKind for each type, in schema order.
func newKinds() []*entityKind {
	settings := map[string]entityKind{
		"management": {rows: managementRows, customOps: nodeOperations()},
		"router": {
			refresh:  refreshRouter,
			coreRows: routerRows,
			coreOps:  map[string]coreOp{opQuery: coreQuery, opRead: forbidden, opCreate: forbidden, opDelete: forbidden, opDrain: drainRouter},
		},
		"roster":            {onCreate: setRoster, onDelete: deleteRoster, replaces: true},
		"sslProfile":        {onCreate: setSSLProfile, onUpdate: setSSLProfile, onDelete: deleteSSLProfile, refresh: refreshSSLProfile},
		"authServicePlugin": {onCreate: createAuthService, onDelete: deleteAuthService},
		"tokenIssuer":       {onCreate: setTokenIssuer, onUpdate: updateTokenIssuer, onDelete: deleteTokenIssuer, refresh: refreshTokenIssuer, replaces: true},
		"listener":          {onCreate: createListener, onDelete: deleteListener, refresh: refreshListener},
		"connector":         {onCreate: createConnector, onDelete: deleteConnector, refresh: refreshConnector},
		"log":               {onUpdate: updateLog},
		"logStats":          {rows: logStatsRows},
		"policy":            {refresh: refreshPolicy},
		"vhost":             {onCreate: createVhost, onUpdate: updateVhost, onDelete: deleteVhost},
		"vhostStats":        {rows: vhostStatsRows},
		"allocator":         {rows: allocatorRows},
		"router.node":       {rows: nodeRows},
		"dummy":             {customOps: map[string]func(*Agent, *Request) (any, error){"CALLME": callMe}},

		"connection": {
			rows: connectionRows, live: true,
			byIdentity: byNumericIdentity(connectionColumns, func(a *Agent) func(...uint64) []router.ConnectionInfo { return a.core.Connections }),
			coreOps:    map[string]coreOp{opQuery: coreQuery, opRead: readConnection, opUpdate: updateConnection, opDelete: forbidden},
		},
		"router.link": {
			rows: linkRows, live: true,
			byIdentity: byNumericIdentity(linkColumns, func(a *Agent) func(...uint64) []router.LinkInfo { return a.core.Links }),
			coreOps:    map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opUpdate: updateLink},
		},
		"router.address": {
			rows: addressRows, live: true,
			selected: func(a *Agent, from viewer, _, key string) table { // the key is both the name and the identity
				return a.shownAddresses(from, key)
			},
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: readAddress},
		},
		"router.config.address": {
			rows: addressConfigRows, derive: deriveAddressConfigs,
			byIdentity: byNumericIdentity(addressConfigColumns, func(a *Agent) func(...uint64) []router.AddressConfig { return a.core.AddressConfigs }),
			coreOps:    withDerivedDelete(objectOps(createAddressConfig, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteAddressConfig(id) })),
		},
		"router.config.linkRoute": {
			rows:       linkRouteRows,
			byIdentity: byNumericIdentity(linkRouteColumns, func(a *Agent) func(...uint64) []linkroute.LinkRoute { return a.linkRoutes.List }),
			coreOps:    objectOps(createLinkRoute, func(a *Agent, _ *Request, id uint64) error { return a.linkRoutes.Delete(id) }),
		},
		"router.config.autoLink": {
			rows: autoLinkRows, derive: deriveAutoLinks,
			byIdentity: byNumericIdentity(autoLinkColumns, func(a *Agent) func(...uint64) []linkroute.AutoLink { return a.autoLinks.List }),
			coreOps:    withDerivedDelete(objectOps(createAutoLink, func(a *Agent, _ *Request, id uint64) error { return a.autoLinks.Delete(id) })),
		},
		"router.config.exchange": {
			rows: exchangeRows, saveDependents: saveBindings,
			byIdentity: byNumericIdentity(exchangeColumns, func(a *Agent) func(...uint64) []router.Exchange { return a.core.Exchanges }),
			coreOps:    objectOps(createExchange, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteExchange(id) }),
		},
		"router.config.binding": {
			rows:       bindingRows,
			byIdentity: byNumericIdentity(bindingColumns, func(a *Agent) func(...uint64) []router.Binding { return a.core.Bindings }),
			coreOps:    objectOps(createBinding, func(a *Agent, _ *Request, id uint64) error { return a.core.DeleteBinding(id) }),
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
		tap.EntityType: {
			rows: tapRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opCreate: createTap, opDelete: deleteTap, tap.GetLines: getTapLines},
		},
		"problem": {
			rows: problemRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead},
		},
		"event": {
			rows: eventRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead},
		},
		"broker":        {onCreate: createBroker, onUpdate: updateBroker, onDelete: deleteBroker, refresh: refreshBroker, customOps: backupOperations()},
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
			rows: queueType.rows, selected: queueType.selected, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: readQueue, opCreate: createQueue, opUpdate: exceptSubscriptions(updateQueue),
				opDelete:      queueOp(opDelete, deleteQueue),
				opGetRouters:  getRouters,
				"PURGE":       messageOp("PURGE", purgeQueue),
				"MOVE":        messageOp("MOVE", moveMessages),
				"REPLAY":      messageOp("REPLAY", replayDeadLetters),
				"BROWSE":      messageOp("BROWSE", browseQueue),
				"RESUME-FLOW": queueOp("RESUME-FLOW", resumeFlow),
				"PROMOTE":     queueOp("PROMOTE", promoteQueue),
			},
		},
		"replicationSource": {
			rows: sourceType.rows, selected: sourceType.selected, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead, opCreate: createReplication, opDelete: deleteReplication},
		},
		"replicationBridge": {
			rows: bridgeRows, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: coreRead, opCreate: createReplication, opDelete: deleteReplication,
				"PROMOTE": promoteBridge, "RESUME": resumeBridge,
			},
		},
		"tracing":       {onCreate: setTracing, onUpdate: setTracing, onDelete: stopTracing, refresh: refreshTracing},
		"queueTemplate": {onCreate: createTemplate, onDelete: deleteTemplate},
		"topicTemplate": {onCreate: createTemplate, onDelete: deleteTemplate},
		"topic": {
			rows: topicType.rows, selected: topicType.selected, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: topicType.readOne, opCreate: createTopic, opUpdate: updateTopic,
				opDelete: topicOp(opDelete, deleteTopic), "PROMOTE": topicOp("PROMOTE", promoteTopic),
			},
		},
		"subscription": {
			rows: subscriptionType.rows, selected: subscriptionType.selected, live: true,
			coreOps: map[string]coreOp{
				opQuery: coreQuery, opRead: subscriptionType.readOne, opCreate: createSubscription, opUpdate: updateSubscription, opDelete: deleteSubscription,
			},
		},
		"knownBroker": {
			rows: knownBrokerRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead, "FORGET": forgetBroker},
		},
		"nameConflict": {
			rows: nameConflictRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: coreRead},
		},
		"nameStatus": {
			rows: nameStatusRows, live: true,
			coreOps: map[string]coreOp{opQuery: coreQuery, opRead: readNameStatus},
		},
		"console": {
			coreOps: map[string]coreOp{opQuery: forbidden, opRead: forbidden, opCreate: forbidden, opUpdate: forbidden, opDelete: forbidden},
		},
	}
	kinds := make([]*entityKind, 0, len(config.Types()))
	for _, t := range config.Types() {
		k := settings[t.Name]
		k.EntityType = t
		if isStored(t) {
			k.rows = storedRows(&k)
		}
		if k.isOfBroker() {
			recordRequests(k.coreOps)
		}
		kinds = append(kinds, &k)
	}
	return kinds
}

// isStored reports whether the agent's own store holds the entities of a type.
func isStored(t *config.EntityType) bool {
	switch t.Name {
	case "router", "sslProfile", "authServicePlugin", "listener", "connector", "log", "policy", "vhost", "dummy", "broker", "brokerCluster", "queueTemplate", "topicTemplate", "tracing", "tokenIssuer",
		"sharedConfiguration", "roster":
		return true
	}
	return false
}

// forbidden is the coreOp for an operation that is always refused (MG 9, point 4).
func forbidden(*Agent, *entityKind, *Request) (any, error) { return nil, errForbidden }
