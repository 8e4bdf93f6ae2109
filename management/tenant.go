package management

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/tap"
	"qdrouter/management/internal/sections"
)

// This file confines a tenant to its own address space (MG 9). A type or operation that is not listed here is refused,
// so a new one is closed to tenants until it gets a rule.

// A tenantRule says which entities of a type belong to a tenant, and how it may change them.
type tenantRule struct {
	owned   ownership
	changes map[string]tenantCheck // by operation; a nil check allows any arguments
}

// An ownership returns the test for whether a row of a table belongs to the tenant.
type ownership func(a *Agent, p *access.Permissions, rows table) func(row int) bool

// A tenantCheck returns why a request's arguments reach beyond the tenant's space, or nil.
type tenantCheck func(k *entityKind, req *Request) *statusError

var tenantRules = map[string]tenantRule{
	"router":         {owned: everyRow}, // reduced to publicRouterAttributes
	"connection":     {ownConnections, map[string]tenantCheck{opUpdate: checkTenantConnection}},
	"problem":        {owned: ownProblems},
	"router.link":    {owned: ownLinks},
	"router.address": {owned: ownAddresses},
	"queue": {ownedByAddress("name"), map[string]tenantCheck{
		opCreate: checkTenantQueue, opUpdate: checkTenantQueue, opDelete: nil,
		"PURGE": nil, "BROWSE": nil, "RESUME-FLOW": nil, "MOVE": checkTenantMove, "REPLAY": nil,
	}},
	"topic":                   {ownedByAddress("name"), map[string]tenantCheck{opCreate: checkTenantQueue, opUpdate: checkTenantQueue, opDelete: nil}},
	"subscription":            {ownedByAddress("topic"), map[string]tenantCheck{opCreate: checkTenantSubscription, opUpdate: checkOwnForwardTo, opDelete: nil}},
	"router.config.address":   {ownedByAddress("prefix", "pattern"), map[string]tenantCheck{opCreate: checkTenantAddressConfig, opDelete: nil}},
	"router.config.linkRoute": {owned: ownedByAddress("prefix", "pattern")},
	"router.config.autoLink":  {owned: ownedByAddress("address")},
	"router.config.exchange":  {owned: ownedByAddress("address")},
	tap.EntityType:            {ownTaps, map[string]tenantCheck{opCreate: checkOwnAttributes("address"), opDelete: nil, tap.GetLines: nil}},
	// The table has only the routes of the requester's connection.
	"router.connection.linkRoute": {everyRow, map[string]tenantCheck{opCreate: checkOwnAttributes("pattern"), opDelete: nil}},
}

// publicRouterAttributes are those that tools need to name the router. The others count all tenants' traffic.
var publicRouterAttributes = []string{"name", "identity", "type", "id", "area", "mode", "version"}

// schemaOperations describe the agent, and reveal nothing about the router's state.
var schemaOperations = []string{"GET-TYPES", "GET-OPERATIONS", "GET-ATTRIBUTES", "GET-ANNOTATIONS", "GET-SCHEMA", "GET-JSON-SCHEMA"}

// handleTenant answers a requester that is confined to a tenant's address space. It refuses what tenantRules does not allow, and
// hides the entities of other tenants. k is nil unless the request is for a core type.
func (a *Agent) handleTenant(k *entityKind, op string, req *Request) Response {
	if slices.Contains(schemaOperations, op) && !req.has("identity") && (!req.has("name") || req.text("name") == "self") {
		return a.handleStored(op, req)
	}
	if op == "GET-MGMT-NODES" { // tools ask before anything else
		return successResponse(statusOK, amqp.List{})
	}
	if op == opGetRouters && k != nil {
		return a.handleCore(k, op, req)
	}
	var rule tenantRule
	if k != nil {
		rule = tenantRules[k.Name]
	}
	check, changeable := rule.changes[op]
	if rule.owned == nil || !(changeable || op == opQuery || op == opRead) {
		return a.refuse(op, req, forbiddenToTenant(req, strings.TrimSpace(op+" "+shortTypeName(cmp.Or(req.text("type"), req.text("entityType"))))))
	}
	if op == opCreate || op == opUpdate {
		if e := checkTenantTexts(req); e != nil {
			return a.refuse(op, req, e)
		}
	}
	if check != nil {
		if e := check(k, req); e != nil {
			return a.refuse(op, req, e)
		}
	}
	own := func(rows table) table { return a.tenantRows(k, rule, &req.requester.Permissions, rows) }
	switch op {
	case opQuery:
		view := *k
		view.coreRows = func(a *Agent, from viewer) table { return own(k.queriedRows(a, from)) }
		return a.handleCore(&view, op, req)
	case opCreate:
		if e := a.checkTenantRoom(k, req, own, 1); e != nil {
			return a.refuse(op, req, e)
		}
		return a.handleCore(k, op, req)
	}
	key, err := selectorKey(req)
	if err != nil {
		return coreFailure(op, asError(err))
	}
	rows := own(a.candidateRows(k, req.viewer(), key, req.text(key)))
	row, ok := findRow(rows, key, req.text(key))
	if _, isForValues := repliesWithoutValues[op]; !ok && isForValues { // the name may be that of a topic with retained values
		topics := a.kindOf(longTopic)
		rows = a.tenantRows(topics, tenantRules[topics.Name], &req.requester.Permissions, a.candidateRows(topics, req.viewer(), key, req.text(key)))
		row, ok = findRow(rows, key, req.text(key))
	}
	switch {
	case !ok: // another tenant's entity looks like one that does not exist
		return coreFailure(op, notFound("There is no %s '%s' in the address space %s", k.Name, req.text(key), req.requester.Space))
	case op == opRead:
		return successResponse(statusOK, columnMap(k, rows, row))
	case (op == opDelete || op == opUpdate) && sections.IsListed(k.Name) && a.touchesFileSubscription(op, rows.Value(row, "name")):
		return a.refuse(op, req, &statusError{statusForbidden, "Only the router's operator may change or delete a subscription of the configuration file"})
	case k.Name == "queue" && a.endsFileForwarding(op, req, rows, row):
		return a.refuse(op, req, &statusError{statusForbidden, "Only the router's operator may change the forwardTo of the configuration file, or delete its queue"})
	case op == opUpdate && sections.IsQueueOrTopic(k.Name) && rows.Value(row, "waypoint") != true && setsWaypoint(req):
		// Every router would then keep the name, as after a CREATE.
		if e := a.checkTenantRoom(k, req, own, 0); e != nil {
			return a.refuse(op, req, e)
		}
	case op == opDelete && sections.IsQueueOrTopic(k.Name) && a.hasOperatorSettings(rows, row): // recreating it would drop them
		return a.refuse(op, req, &statusError{statusForbidden, "Only the router's operator may delete a " + k.Name + " that has one of these settings: " +
			strings.Join(sharedQueueSettings, ", ")})
	}
	return hideConsumerInReply(a.handleCore(k, op, req), tenantSpace(req))
}

// tenantSpace returns the address space of a requester that is confined to one, or "" for an operator.
func tenantSpace(req *Request) string {
	if req.requester == nil || !req.requester.Confined() {
		return ""
	}
	return string(req.requester.Space)
}

// forbiddenToTenant returns the Forbidden error which says that what is outside the requester's address space.
func forbiddenToTenant(req *Request, what string) *statusError {
	return &statusError{statusForbidden, fmt.Sprintf("%s is outside your address space %s (managementScope is tenant)", what, req.requester.Space)}
}

// tenantRows returns the part of a table that a tenant may see.
func (a *Agent) tenantRows(k *entityKind, rule tenantRule, p *access.Permissions, rows table) table {
	if k.Name == "router" {
		rows = columnSubset{rows, publicRouterAttributes}
	}
	rows = tenantConsumers{rows, string(p.Space)}
	owned, kept := rule.owned(a, p, rows), rowSubset{table: rows}
	for i := range rows.Len() {
		if owned(i) {
			kept.index = append(kept.index, i)
		}
	}
	return kept
}

// everyRow is the ownership that selects all rows.
func everyRow(*Agent, *access.Permissions, table) func(int) bool {
	return func(int) bool { return true }
}

// ownedByAddress selects the rows in which one of the attributes is an address in the tenant's space.
func ownedByAddress(attributes ...string) ownership {
	return func(_ *Agent, p *access.Permissions, rows table) func(int) bool {
		return func(i int) bool {
			return slices.ContainsFunc(attributes, func(name string) bool { return p.Owns(address.Plain(scalarText(rows.Value(i, name)))) })
		}
	}
}

// ownTaps is the ownership that selects the taps of the tenant's users, and not an operator's taps of
// the tenant's addresses.
func ownTaps(a *Agent, p *access.Permissions, rows table) func(int) bool {
	isOwnAddress := ownedByAddress("address")(a, p, rows)
	return func(i int) bool {
		return isOwnAddress(i) && strings.HasPrefix(scalarText(rows.Value(i, "user")), string(p.Space))
	}
}

// ownConnections is the ownership that selects the tenant's connections.
func ownConnections(_ *Agent, p *access.Permissions, rows table) func(int) bool {
	tenant := rows.Column("tenant")
	return func(i int) bool { return tenant(i) == string(p.Space) }
}

// ownLinks is the ownership that selects the links on the tenant's connections.
func ownLinks(a *Agent, p *access.Permissions, rows table) func(int) bool {
	var only []uint64
	if rows.Len() == 1 {
		id, _ := strconv.ParseUint(scalarText(rows.Value(0, "connectionId")), 10, 64) // 0 matches no connection
		only = append(only, id)
	}
	own := map[any]bool{}
	for _, c := range a.core.Connections(only...) {
		if c.Tenant == string(p.Space) {
			own[identityOrNull(c.ID)] = true
		}
	}
	connection := rows.Column("connectionId")
	return func(i int) bool { return own[connection(i)] }
}

// ownAddresses is the ownership that selects the addresses in the tenant's space. It excludes edge addresses and those that routers
// do not synchronize.
func ownAddresses(_ *Agent, p *access.Permissions, rows table) func(int) bool {
	keys := rows.Column("key")
	return func(i int) bool {
		key := address.Key(scalarText(keys(i)))
		return key.Synced() && key.Class() != address.Edge && p.Owns(key.Text())
	}
}

// checkOwnAddress returns a Forbidden error unless value, an address, prefix or pattern, lies in the tenant's space. An absent or
// empty value passes. name labels the value in the error.
func checkOwnAddress(req *Request, name string, value any) *statusError {
	text := scalarText(value)
	if value == nil || value == "" || (req.requester.Owns(text) && req.requester.Owns(address.Plain(text))) {
		return nil
	}
	return forbiddenToTenant(req, fmt.Sprintf("The %s '%s'", name, text))
}

// checkBody calls check for every entry of the request's body, including repeated ones, and returns the first error. A body that is
// not a map passes.
func checkBody(req *Request, check func(name string, value any) *statusError) *statusError {
	body, _ := req.Body.(amqp.Map)
	for _, entry := range body {
		name, _ := keyText(entry.Key)
		if e := check(name, fromAMQP(entry.Value)); e != nil {
			return e
		}
	}
	return nil
}

// checkOwnAttributes returns a check that the given attributes of the body lie in the tenant's space.
func checkOwnAttributes(attributes ...string) tenantCheck {
	return func(_ *entityKind, req *Request) *statusError {
		return checkBody(req, func(name string, value any) *statusError {
			if !slices.Contains(attributes, name) {
				return nil
			}
			return checkOwnAddress(req, name, value)
		})
	}
}

// checkTenantAddressConfig also refuses the name that the waypoint of another tenant's queue needs,
// and a priority above the limit of the requester's group.
func checkTenantAddressConfig(k *entityKind, req *Request) *statusError {
	checkName := func(attribute string, value any) *statusError {
		if queue, ok := strings.CutPrefix(scalarText(value), waypointPrefix); ok && attribute == "name" {
			return checkOwnAddress(req, "queue", queue)
		}
		return nil
	}
	return cmp.Or(checkName("name", req.text("name")), checkBody(req, checkName), checkOwnAttributes("prefix", "pattern")(k, req), checkTenantPriority(req))
}

// checkTenantPriority refuses a priority that is not a whole number within the requester's limit.
func checkTenantPriority(req *Request) *statusError {
	limit := int(req.requester.MaxPriority)
	return checkBody(req, func(name string, value any) *statusError {
		if name != "priority" || value == nil || limit == 0 {
			return nil
		}
		if n, err := strconv.Atoi(scalarText(value)); err != nil || n > limit {
			return &statusError{statusForbidden, fmt.Sprintf("The priority may be at most %d (maxPriority of your group)", limit)}
		}
		return nil
	})
}

// checkTenantConnection lets a tenant close its connections, but not write their frames to the router's log.
func checkTenantConnection(_ *entityKind, req *Request) *statusError {
	return checkBody(req, func(name string, _ any) *statusError {
		if name == "enableProtocolTrace" {
			return forbiddenToTenant(req, "The protocol trace")
		}
		return nil
	})
}

// sharedQueueSettings draw on memory, disk or replication that all tenants share.
var sharedQueueSettings = []string{"maxSize", "duplicateWindow", "generateQueueEvents"}

// hasOperatorSettings reports whether a queue differs in sharedQueueSettings from one that a tenant creates. It also reports true
// if the queue's broker is unknown.
func (a *Agent) hasOperatorSettings(rows table, row int) bool {
	owner := a.entities.byIdentity["broker/"+scalarText(rows.Value(row, "broker"))]
	return owner == nil || rows.Value(row, "maxSize") != any(owner.config.Int("defaultQueueLimit")) ||
		isNonZero(rows.Value(row, "duplicateWindow")) || isNonZero(rows.Value(row, "generateQueueEvents"))
}

// touchesFileSubscription reports whether an operation on a name changes a subscription of the configuration file, or deletes its topic.
func (a *Agent) touchesFileSubscription(op string, name any) bool {
	return slices.ContainsFunc(a.currentConfig.Of("subscription"), func(e *config.Entity) bool {
		return e.Str("name") == name || (op == opDelete && e.Str("topic") == name)
	})
}

// endsFileForwarding reports whether a request deletes a queue to which the configuration file
// gives a forwardTo, or changes that setting.
func (a *Agent) endsFileForwarding(op string, req *Request, rows table, row int) bool {
	body, _ := req.Body.(amqp.Map)
	changes := op == opUpdate && slices.ContainsFunc(body, func(entry amqp.MapEntry) bool {
		name, _ := keyText(entry.Key)
		return name == "forwardTo" && scalarText(fromAMQP(entry.Value)) != scalarText(rows.Value(row, name))
	})
	return (changes || op == opDelete) && slices.ContainsFunc(a.currentConfig.Of("queue"), func(e *config.Entity) bool {
		return e.Str("name") == rows.Value(row, "name") && e.Str("forwardTo") != ""
	})
}

// checkTenantQueue is the tenantCheck for creating or updating a queue or topic. It refuses unknown attributes,
// sharedQueueSettings, and a name or address outside the tenant's space.
func checkTenantQueue(k *entityKind, req *Request) *statusError {
	if strings.EqualFold(req.text("operation"), opCreate) {
		if e := checkOwnAddress(req, "name", req.text("name")); e != nil {
			return e
		}
	}
	return checkBody(req, func(name string, value any) *statusError {
		switch {
		case !slices.ContainsFunc(k.Attributes, func(a config.Attribute) bool { return a.Name == name }) && name != "name" && name != "type" && name != "identity":
			return badRequest("A %s has no attribute '%s'", k.Name, name) // it might be another spelling of one below
		case slices.Contains(sharedQueueSettings, name):
			return &statusError{statusForbidden, fmt.Sprintf("Only the router's operator may set %s (managementScope is tenant)", name)}
		case name == "deadLetterAddress" && value == queue.NoDeadLetters:
		case name == "name", slices.Contains(config.DestinationAttributes, name):
			return checkOwnAddress(req, name, value)
		}
		return nil
	})
}

// checkTenantMove is the tenantCheck for MOVE: the arguments must be valid, and the destination queue must be in the tenant's
// space.
func checkTenantMove(k *entityKind, req *Request) *statusError {
	args, err := parseArguments(k, "MOVE", req)
	if err != nil {
		return asError(err)
	}
	return checkOwnAddress(req, "queue", args["to"])
}
