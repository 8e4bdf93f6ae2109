package management

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// This file owns the rule for what an operator has defined, and how that differs from the file and the
// brokers' stores (MG 4.14). The export and the kept changes ask it. Its functions need a.mu, and not
// a.changing.

// A saveState says how an entity differs from the file and the stores. The values are on the wire.
type saveState string

const (
	saved          saveState = "saved"   // the file or a store has the entity as it is
	unsavedCreated saveState = "created" // a request has created the entity
	unsavedChanged saveState = "changed" // the entity has other settings than its section
	unsavedDeleted saveState = "deleted" // a request has deleted the entity, which has a section
)

// A definedEntity is an entity that an operator has written into the file or has requested.
type definedEntity struct {
	kind    *entityKind
	key     string // the entity's key across reloads; see sectionKey
	state   saveState
	section *config.Entity // the entity's section in the file, or nil

	// settings returns the entity with the attributes that define it as Given. It needs a.mu, and is nil
	// for a deleted entity.
	settings func() *config.Entity
}

// label names the entity for people.
func (d *definedEntity) label() string {
	if d.kind.hasObjects() {
		return d.key
	}
	if d.kind.isOfBroker() {
		return d.kind.Name + " " + d.key
	}
	return strings.Replace(d.key, "/", " ", 1)
}

// sectionIndex has the sections of one configuration by key, for the types that were asked for.
type sectionIndex struct {
	of     *config.Config
	byKind map[*entityKind]map[string]*config.Entity
}

// fileSections returns the sections of a type that a restart would apply, by key. It is the only
// place in this rule that reads them.
func (a *Agent) fileSections(k *entityKind) map[string]*config.Entity {
	index := &a.sectionIndex
	if index.of != a.currentConfig {
		*index = sectionIndex{a.currentConfig, map[*entityKind]map[string]*config.Entity{}}
	}
	if index.byKind[k] == nil {
		index.byKind[k] = byKey(keyedSections(a.currentConfig, k))
	}
	return index.byKind[k]
}

// isOfBroker reports whether the brokers hold the entities of a type.
func (k *entityKind) isOfBroker() bool {
	return sections.IsListed(k.Name) || k.Name == "replicationSource" || k.Name == "replicationBridge"
}

// isWritten reports whether e is a section of a file, and not a default or the result of a request.
func isWritten(e *config.Entity) bool { return e != nil && e.Line > 0 }

// visitDefined calls visit for the defined entities in the schema's order of types, or only for the
// unsaved ones. Of a broker that does not run here, it visits the file's sections. It omits what the
// shared file defines, because a section in the own file would shut out later changes to that.
func (a *Agent) visitDefined(onlyUnsaved bool, visit func(definedEntity)) {
	selected := func(d definedEntity) {
		if d.state != saved || (!onlyUnsaved && (d.section == nil || !d.section.IsShared())) {
			visit(d)
		}
	}
	for _, k := range a.kinds {
		switch {
		case !k.Section:
		case k.hasObjects():
			a.visitObjects(k, onlyUnsaved, selected)
		case k.isOfBroker():
			a.visitNodes(k, selected)
		case isStored(k.EntityType):
			a.visitStored(k, selected)
		default: // neither a request nor a reload changes it
			for _, e := range a.startupConfig.Of(k.Name) {
				selected(definedEntity{k, k.Name, saved, e, fixed(e)})
			}
		}
	}
}

func fixed(e *config.Entity) func() *config.Entity { return func() *config.Entity { return e } }

// visitDeleted visits the sections of a type that are missing, except those that could not be applied.
func (a *Agent) visitDeleted(k *entityKind, isMissing func(key string, e *config.Entity) bool, visit func(definedEntity)) {
	var keys []string
	file := a.fileSections(k)
	for key, e := range file {
		if isWritten(e) && isMissing(key, e) && !a.findings.has(findingKey{sectionNotApplied, key}) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		visit(definedEntity{k, key, unsavedDeleted, file[key], nil})
	}
}

// visitStored is visitDefined for a type of the agent's own store.
func (a *Agent) visitStored(k *entityKind, visit func(definedEntity)) {
	for e := range a.entities.list.All() {
		if e.kind != k || e.config.Has("cluster") || e.config.IsOfRoster() { // a routerPort or roster section stands for those entities
			continue
		}
		d, settings := a.judgeStored(e), a.runningSettings(e)
		isImplied := d.state == saved && d.section == nil && isDefault(settings)
		if !isImplied || (k.Name == "broker" && len(a.entities.brokers) > 1) {
			d.settings = fixed(settings)
			visit(d)
		}
	}
	if k.Allows(opDelete) {
		a.visitDeleted(k, func(key string, _ *config.Entity) bool { return a.entity(key) == nil }, visit)
	}
}

// isDefault reports whether a router creates an entity with these settings without a section.
func isDefault(e *config.Entity) bool {
	if isWritten(e) {
		return false
	}
	implied := map[string]any{}
	switch e.Type.Name {
	case "router", "policy":
		return len(e.Given) == 0
	case "log":
		implied["module"] = e.Str("module")
	case "broker":
	default:
		return false
	}
	usual, _, _ := config.Normalize(e.Type, implied)
	return sameSettings(e, usual)
}

// judgeStored returns an entity of the agent's store, without its settings.
func (a *Agent) judgeStored(e *entity) definedEntity {
	d := definedEntity{kind: e.kind, key: e.identity, state: saved}
	if isWritten(e.config) {
		d.section = e.config
		return d
	}
	if section := a.fileSections(e.kind)[e.identity]; isWritten(section) {
		d.section = section
	}
	switch {
	case d.section != nil && !sameSettings(d.section, e.config):
		d.state = unsavedChanged
	case d.section == nil && !isDefault(e.config):
		d.state = unsavedCreated
	}
	return d
}

// runningSettings returns the settings of e with those that a reload has applied in part, or has
// held back, as Given.
func (a *Agent) runningSettings(e *entity) *config.Entity {
	source, names := e.config, storeAttributes
	switch e.kind.Name {
	case "router":
		source, names = a.currentConfig.Router(), reloadedRouterAttributes
	case "policy":
		return a.runningPolicy(e.config)
	case "brokerCluster":
		names = memberListAttributes
	case "broker":
	default:
		return e.config
	}
	running := *e.config
	running.Attrs, running.Given = maps.Clone(running.Attrs), maps.Clone(running.Given)
	for _, name := range names {
		running.Attrs[name] = source.Attrs[name]
		if source.Attrs[name] == nil {
			delete(running.Attrs, name)
			delete(running.Given, name)
		} else if source.Attrs[name] != e.kind.Attribute(name).Default {
			running.Given[name] = 0
		}
	}
	return &running
}

// visitObjects is visitDefined for core objects. Those that are neither from the file nor from a
// request belong to queues, templates and replication.
func (a *Agent) visitObjects(k *entityKind, onlyUnsaved bool, visit func(definedEntity)) {
	running := a.indexOf(k).byIdentity
	deleted := map[string]bool{}
	for id, identity := range a.fromFile.identity {
		if _, exists := running[identity]; id.kind == k && !exists {
			deleted[id.key] = true
		}
	}
	var identities []string
	for identity := range running {
		if _, requested := a.requested.objects[objectID{k, identity}]; requested || !onlyUnsaved {
			identities = append(identities, identity)
		}
	}
	slices.SortFunc(identities, func(x, y string) int { return cmp.Or(len(x)-len(y), strings.Compare(x, y)) }) // numbers, in creation order
	for _, identity := range identities {
		if key, ok := a.fromFile.key[objectID{k, identity}]; ok && a.fileSections(k)[key] != nil {
			section := a.fileSections(k)[key]
			visit(definedEntity{k, key, saved, section, fixed(section)})
		}
		o, requested := a.requested.objects[objectID{k, identity}]
		if !requested {
			continue
		}
		d := definedEntity{k, o.key, unsavedCreated, nil, func() *config.Entity { return o.entity(k) }}
		if _, inFile := a.fromFile.identity[sectionID{k, o.key}]; inFile {
			section := a.fileSections(k)[o.key]
			switch same := section != nil && sameSettings(section, d.settings()); {
			case same && deleted[o.key]:
				d.state, d.section = saved, section
			case deleted[o.key]:
				d.state, d.section = unsavedChanged, section
			}
			delete(deleted, o.key)
		}
		visit(d)
	}
	if len(deleted) > 0 {
		a.visitDeleted(k, func(key string, _ *config.Entity) bool { return deleted[key] }, visit)
	}
}

// runningBroker returns the broker of that name if it serves its queues at this router, or nil.
func (a *Agent) runningBroker(name string) *broker.Broker {
	if b := a.server.Broker(name); b != nil && b.Where() == nil {
		return b
	}
	return nil
}

var nodeKinds = map[string]broker.Kinds{
	"queue": broker.KindQueue, "topic": broker.KindTopic, "subscription": broker.KindSubscription, "replicationSource": broker.KindSource,
}

// eachNode calls f for a broker's entities of one type, in the order of their names.
func eachNode(b *broker.Broker, k *entityKind, f func(*broker.QueueInfo)) {
	if k.Name == "replicationBridge" {
		for _, bridge := range b.Bridges() {
			f(&broker.QueueInfo{Definition: bridge.Definition})
		}
		return
	}
	nodes := b.List(nodeKinds[k.Name], "")
	for from := 0; from < nodes.Len(); from += nodeBlock {
		block := nodes.Slice(from, min(from+nodeBlock, nodes.Len())).Queues()
		for i := range block {
			f(&block[i])
		}
	}
}

// visitNodes is visitDefined for a type that the brokers hold. It forgets the requests for entities
// that no longer exist.
func (a *Agent) visitNodes(k *entityKind, visit func(definedEntity)) {
	found := map[string]bool{}
	for _, owner := range a.brokers() {
		name := owner.Str("name")
		b := a.runningBroker(name)
		if b == nil {
			file := a.fileSections(k)
			for _, key := range slices.Sorted(maps.Keys(file)) {
				if e := file[key]; e.Str("broker") == name {
					found[key] = true
					visit(definedEntity{k, key, saved, e, fixed(e)})
				}
			}
			continue
		}
		templates := a.templatesOf(name)
		eachNode(b, k, func(q *broker.QueueInfo) {
			_, hasTemplate := templates.Match(address.Plain(q.Definition.Name))
			if d, ok := a.judgeNode(k, owner, q, hasTemplate); ok {
				found[d.key] = true
				visit(d)
			}
		})
	}
	maps.DeleteFunc(a.requested.nodes, func(id sectionID, _ payer) bool { return id.kind == k && !found[id.key] })
	a.visitDeleted(k, func(key string, e *config.Entity) bool {
		if found[key] || a.entity("broker/"+e.Str("broker")) == nil {
			return !found[key]
		}
		d, err := a.definitionOf(e)
		return err == nil && !d.Durable
	}, visit)
}

// judgeQueue is judgeNode for a single entity of the broker with that name.
func (a *Agent) judgeQueue(k *entityKind, owner string, q *broker.QueueInfo) (d definedEntity, ok bool) {
	_, hasTemplate := a.templatesOf(owner).Match(address.Plain(q.Definition.Name))
	return a.judgeNode(k, a.entity("broker/"+owner).config, q, hasTemplate)
}

// judgeNode returns an entity of the broker with the section owner. ok is false if no operator has
// defined it, or it is being deleted. hasTemplate says whether a template covers its name.
func (a *Agent) judgeNode(k *entityKind, owner *config.Entity, q *broker.QueueInfo, hasTemplate bool) (d definedEntity, ok bool) {
	key := owner.Str("name") + "/" + q.Definition.Name
	section := a.fileSections(k)[key]
	_, requested := a.requested.nodes[sectionID{k, key}]
	d = definedEntity{kind: k, key: key, state: saved, section: section}
	switch is := &q.Definition; {
	case is.Role.Elsewhere(): // its settings are those of the other site
		d.settings = fixed(section)
		return d, section != nil
	case k.Name == "subscription" && !is.Subscription.Declared, isDraining(is), broker.IsTemplateAnchor(is.Name):
		return d, false
	case section != nil:
		if requested && !is.Durable && !a.matchesSection(is, section) {
			d.state = unsavedChanged
		}
	case sections.IsQueueOrTopic(k.Name) && is.Lifetime != queue.Manual:
		return d, false
	case sections.IsQueueOrTopic(k.Name) && !is.Waypoint && !requested && (hasTemplate || !q.Declared()):
		return d, false
	case !is.Durable:
		d.state = unsavedCreated
	}
	definition := q.Definition
	d.settings = func() *config.Entity {
		if section != nil && a.matchesSection(&definition, section) {
			return section
		}
		return sectionOfDefinition(k.EntityType, &definition, owner)
	}
	return d, true
}

// matchesSection reports whether a section defines d. A request may have deleted the broker since d
// was read.
func (a *Agent) matchesSection(d *queue.Definition, section *config.Entity) bool {
	if a.entity("broker/"+section.Str("broker")) == nil {
		return false
	}
	wanted, err := a.definitionOf(section)
	if err != nil || (sections.IsQueueOrTopic(section.Type.Name) && wanted.Durable != d.Durable) {
		return false
	}
	return sections.Difference(sectionHost{a}, d, wanted) == ""
}
