package management

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/management/internal/sections"
	"qdrouter/management/keptfile"
)

// This file restores the kept changes when the router starts (MG 4.16). It repeats each change with the
// operation that a request would use.

// readChanges reads the kept changes from disk, and applies the kept settings of the file's brokers.
func (a *Agent) readChanges() error {
	dir, err := a.changesDir(false)
	if err != nil || dir == "" {
		return err
	}
	kept := &a.kept
	kept.dir, kept.hasStore = dir, true
	all, err := kept.dir.Read(func(typeName string) bool { return a.kindOf(typeName) != nil })
	for _, c := range all {
		kept.onDisk[sectionID{a.kindOf(c.Type), c.Key}], kept.last = c, max(kept.last, c.Number)
	}
	return cmp.Or(err, a.restoreBrokerSettings())
}

// restoreBrokerSettings gives the file's brokers their kept settings before they are opened, so that a
// start never has to close one in order to change its store.
func (a *Agent) restoreBrokerSettings() error {
	for _, e := range a.entities.brokers {
		id := sectionID{e.kind, e.identity}
		c := a.kept.onDisk[id]
		if c == nil || c.Attributes == nil || c.Section != sectionDigest(a.writtenSection(id)) {
			continue
		}
		given, err := c.Given()
		// The broker keeps the section's dataDir, because the file's durable queues need it.
		if _, has := given.Get("dataDir"); !has && e.config.Has("dataDir") {
			given = append(given, amqp.MapEntry{Key: "dataDir", Value: e.config.Str("dataDir")})
		}
		var settings *config.Entity
		if err == nil {
			settings, err = a.normalize(e.kind.EntityType, fromAMQP(given).(map[string]any))
		}
		if err != nil {
			return fmt.Errorf("cannot restore the %s from %s: %w", id.key, a.kept.dir.PathOf(c), err)
		}
		a.entities.replaceConfig(e, settings)
	}
	return nil
}

// RestoreChanges repeats the kept changes to all entities but the core objects, which [Agent.LoadObjects]
// has restored, and opens the default stores whose brokers have no section. The caller has applied the
// whole configuration. It fails only if a broker cannot be opened.
func (a *Agent) RestoreChanges() error {
	a.lock()
	defer a.unlock()
	for _, name := range a.server.BrokersWithDefaultStores() {
		if c := a.kept.onDisk[sectionID{a.kindOf("broker"), "broker/" + name}]; c != nil && c.Section == "" {
			continue // the change creates the broker, with its settings
		}
		if err := a.restoreBroker(name); err != nil {
			return err
		}
	}
	err := a.repeatChanges(func(k *entityKind) bool { return !k.hasObjects() })
	a.updateLists()
	// Setting hasStore here saves keepChanges from checking every entity.
	a.kept.hasStore = a.kept.hasStore || a.hasStore()
	_ = a.keepChanges() // keepChanges lists each failure as a problem
	return err
}

// restoreBroker creates a broker with default settings, unless it exists.
func (a *Agent) restoreBroker(name string) error {
	id := sectionID{a.kindOf("broker"), "broker/" + name}
	if a.entity(id.key) != nil {
		return nil
	}
	err := a.runOwn(id.kind, opCreate, "", amqp.Map{{Key: "name", Value: name}})
	a.kept.restored[id] = true
	return err
}

// repeatChanges repeats the kept changes to the entity types that ofKind selects. Deletions come first. The
// other changes follow in schema order, so that an entity exists before others refer to it. A change is
// dropped if its entity's section has been added, edited or removed since the request. A change that fails
// stays on disk, and is listed as a problem.
func (a *Agent) repeatChanges(ofKind func(*entityKind) bool) error {
	onDisk := a.kept.onDisk
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(onDisk)), func(id sectionID) bool { return !ofKind(id.kind) })
	rank := func(id sectionID) int {
		if onDisk[id].Attributes == nil {
			return -slices.Index(a.kinds, id.kind)
		}
		return slices.Index(a.kinds, id.kind)
	}
	slices.SortFunc(ids, func(x, y sectionID) int {
		return cmp.Or(rank(x)-rank(y), cmp.Compare(onDisk[x].Number, onDisk[y].Number))
	})
	for _, id := range ids {
		c := onDisk[id]
		if c.Section != sectionDigest(a.writtenSection(id)) || (c.Attributes == nil && a.isNeededByFile(id)) {
			a.infof("The file has changed for %s, so it replaces what a request had set", id.key)
			a.kept.touch(id)
			continue
		}
		if err := a.repeatChange(id, c); err != nil {
			err = fmt.Errorf("%s. Correct the cause and restart the router, or delete the file %s", oneLine(err), a.kept.dir.PathOf(c))
			// A broker that cannot be restored fails the start, or its queues' names would become plain addresses.
			if id.kind.Name == "broker" && c.Attributes != nil {
				return fmt.Errorf("cannot restore the %s: %w", id.key, err)
			}
			a.kept.failed[id] = true
			a.noteAttempt(findingKey{notKept, id.key}, "", "restore the change to", err)
			continue
		}
		a.kept.touch(id)
		a.kept.restored[id] = c.Attributes != nil
		if c.Attributes == nil && c.Section != "" {
			a.warningf("The section of %s%s is not applied, because a request has deleted it. To apply it, edit the section", id.key, placeOf(a.writtenSection(id)))
		}
	}
	return nil
}

// repeatChange gives an entity the settings of a kept change, or deletes it.
func (a *Agent) repeatChange(id sectionID, c *keptfile.Change) error {
	k, identity := id.kind, id.key
	exists := a.entity(identity) != nil
	if k.hasObjects() {
		identity, exists = a.fromFile.identity[id], a.isFileObjectRunning(id)
	} else if k.isOfBroker() {
		owner, name := a.splitIdentity(identity)
		var q broker.QueueInfo
		// If a durable entity has taken the name since the change, the broker's store already has its settings.
		if q, exists = a.nodeOf(k.Name, owner, name); q.Definition.Durable {
			return nil
		}
	}
	given, err := c.Given()
	if err != nil {
		return err
	}
	if exists && k.Name == "broker" {
		if given == nil { // the operator consented to the deletion in the original request
			return a.removeEntity(a.entity(identity))
		}
		return nil // restoreBrokerSettings has applied the change
	}
	if exists && given != nil && k.Allows(opUpdate) && a.runOwn(k, opUpdate, identity, withResets(given, a.writtenSection(id))) == nil {
		return nil
	}
	if exists {
		err = a.runOwn(k, opDelete, identity, nil)
	}
	if err != nil || given == nil {
		return err
	}
	if owner, _ := given.Get("broker"); owner == config.BrokerName {
		if err := a.restoreBroker(config.BrokerName); err != nil {
			return err
		}
	}
	if !sections.IsListed(k.Name) {
		return a.runOwn(k, opCreate, "", given)
	}
	e, err := a.normalize(k.EntityType, fromAMQP(given).(map[string]any))
	if err == nil {
		_, err = a.assignBroker(e)
	}
	if err != nil {
		return err
	}
	by := payer{c.Tenant, c.User}
	a.requested.nodes[id] = by
	if k.Name == "subscription" {
		return a.applySubscription(e, by)
	}
	return a.declareQueue(e, by)
}

// withResets returns given with a null for each attribute that the section sets and given lacks. In an
// UPDATE, a null restores the attribute's default.
func withResets(given amqp.Map, section *config.Entity) amqp.Map {
	all := slices.Clone(given)
	if section != nil {
		for name := range section.Given {
			if _, has := given.Get(name); !has {
				all = append(all, amqp.MapEntry{Key: name})
			}
		}
	}
	return all
}

// runOwn runs a management operation with an operator's permissions, and does not audit it. A CREATE ignores
// identity.
func (a *Agent) runOwn(k *entityKind, op, identity string, body amqp.Map) error {
	req := &Request{Properties: amqp.Map{{Key: "operation", Value: op}, {Key: "type", Value: k.LongName}}, Body: body,
		requester: &access.Requester{Permissions: access.All}, force: true}
	if name, named := body.Get("name"); op != opCreate {
		req.Properties = append(req.Properties, amqp.MapEntry{Key: "identity", Value: identity})
	} else if named {
		req.Properties = append(req.Properties, amqp.MapEntry{Key: "name", Value: name})
	}
	var resp Response
	if k.isCore() {
		resp = a.handleCore(k, op, req)
	} else {
		resp = a.handleStored(op, req)
	}
	if resp.Status >= 300 {
		return errors.New(resp.Description)
	}
	return nil
}

// An identical CREATE succeeds once for an entity that the start has restored, because a controller
// that creates its entities after each restart cannot know that this router has kept them.

// repeatsObject returns the answer to a CREATE that repeats a restored core object, or nil.
func (a *Agent) repeatsObject(k *entityKind, req *Request) any {
	if len(a.kept.restored) == 0 || !k.hasObjects() || req.internal || req.forQueue {
		return nil
	}
	e := objectOfRequest(k, req, cmp.Or(req.text("name"), attributeText(req, "name")))
	id := sectionID{k, sectionKey(e)}
	object := a.requested.byKey[id]
	if !a.kept.restored[id] || !sameSettings(e, a.requested.objects[object].entity(k)) {
		return nil
	}
	delete(a.kept.restored, id)
	reply, _ := coreRead(a, k, &Request{Properties: amqp.Map{{Key: "identity", Value: object.identity}}})
	return reply
}

// repeatsStored returns the restored entity in the agent's store that is identical to c, the entity of a
// CREATE. It returns nil if there is none.
func (a *Agent) repeatsStored(k *entityKind, c *config.Entity) *entity {
	if len(a.kept.restored) == 0 || k.Name == "dummy" {
		return nil
	}
	if c.HasBroker() {
		_, _ = config.AssignBroker(c, a.brokers()) // the CREATE itself reports this error
	}
	id := sectionID{k, sectionKey(c)}
	e := a.entity(id.key)
	if !a.kept.restored[id] || e == nil || !sameSettings(c, e.config) {
		return nil
	}
	delete(a.kept.restored, id)
	return e
}

// repeatsNode returns the identity of the restored broker entity that a CREATE repeats, or "". An entity in a
// broker's store counts as restored until a request creates or updates it.
func (a *Agent) repeatsNode(k *entityKind, req *Request) string {
	e, err := a.requestedEntity(k, req)
	if err != nil {
		return ""
	}
	if owner, _ := config.AssignBroker(e, a.brokers()); owner == nil {
		return ""
	}
	id := sectionID{k, sectionKey(e)}
	q, exists := a.nodeOf(k.Name, e.Str("broker"), e.Str("name"))
	_, requested := a.requested.nodes[id]
	if !exists || !a.matchesSection(&q.Definition, e) {
		return ""
	}
	if d, defined := a.judgeQueue(k, e.Str("broker"), &q); a.kept.restored[id] || (defined && d.section == nil && q.Definition.Durable && !requested) {
		return id.key
	}
	return ""
}
