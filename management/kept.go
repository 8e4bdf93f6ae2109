package management

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
	"qdrouter/management/keptfile"
)

// This file keeps on disk what requests have changed and no broker's store has (MG 4.16). The rule:
// for each entity that lasts, the disk has its difference from the file, and nothing if there is none.
// An operation only names the entities that it has touched; changeOf compares them.

// keptChanges is the agent's view of the changes on disk. It needs both of the agent's locks.
type keptChanges struct {
	dir      keptfile.Dir // "" until it exists
	onDisk   map[sectionID]*keptfile.Change
	touched  []sectionID
	restored map[sectionID]bool // the entities that the start has created from onDisk, until a request repeats or changes them
	failed   map[sectionID]bool // the changes that the start could not repeat, which stay on disk for the next start
	last     uint64             // the highest number of a change
	hasStore bool               // a broker of this router has had a store
}

func (c *keptChanges) touch(id sectionID) {
	c.touched = append(c.touched, id)
	delete(c.restored, id)
	delete(c.failed, id)
}

// touchAll has the changes on disk compared again, after an operation that may have ended any of them.
func (c *keptChanges) touchAll() { c.touched = slices.AppendSeq(c.touched, maps.Keys(c.onDisk)) }

func (a *Agent) hasStore() bool { return slices.ContainsFunc(a.brokers(), (*config.Entity).HasStore) }

// touchUnsaved has every entity compared that differs from the file, because more of them may last now.
func (a *Agent) touchUnsaved() {
	a.visitDefined(true, func(d definedEntity) { a.kept.touched = append(a.kept.touched, sectionID{d.kind, d.key}) })
}

// lasts reports whether a request's change to an entity must last through a restart. Without a stateDir,
// a router forgets the other changes, because the controllers of Qpid Dispatch rely on that.
func (a *Agent) lasts(id sectionID) bool {
	switch name := id.kind.Name; {
	case name == "dummy":
		return false
	case a.startupConfig.Router().Has("stateDir"):
		return true
	case name == "broker", name == "router.config.address", name == "queueTemplate", name == "topicTemplate", id.kind.isOfBroker():
		return a.kept.hasStore
	}
	return isStored(id.kind.EntityType) && a.isNeededByBridge(a.entity(id.key))
}

// isNeededByBridge reports whether a stored bridge connects through e, or through an endpoint with the
// sslProfile or authServicePlugin e. e may be nil.
func (a *Agent) isNeededByBridge(e *entity) bool {
	for _, owner := range a.brokers() {
		b := a.runningBroker(owner.Str("name"))
		if e == nil || b == nil {
			continue
		}
		for _, bridge := range b.Bridges() {
			to := a.endpoint(bridge.Definition.Bridge.Connector)
			if to != nil && bridge.Definition.Durable && (to == e || to.config.Str("sslProfile") == e.name || to.config.Str("saslPlugin") == e.name) {
				return true
			}
		}
	}
	return false
}

// endpoint returns the connector of that name, or the listener, which a link route can name too.
func (a *Agent) endpoint(name string) *entity {
	if e := a.entities.byName[name]; e != nil && (e.kind.Name == "connector" || e.kind.Name == "listener") {
		return e
	}
	return nil
}

// writtenSection returns the section that an operator has written for an entity, or nil.
func (a *Agent) writtenSection(id sectionID) *config.Entity {
	if e := a.fileSections(id.kind)[id.key]; isWritten(e) {
		return e
	}
	return nil
}

// givenAttributes returns the attributes that define e, in a fixed order.
func givenAttributes(e *config.Entity) (given amqp.Map) {
	for _, name := range slices.Sorted(maps.Keys(e.Attrs)) {
		if e.IsGiven(name) || (name == "broker" && e.HasBroker()) {
			given = append(given, amqp.MapEntry{Key: name, Value: toAMQP(e.Attrs[name])})
		}
	}
	return given
}

// sectionDigest returns a hash of the attributes that a section sets, or "" if section is nil.
func sectionDigest(section *config.Entity) string {
	if section == nil {
		return ""
	}
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(section.Given)) {
		fmt.Fprintf(h, "%s=%q\n", name, fmt.Sprint(section.Attrs[name]))
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}

// changeOf returns what the disk must have for an entity, or nil.
func (a *Agent) changeOf(id sectionID) *keptfile.Change {
	if !a.lasts(id) {
		return nil
	}
	section := a.writtenSection(id)
	settings, state := a.compareWithFile(id, section)
	if state == saved || (state == unsavedDeleted && a.findings.has(findingKey{sectionNotApplied, id.key})) {
		return nil
	}
	by := a.requested.nodes[id]
	c := &keptfile.Change{Type: id.kind.Name, Key: id.key, Section: sectionDigest(section), Tenant: by.space, User: by.user}
	if settings == nil {
		return c
	}
	given := givenAttributes(settings)
	if a.awaitsRestart(id) && section != nil { // the request has not overridden the section's new store
		isOfStore := func(e amqp.MapEntry) bool { return slices.Contains(storeAttributes, scalarText(e.Key)) }
		edited := slices.DeleteFunc(givenAttributes(section), func(e amqp.MapEntry) bool { return !isOfStore(e) })
		given = append(slices.DeleteFunc(given, isOfStore), edited...)
	}
	c.Attributes = amqp.AppendValue(nil, given)
	return c
}

// awaitsRestart reports whether an entity is a broker whose section has settings that only a restart applies.
func (a *Agent) awaitsRestart(id sectionID) bool {
	return id.kind.Name == "broker" && a.entities.unapplied[id] && a.entity(id.key) != nil
}

// compareWithFile returns how an entity differs from what the file and the stores give it at a start,
// and its settings unless it is deleted.
func (a *Agent) compareWithFile(id sectionID, section *config.Entity) (*config.Entity, saveState) {
	k, returns := id.kind, section != nil // whether a start would create the entity
	switch {
	case k.hasObjects():
		if o, ok := a.requested.objects[a.requested.byKey[id]]; ok {
			e := o.entity(k)
			if section != nil && sameSettings(section, e) {
				return nil, saved
			}
			return e, unsavedChanged
		}
		returns = returns && !a.isFileObjectRunning(id)
	case sections.IsListed(k.Name):
		broker, name := a.splitIdentity(id.key)
		if a.runningBroker(broker) == nil || a.server.Cluster(broker) != nil { // a cluster's queues in memory end with each leader
			return nil, saved
		}
		if q, ok := a.nodeOf(k.Name, broker, name); ok && !isDraining(&q.Definition) {
			if q.Definition.Durable {
				return nil, saved
			}
			if d, ok := a.judgeQueue(k, broker, &q); ok && d.state != saved {
				return d.settings(), d.state
			}
			return nil, saved
		}
		if returns {
			d, err := a.definitionOf(section)
			returns = err == nil && !d.Durable
		}
	case isStored(k.EntityType):
		if e := a.entity(id.key); e != nil {
			return e.config, a.judgeStored(e).state
		}
		returns = returns && !a.isNeededByFile(id)
	default: // replication is always in a store
		return nil, saved
	}
	if returns {
		return nil, unsavedDeleted
	}
	return nil, saved
}

// isNeededByFile reports whether an entity is a broker to which the file gives a section. Its deletion
// is not kept, because a start would then skip sections that were added later.
func (a *Agent) isNeededByFile(id sectionID) bool {
	return id.kind.Name == "broker" && slices.ContainsFunc(a.currentConfig.Entities, func(e *config.Entity) bool {
		return e.HasBroker() && id.key == "broker/"+e.Str("broker")
	})
}

func (a *Agent) isFileObjectRunning(id sectionID) bool {
	identity, created := a.fromFile.identity[id]
	return created && len(a.indexOf(id.kind).lookup("identity", identity)) > 0
}

// keepChanges brings the disk up to date for the touched entities. Each failure is a problem too.
func (a *Agent) keepChanges() (first error) {
	if !a.kept.hasStore && a.hasStore() {
		a.kept.hasStore = true
		a.touchUnsaved()
	}
	touched := a.kept.touched
	a.kept.touched = nil
	for _, id := range touched {
		if a.kept.failed[id] {
			continue
		}
		err := a.keepChange(id)
		a.noteAttempt(findingKey{notKept, id.key}, "", "keep through a restart the change to", err)
		first = cmp.Or(first, err)
	}
	return first
}

func (a *Agent) keepChange(id sectionID) error {
	kept := &a.kept
	old, c := kept.onDisk[id], a.changeOf(id)
	if c.SameAs(old) {
		return nil
	}
	a.mu.unwatch()
	if c == nil {
		err := kept.dir.Remove(old)
		if err == nil {
			delete(kept.onDisk, id)
		}
		return err
	}
	if kept.dir == "" {
		var err error
		if kept.dir, err = a.changesDir(true); kept.dir == "" {
			return err
		}
	}
	if old != nil {
		c.Number = old.Number
	} else {
		kept.last++
		c.Number = kept.last
	}
	err := kept.dir.Write(c)
	if err == nil {
		kept.onDisk[id] = c
	}
	return err
}

// changesDir returns the directory for the changes; see [Server.ChangesDir]. Only the brokers of the file
// count, because a start looks only there.
func (a *Agent) changesDir(create bool) (keptfile.Dir, error) {
	var dataDirs []string
	for _, e := range a.currentConfig.Of("broker") {
		if id := a.idOf(e); a.awaitsRestart(id) { // the changes move with the files of the present store
			e = a.entity(id.key).config
		}
		if e.Has("dataDir") {
			dataDirs = append(dataDirs, e.Str("dataDir"))
		}
	}
	dir, err := a.server.ChangesDir(dataDirs, create)
	if err != nil {
		return "", fmt.Errorf("%w: set stateDir in the router section to a writable directory that lasts", err)
	}
	return keptfile.Dir(dir), nil
}

// keepAfterReload brings the changes on disk into line with a new file. If that lacks the broker whose
// dataDir had them, they move to where the next start looks.
func (a *Agent) keepAfterReload() error {
	kept := &a.kept
	kept.touchAll()
	err := a.keepChanges()
	if dir, _ := a.changesDir(false); err != nil || kept.dir == "" || dir == kept.dir {
		return err
	}
	dir, err := a.changesDir(true)
	if err == nil && dir != "" {
		if err = kept.dir.MoveTo(dir, slices.Collect(maps.Values(kept.onDisk))); err == nil {
			kept.dir = dir
		}
	}
	return err
}

// confirmKept returns resp if the changes of its request are on disk, and otherwise an error. It then
// deletes what the request has created.
func (a *Agent) confirmKept(op string, resp Response) Response {
	err := a.keepChanges()
	if err == nil || resp.Status >= 300 {
		return resp
	}
	text := "The change is in force, but a restart would undo it: %s"
	if made, ok := resp.Body.(amqp.Map); ok && op == opCreate {
		typeName, _ := made.Get("type")
		identity, _ := made.Get("identity")
		if k := a.kindOf(scalarText(typeName)); k != nil && a.runOwn(k, opDelete, scalarText(identity), nil) == nil {
			text = "It is not created, because a restart would lose it: %s"
			_ = a.keepChanges() // it has nothing to write, and ends the problem
		}
	}
	return internalError(text, oneLine(err)).response()
}
