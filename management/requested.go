package management

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// This file records which entities requests have defined, for the export and the kept changes.

// A requestRecord holds the facts about entities that are known only from the requests that defined them.
type requestRecord struct {
	objects map[objectID]requestedObject
	byKey   map[sectionID]objectID
	// nodes maps each broker entity that a request has created or updated to the tenant and user charged for it.
	nodes map[sectionID]payer
}

// A requestedObject is a core object as its request has described it. It is much smaller than a
// config.Entity.
type requestedObject struct {
	key   string
	given amqp.Map
}

func (o requestedObject) entity(k *entityKind) *config.Entity {
	e, _, _ := config.Normalize(k.EntityType, fromAMQP(o.given).(map[string]any))
	return e
}

func (r *requestRecord) forgetObject(id objectID) {
	if o, ok := r.objects[id]; ok {
		delete(r.byKey, sectionID{id.kind, o.key})
		delete(r.objects, id)
	}
}

// objectOfRequest returns the core object that a CREATE describes. Like the CREATE itself, it ignores unknown
// and empty attributes (MG 4.3).
func objectOfRequest(k *entityKind, req *Request, name string) *config.Entity {
	attrs := map[string]any{}
	body, _ := req.bodyMap(false)
	for _, attribute := range k.AllAttributes() {
		value := body[attribute.Name]
		if attribute.Name == "name" {
			value = name
		} else if attribute.Name == "enableFallback" && body["fallback"] != nil { // the core calls this attribute fallback
			value = body["fallback"]
		} else if value == nil && attribute.DeprecationName != "" {
			value = body[attribute.DeprecationName]
		}
		if attribute.Create && attribute.Name != "type" && value != "" {
			attrs[attribute.Name] = value
		}
	}
	e, _, _ := config.Normalize(k.EntityType, attrs) // e has the values that the CREATE has used
	return e
}

// recordObject remembers the attributes with which a request has created a core object. An object
// whose key is in use gets a numbered one, as a repeated section does.
func (a *Agent) recordObject(k *entityKind, req *Request, made amqp.Map) {
	if !k.hasObjects() || req.internal || req.forQueue {
		return
	}
	text := func(key string) string { v, _ := made.Get(key); return scalarText(v) }
	e := objectOfRequest(k, req, text("name"))
	id, object := sectionID{k, sectionKey(e)}, objectID{k, text("identity")}
	for n := 2; a.requested.byKey[id].kind != nil || a.isFileObjectRunning(id); n++ {
		id.key = fmt.Sprintf("%s (%d)", sectionKey(e), n)
	}
	a.requested.objects[object], a.requested.byKey[id] = requestedObject{id.key, givenAttributes(e)}, object
	a.kept.touch(id)
}

// touchObject notes that a request is deleting a core object. Deleting an exchange also deletes its bindings.
func (a *Agent) touchObject(k *entityKind, identity string) {
	if key, ok := a.fromFile.key[objectID{k, identity}]; ok {
		a.kept.touch(sectionID{k, key})
	} else if o, ok := a.requested.objects[objectID{k, identity}]; ok {
		a.kept.touch(sectionID{k, o.key})
	}
	if k.Name == "router.config.exchange" {
		bindings := a.kindOf("router.config.binding")
		for identity := range maps.Keys(a.indexOf(bindings).byIdentity) {
			a.touchObject(bindings, identity)
		}
	}
}

// touchStored notes that a request has changed an entity in the agent's store. It also marks the entities
// whose kept changes may depend on that entity.
func (a *Agent) touchStored(e *entity) {
	a.kept.touch(sectionID{e.kind, e.identity})
	if e.kind.Name == "broker" {
		a.kept.touchAll()
	}
	for _, attribute := range []string{"sslProfile", "saslPlugin"} {
		if needed := a.entities.byName[e.config.Str(attribute)]; needed != nil {
			a.kept.touched = append(a.kept.touched, sectionID{needed.kind, needed.identity})
		}
	}
}

// recordRequests wraps the CREATE, UPDATE and DELETE operations of a type that brokers store, so that each
// operation records its request.
func recordRequests(ops map[string]coreOp) {
	for op, run := range maps.Clone(ops) {
		switch op {
		case opCreate, opUpdate:
			ops[op] = func(a *Agent, k *entityKind, req *Request) (any, error) {
				body, err := run(a, k, req)
				if err != nil && op == opCreate {
					if identity := a.repeatsNode(k, req); identity != "" {
						body, err = ops[opRead](a, k, &Request{Properties: amqp.Map{{Key: "identity", Value: identity}}})
					}
				}
				if reply, ok := body.(amqp.Map); ok && err == nil {
					a.recordNode(k, req, reply)
				}
				return body, err
			}
		case opDelete:
			ops[op] = func(a *Agent, k *entityKind, req *Request) (any, error) {
				a.touchSelected(k, req)
				return run(a, k, req)
			}
		}
	}
}

// recordNode notes that a request has created or updated the broker entity that reply describes.
func (a *Agent) recordNode(k *entityKind, req *Request, reply amqp.Map) {
	identity, _ := reply.Get("identity")
	id := sectionID{k, scalarText(identity)}
	// After an update by an operator, the entity no longer counts against a tenant's quota.
	if tenantSpace(req) == "" || strings.EqualFold(req.text("operation"), opCreate) {
		a.requested.nodes[id] = payerOf(req)
	} else if _, known := a.requested.nodes[id]; !known {
		a.requested.nodes[id] = payer{}
	}
	a.kept.touch(id)
	// The connector that a bridge uses must now be kept through a restart too.
	if k.Name == "replicationBridge" {
		a.touchUnsaved()
	}
}

// touchSelected notes that a request is deleting a broker's entity. Deleting a topic also deletes its
// subscriptions, and a request can select a subscription as a queue, so subscriptions are marked too.
func (a *Agent) touchSelected(k *entityKind, req *Request) {
	key, err := selectorKey(req)
	if k.Name == "replicationBridge" {
		a.kept.touchAll()
	}
	if err != nil || !sections.IsListed(k.Name) {
		return
	}
	subscriptions, rows := a.kindOf("subscription"), k.selected(a, req.viewer(), key, req.text(key))
	for i := range rows.Len() {
		identity := scalarText(rows.Value(i, "identity"))
		a.kept.touched = append(a.kept.touched, sectionID{k, identity}, sectionID{subscriptions, identity})
		if k.Name != "topic" {
			continue
		}
		ids := slices.Collect(maps.Keys(a.kept.onDisk))
		for key := range a.fileSections(subscriptions) {
			ids = append(ids, sectionID{subscriptions, key})
		}
		a.kept.touched = append(a.kept.touched, slices.DeleteFunc(ids, func(id sectionID) bool { return !strings.HasPrefix(id.key, identity+"::") })...)
	}
}

// nodeOf looks up a name at the running broker owner. ok reports whether the name belongs to an entity of the
// given type. If it belongs to a queue, topic, subscription or source of another type, q still describes that
// entity, unless the lookup is for a bridge.
func (a *Agent) nodeOf(typeName, owner, name string) (q broker.QueueInfo, ok bool) {
	b := a.runningBroker(owner)
	if b == nil {
		return q, false
	}
	if typeName == "replicationBridge" {
		bridge, ok := bridgeInfo(b, name)
		return broker.QueueInfo{Definition: bridge.Definition}, ok
	}
	q, ok = b.Queue(name)
	return q, ok && sections.TypeOf(&q.Definition) == typeName
}
