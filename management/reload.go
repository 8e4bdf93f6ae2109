package management

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
)

// A Reload is the result of reloading the configuration.
type Reload struct {
	Done    []string // changes that were applied: "listener/0.0.0.0:5672 created"
	Left    []string // changes that need a restart: "router mode"
	Pending []string // changes that have started and complete later, such as a draining queue
	Failed  []string // changes that were not applied, each with its reason
}

func (r *Reload) addDone(changes ...change) {
	for _, c := range changes {
		r.Done = append(r.Done, c.String())
	}
}

// reportFailure records a change that could not be applied, and marks it for the next reload.
func (a *Agent) reportFailure(r *Reload, c change, err error) {
	r.Failed = append(r.Failed, fmt.Sprintf("%s: %s", c.key, oneLine(err)))
	a.retryLater(c)
}

// retryLater makes the next reload treat a section as changed, even if the file stays the same.
func (a *Agent) retryLater(c change) { a.entities.unapplied[sectionID{c.kind, c.key}] = true }

// A change is one section that differs between two configurations. before is nil if the section was added, and after is nil if it
// was removed.
type change struct {
	kind          *entityKind
	key           string // identity, or the pattern of an address
	before, after *config.Entity
}

// section returns the new section, or the old one if it was removed.
func (c *change) section() *config.Entity { return cmp.Or(c.after, c.before) }

func (c *change) String() string {
	switch {
	case c.before == nil:
		return c.key + " created"
	case c.after == nil:
		return c.key + " deleted"
	}
	return c.key + " changed"
}

// Reload applies the differences between the current configuration and file. It covers every type that management requests can
// change, and uses the same operations. Changes that requests have made in the meantime are kept unless the file changes the same
// entity: the file then takes over an entity of the same identity or name that a request created. If Reload returns an error,
// nothing has changed.
//
// A listener or connector is closed and reopened if its section, or the authServicePlugin that it refers to, has changed.
// Connections that a listener has accepted stay open. Address settings apply to links that attach afterwards.
//
// A file may have many thousands of addresses and other core objects, so management requests are served between those changes.
func (a *Agent) Reload(file *config.Config) (Reload, error) {
	a.reloadMu.Lock()
	defer a.reloadMu.Unlock()
	var logs, vhosts, entities, objects, brokers, stored []change
	for _, k := range a.kinds { // schema order puts exchanges before their bindings
		if k.hasObjects() {
			objects = append(objects, a.diffSections(file, k)...)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.kinds { // schema order puts profiles before listeners and connectors
		switch {
		case k.Name == "log":
			logs = a.diffSections(file, k)
		case k.Name == "policy", k.Name == "vhost":
			vhosts = append(vhosts, a.diffSections(file, k)...)
		case k.Name == "broker":
			brokers = a.diffSections(file, k)
		case k.Name == "queue", k.Name == "replicationSource", k.Name == "replicationBridge":
			stored = append(stored, a.diffSections(file, k)...)
		case !k.hasObjects() && k.isReloadable():
			entities = append(entities, a.diffSections(file, k)...)
		}
	}
	stored = removalsFirst(stored)
	brokers = a.withNeededBrokers(file, brokers, slices.Concat(entities, stored))
	if err := errors.Join(a.checkReload(slices.Concat(vhosts, entities, brokers)), a.checkQueueChanges(stored)); err != nil {
		return Reload{}, err
	}
	commit, err := a.prepareVhosts(vhosts)
	if err != nil {
		return Reload{}, err
	}
	opened, err := a.openBrokers(file, brokers)
	if err != nil {
		return Reload{}, err
	}
	if err := a.reloadLogs(logs); err != nil {
		a.closeBrokers(opened)
		return Reload{}, err
	}
	commit() // atomic, so a changed vhost is never missing
	a.storeVhosts(vhosts)
	clear(a.entities.unapplied)
	var r Reload
	r.addDone(slices.Concat(logs, vhosts)...)
	a.reloadBrokers(&r, brokers, opened)
	a.reloadEntities(&r, entities)
	a.reloadObjects(&r, objects)
	if len(stored) > 0 {
		a.entities.fileReadAt = a.now().UnixMilli()
	}
	a.mu.unwatch()
	a.reloadQueues(&r, stored)
	a.removeBrokers(&r, brokers)
	a.currentConfig = file
	r.Left = append(r.Left, a.needRestart(file)...)
	return r, nil
}

// removalsFirst moves the removals to the front, so that a name may pass from one section to another.
func removalsFirst(changes []change) []change {
	removals := slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.after != nil })
	return append(removals, slices.DeleteFunc(changes, func(c change) bool { return c.after == nil })...)
}

// isReloadable reports whether the sections of a type can change while the router runs.
func (k *entityKind) isReloadable() bool {
	switch {
	case k.Name == "log", k.Name == "policy", k.Name == "queue", k.Name == "replicationSource", k.Name == "replicationBridge":
		return true
	case isStored(k.EntityType):
		return k.Allows(opCreate) && k.Allows(opDelete)
	}
	return k.hasObjects()
}

// hasObjects reports whether the entities of a type are core objects: configuration that the router core holds, and that both the
// file and requests create and delete through coreOps.
func (k *entityKind) hasObjects() bool {
	return !k.live && k.Allows(opCreate) && k.Allows(opDelete) && k.coreOps[opCreate] != nil && k.coreOps[opDelete] != nil
}

// diffSections lists the changes that file makes to the sections of one type: first the removals, then the additions and
// modifications, each in file order.
func (a *Agent) diffSections(file *config.Config, k *entityKind) []change {
	was, is := keyedSections(a.currentConfig, k), keyedSections(file, k)
	before, after := byKey(was), byKey(is)
	if !k.hasObjects() {
		for _, s := range is {
			if e := a.entity(s.key); e != nil {
				s.KeepSecrets(e.config)
			}
		}
	}
	referredWas, referredIs := referenceTargetsOf(a.currentConfig), referenceTargetsOf(file)
	var changes []change
	for _, s := range was {
		if after[s.key] == nil {
			changes = append(changes, change{k, s.key, s.Entity, nil})
		}
	}
	for _, s := range is {
		old := before[s.key]
		if old == nil && !k.hasObjects() {
			if e := a.entity(s.key); e != nil {
				old = e.config // created by a request in the meantime, or a log module
			}
		}
		if old == nil || a.entities.unapplied[sectionID{k, s.key}] || !sameWithReferences(old, referredWas, s.Entity, referredIs) {
			changes = append(changes, change{k, s.key, old, s.Entity})
		}
	}
	return changes
}

// A section is an entity from a file, with the key that identifies it across reloads.
type section struct {
	key string
	*config.Entity
}

// keyedSections lists the sections of a type in file order. Identical sections, such as two equal autoLinks, get distinct numbered
// keys.
func keyedSections(file *config.Config, k *entityKind) []section {
	var list []section
	times := map[string]int{}
	for _, e := range file.Of(k.Name) {
		key := sectionKey(e)
		if times[key]++; times[key] > 1 {
			key += fmt.Sprintf(" (%d)", times[key])
		}
		list = append(list, section{key, e})
	}
	return list
}

func byKey(list []section) map[string]*config.Entity {
	m := map[string]*config.Entity{}
	for _, s := range list {
		m[s.key] = s.Entity
	}
	return m
}

// sectionKey returns the key that identifies a section across reloads. An address is keyed by its normalized prefix or pattern.
// Other core objects are keyed by name or, if unnamed, by all their attributes. Everything else is keyed by identity.
func sectionKey(e *config.Entity) string {
	if e.Type.Name == "router.config.address" {
		return addressKey(e.Str("prefix"), e.Str("pattern"))
	}
	if !strings.HasPrefix(e.Type.Name, "router.config.") {
		identity, _ := config.Identity(e, nil)
		return identity
	}
	if name := e.Str("name"); name != "" {
		return e.Type.ShortName() + " " + name
	}
	key := e.Type.ShortName()
	for _, name := range slices.Sorted(maps.Keys(e.Given)) {
		key += fmt.Sprintf(" %s=%v", name, e.Attrs[name])
	}
	return key
}

func addressKey(prefix, pattern string) string {
	if prefix := address.Trim(prefix); prefix != "" {
		return "address prefix " + prefix
	}
	return "address pattern " + address.Trim(pattern)
}

func sameSettings(x, y *config.Entity) bool { return reflect.DeepEqual(x.Attrs, y.Attrs) }

// references maps the attributes that name another section to that section's type. The referring entity copies the settings when it
// is created (MG 7.3). sslProfile is not listed, because it is looked up for each connection.
var references = map[string]string{"saslPlugin": "authServicePlugin"}

// referenceTargets holds the sections of a file that other sections can refer to, by type and name.
type referenceTargets map[[2]string]*config.Entity

func referenceTargetsOf(file *config.Config) referenceTargets {
	r := referenceTargets{}
	for _, typeName := range references {
		for _, e := range file.Of(typeName) {
			r[[2]string{typeName, e.Str("name")}] = e
		}
	}
	return r
}

// sameWithReferences reports whether x and y, from two files, have the same settings, including those of the sections that they
// refer to.
func sameWithReferences(x *config.Entity, ofX referenceTargets, y *config.Entity, ofY referenceTargets) bool {
	if x == nil || y == nil {
		return x == y
	}
	if !sameSettings(x, y) {
		return false
	}
	for attribute, typeName := range references {
		if !x.Has(attribute) {
			continue
		}
		name := [2]string{typeName, x.Str(attribute)}
		if !sameWithReferences(ofX[name], ofX, ofY[name], ofY) {
			return false
		}
	}
	return true
}

// checkReload returns the name conflicts between the changed sections and the existing entities, including those created by
// request.
func (a *Agent) checkReload(changes []change) error {
	names := a.entities.names.Clone()
	for _, c := range changes {
		if e := a.entity(c.key); c.before != nil && e != nil {
			names.Remove(e.config)
		}
	}
	var errs []error
	for _, c := range changes {
		if c.after == nil {
			continue
		}
		if err := names.Check(c.after); err != nil {
			errs = append(errs, fmt.Errorf("%s: %s", c.key, oneLine(err)))
		}
		names.Add(c.after)
	}
	return errors.Join(errs...)
}

// reloadLogs applies the changes to log modules, or none of them on error.
func (a *Agent) reloadLogs(changes []change) error {
	var undo []func()
	for i := range changes {
		c := &changes[i]
		settings := c.after
		if settings == nil { // the section was removed: restore the defaults
			var err error
			if settings, err = a.normalize(c.kind.EntityType, map[string]any{"module": c.before.Str("module")}); err != nil {
				return err
			}
		}
		e := a.entity(c.key)
		old := e.config
		a.entities.replaceConfig(e, settings)
		undo = append(undo, func() { a.entities.replaceConfig(e, old); _ = updateLog(a, e) }) // the old settings worked before
		if err := updateLog(a, e); err != nil {
			for _, f := range slices.Backward(undo) {
				f()
			}
			return fmt.Errorf("%s: %w", c.key, err)
		}
	}
	return nil
}

// reloadEntities applies the changes to stored entities. It deletes all removed and changed entities before it creates any, so that
// a port can move from one listener to another.
func (a *Agent) reloadEntities(r *Reload, changes []change) {
	errs := make([]error, len(changes))
	for i, c := range changes {
		if e := a.entity(c.key); c.before != nil && e != nil {
			errs[i] = a.removeEntity(e)
		}
	}
	for i, c := range changes {
		if errs[i] == nil && c.after != nil {
			errs[i] = a.createEntity(c)
		}
		if errs[i] != nil {
			a.reportFailure(r, c, errs[i])
		} else {
			r.addDone(c)
		}
	}
}

func (a *Agent) createEntity(c change) error {
	e, err := a.newEntity(c.kind, c.after)
	if err == nil && c.kind.onCreate != nil {
		err = c.kind.onCreate(a, e)
	}
	if err == nil {
		a.addEntity(e)
	}
	return err
}

// prepareVhosts validates the changes to the policy section and the vhosts. Calling commit applies them.
func (a *Agent) prepareVhosts(changes []change) (commit func(), err error) {
	var section *config.Entity
	var removed, added []*config.Entity
	for _, c := range changes {
		if c.kind.Name == "policy" {
			section = c.after
			continue
		}
		if e := a.entity(c.key); c.before != nil && e != nil {
			removed = append(removed, e.config)
		}
		if c.after != nil {
			added = append(added, c.after)
		}
	}
	return a.policy.Change(section, removed, added)
}

// storeVhosts updates the entity store after the policy and vhost changes have been committed.
func (a *Agent) storeVhosts(changes []change) {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.before == nil {
			e = nil
		}
		switch {
		case c.after == nil && e != nil:
			a.entities.remove(e)
		case c.after != nil && e != nil:
			a.entities.replaceConfig(e, c.after)
		case c.after != nil:
			made, err := a.newEntity(c.kind, c.after)
			if err != nil { // not expected after checkReload
				a.errorf("Error performing CREATE of %s: %s", c.key, oneLine(err))
				continue
			}
			a.addEntity(made)
		}
	}
}

// A sectionID identifies a section of the file, and the core object created from it.
type sectionID struct {
	kind *entityKind
	key  string
}

// LoadObjects creates the core objects of the configuration, with the same operation as a CREATE request. An object that the router
// refuses is logged and skipped (CFG D1, D6).
func (a *Agent) LoadObjects() {
	a.reloadMu.Lock()
	defer a.reloadMu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.kinds {
		if !k.hasObjects() {
			continue
		}
		for i, s := range keyedSections(a.currentConfig, k) {
			a.createObject(k, s, i)
		}
	}
}

// reloadObjects applies the changes to core objects. It first deletes objects, dependents first, and then creates objects, so that
// an address can move from one object to another. Where possible, a modified object is deleted only just before it is recreated,
// because clients may need it at any time.
func (a *Agent) reloadObjects(r *Reload, changes []change) {
	restore := map[string]func(){}
	for _, c := range slices.Backward(changes) {
		if !c.replacesInPlace() {
			a.deleteObject(&c, restore)
			a.yieldLock()
		}
	}
	free := map[*entityKind]int{} // lowest number that may be free for a generated name
	for _, c := range changes {
		if c.after == nil {
			r.addDone(c)
			continue
		}
		if c.replacesInPlace() {
			a.deleteObject(&c, restore)
		}
		free[c.kind] = a.createObject(c.kind, section{c.key, c.after}, free[c.kind])
		if restore[c.key] != nil {
			restore[c.key]()
		}
		if _, created := a.fromFile.identity[sectionID{c.kind, c.key}]; created {
			r.addDone(c)
		} else {
			a.reportFailure(r, c, errors.New("the router refused it, for the reason logged above"))
		}
		a.yieldLock()
	}
}

// replacesInPlace reports whether an object can be deleted and recreated in one step, without conflicts with other changes: it
// keeps its name and has no other unique attribute.
func (c *change) replacesInPlace() bool {
	return c.before != nil && c.after != nil && c.before.Str("name") == c.after.Str("name") &&
		c.kind.Name != "router.config.exchange" && c.kind.Name != "router.config.binding"
}

// yieldLock briefly releases a.mu, so that a waiting request can run.
func (a *Agent) yieldLock() {
	a.mu.Unlock()
	a.mu.Lock()
}

// deleteObject deletes the existing object that a change removes or replaces, if there is one.
func (a *Agent) deleteObject(c *change, restore map[string]func()) {
	identity, found := a.existingObject(c)
	if !found {
		return
	}
	if c.after != nil && c.kind.saveDependents != nil {
		restore[c.key] = c.kind.saveDependents(a, identity)
	}
	a.fromFile.forget(sectionID{c.kind, c.key})
	a.runInternalOp(c.kind, opDelete, amqp.Map{{Key: "identity", Value: identity}}, nil)
}

// existingObject finds the object that a change applies to: the one created from the file or, if that no longer exists, one created
// by request that the new section matches.
func (a *Agent) existingObject(c *change) (identity string, found bool) {
	known := a.indexOf(c.kind)
	if made, ok := a.fromFile.identity[sectionID{c.kind, c.key}]; ok {
		if _, ok := known.byIdentity[made]; ok {
			return made, true
		}
	}
	if c.after == nil {
		return "", false
	}
	for _, identity := range append(slices.Clone(known.byName[c.after.Str("name")]), known.byAddress[c.key]) {
		if identity != "" && !a.fromFile.has(c.kind, identity) {
			return identity, true
		}
	}
	return "", false
}

// createObject creates a core object from a section. An unnamed object is named type/i with the first free i >= n; at startup that
// is its position among the sections of its type (MG 5). The result is the n for the next call.
func (a *Agent) createObject(k *entityKind, s section, n int) (next int) {
	name := s.Str("name")
	for taken := a.indexOf(k).byName; name == ""; n++ {
		free := fmt.Sprintf("%s/%d", k.ShortName(), n)
		if len(taken[free]) == 0 {
			name = free
		}
	}
	var body amqp.Map
	for _, key := range slices.Sorted(maps.Keys(s.Given)) {
		body = append(body, amqp.MapEntry{Key: key, Value: toAMQP(s.Attrs[key])})
	}
	if made := a.runInternalOp(k, opCreate, amqp.Map{{Key: "name", Value: name}}, body); made.Status == StatusCreated {
		identity, _ := made.Body.(amqp.Map).Get("identity")
		a.fromFile.set(sectionID{k, s.key}, scalarText(identity))
	} else if s.Line > 0 { // the reason is already logged, but without the location
		a.errorf("The %s at %s:%d is skipped", k.ShortName(), s.File, s.Line)
	}
	return n
}

// runInternalOp runs a core operation on the agent's own behalf. As with a request, any error except Not Found is logged.
func (a *Agent) runInternalOp(k *entityKind, op string, properties, body amqp.Map) Response {
	properties = append(properties, amqp.MapEntry{Key: "operation", Value: op}, amqp.MapEntry{Key: "type", Value: k.LongName})
	return a.handleCore(k, op, &Request{Properties: properties, Body: body})
}

// markListedAsConfig records an object that a request created with the short type name. 1.19 also lists those in its configuration
// (MG 3), unless they have no name to identify them by.
func (a *Agent) markListedAsConfig(k *entityKind, made amqp.Map) {
	identity, _ := made.Get("identity")
	if name, _ := made.Get("name"); name != nil {
		a.listedAsConfig[scalarText(identity)] = k
	}
}

// configFilter returns a filter for the rows that 1.19 would list as configuration: objects from the file, and those in
// listedAsConfig.
func (a *Agent) configFilter(k *entityKind, rows table) func(i int) bool {
	identity := rows.Column("identity")
	return func(i int) bool {
		id := scalarText(identity(i))
		return a.fromFile.has(k, id) || a.listedAsConfig[id] == k
	}
}

// needRestart lists the settings that differ between the startup configuration and file, and that cannot change while the router
// runs.
func (a *Agent) needRestart(file *config.Config) []string {
	started := a.startupConfig
	var left []string
	for _, k := range a.kinds {
		t := k.EntityType
		before, after := started.Of(t.Name), file.Of(t.Name)
		if k.isReloadable() {
			continue
		}
		switch t.Name {
		case "router": // there is always exactly one
			for _, name := range attributeNames(t) {
				// A router without a configured id gets a new random one on each load.
				if name == "id" && !before[0].IsGiven(name) && !after[0].IsGiven(name) {
					continue
				}
				if name == "messageMemory" { // the server applies this one
					continue
				}
				if !reflect.DeepEqual(before[0].Attrs[name], after[0].Attrs[name]) {
					left = append(left, t.ShortName()+" "+name)
				}
			}
			continue
		}
		if !slices.EqualFunc(before, after, sameSettings) {
			left = append(left, t.ShortName())
		}
	}
	return left
}
