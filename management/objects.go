package management

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/base/ordered"
)

// An objectIndex indexes the core objects of one type, so that one of many thousands can be found without listing them all. It
// stays accurate because only the agent creates and deletes them.
type objectIndex struct {
	byIdentity map[string]objectNames
	byName     map[string][]string // identities, oldest first: bindings of two exchanges may share a name
	byAddress  map[string]string   // identities of address objects, by section key

	byPlainAddress ordered.Set[ordered.Pair] // identities of address objects, by objectNames.plain
}

type objectNames struct {
	name, address string
	plain         string // the prefix or pattern as an address, followed by the identity
}

// indexOf returns the index for a type with core objects, and builds it on first use.
func (a *Agent) indexOf(k *entityKind) *objectIndex {
	known := a.indexes[k]
	if known == nil {
		known = &objectIndex{byIdentity: map[string]objectNames{}, byName: map[string][]string{}, byAddress: map[string]string{}}
		a.indexes[k] = known
		rows := k.rows(a, viewer{})
		for i := range rows.Len() {
			known.add(k, func(attribute string) string { return scalarText(rows.Value(i, attribute)) })
		}
	}
	return known
}

// add indexes one object. text returns the value of one of its attributes.
func (o *objectIndex) add(k *entityKind, text func(attribute string) string) {
	identity, names := text("identity"), objectNames{name: text("name")}
	if names.name != "" {
		o.byName[names.name] = append(o.byName[names.name], identity)
	}
	if k.Name == "router.config.address" {
		names.address = addressKey(text("prefix"), text("pattern"))
		o.byAddress[names.address] = identity
		names.plain = address.Plain(cmp.Or(text("prefix"), text("pattern"))) + "\x00" + identity
		o.byPlainAddress.Add(ordered.Pair{SortKey: names.plain, Value: identity})
	}
	o.byIdentity[identity] = names
}

func (o *objectIndex) remove(identity string) {
	names := o.byIdentity[identity]
	delete(o.byIdentity, identity)
	delete(o.byAddress, names.address)
	o.byPlainAddress.Delete(names.plain)
	rest := slices.DeleteFunc(o.byName[names.name], func(id string) bool { return id == identity })
	if len(rest) == 0 {
		delete(o.byName, names.name)
	} else {
		o.byName[names.name] = rest
	}
}

// lookup returns the identities of the objects whose identity or name, as selected by attribute, equals text.
func (o *objectIndex) lookup(attribute, text string) []string {
	if attribute != "identity" {
		return o.byName[text]
	}
	if _, found := o.byIdentity[text]; !found {
		return nil
	}
	return []string{text}
}

// indexCreated adds a newly created object to the index of its type.
func (a *Agent) indexCreated(k *entityKind, made amqp.Map) {
	if known := a.indexes[k]; known != nil {
		known.add(k, func(attribute string) string {
			v, _ := made.Get(attribute)
			return scalarText(v)
		})
	}
}

// indexDeleted removes a deleted object from the index of its type.
func (a *Agent) indexDeleted(k *entityKind, identity string) {
	if k.Name == "router.config.exchange" { // deleting an exchange also deletes its bindings
		bindings := a.kindOf("router.config.binding")
		delete(a.indexes, bindings)
		left := a.indexOf(bindings).byIdentity
		isGone := func(id string, k *entityKind) bool {
			_, there := left[id]
			return k == bindings && !there
		}
		maps.DeleteFunc(a.listedAsConfig, isGone)
		for id := range a.requested.objects {
			if isGone(id.identity, id.kind) {
				a.requested.forgetObject(id)
			}
		}
	}
	if known := a.indexes[k]; known != nil {
		known.remove(identity)
	}
	delete(a.listedAsConfig, identity)
	a.requested.forgetObject(objectID{k, identity})
}

// fileObjects maps the sections of the file to the core objects created from them, in both directions.
type fileObjects struct {
	identity map[sectionID]string
	key      map[objectID]string // section keys
}

type objectID struct {
	kind     *entityKind
	identity string
}

// set records that the section o has created the object with that identity, in place of any earlier object.
func (f *fileObjects) set(o sectionID, identity string) {
	f.forget(o)
	f.identity[o], f.key[objectID{o.kind, identity}] = identity, o.key
}

func (f *fileObjects) forget(o sectionID) {
	delete(f.key, objectID{o.kind, f.identity[o]})
	delete(f.identity, o)
}

// has reports whether an object was created from the configuration file.
func (f *fileObjects) has(k *entityKind, identity string) bool {
	_, ok := f.key[objectID{k, identity}]
	return ok
}

// hasObjects reports whether the entities of a type are core objects: configuration that the router core holds, and that both the
// file and requests create and delete through coreOps.
func (k *entityKind) hasObjects() bool {
	return !k.live && k.Allows(opCreate) && k.Allows(opDelete) && k.coreOps[opCreate] != nil && k.coreOps[opDelete] != nil
}

// runInternalOp runs a core operation on the agent's own behalf. As with a request, any error except Not Found is logged.
func (a *Agent) runInternalOp(k *entityKind, op string, properties, body amqp.Map) Response {
	properties = append(properties, amqp.MapEntry{Key: "operation", Value: op}, amqp.MapEntry{Key: "type", Value: k.LongName})
	return a.handleCore(k, op, &Request{Properties: properties, Body: body, internal: true})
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

// createInternal creates a core object on behalf of a queue, as a request would, and returns its identity.
func (a *Agent) createInternal(typeName, name string, body amqp.Map) (identity string, err error) {
	k := a.kindOf(typeName)
	properties := amqp.Map{{Key: "name", Value: name}, {Key: "operation", Value: opCreate}, {Key: "type", Value: k.LongName}}
	var made Response
	a.withObjects(func() { made = a.handleCore(k, opCreate, &Request{Properties: properties, Body: body, forQueue: true}) })
	if made.Status != statusCreated {
		return "", &statusError{made.Status, made.Description}
	}
	v, _ := made.Body.(amqp.Map).Get("identity")
	return scalarText(v), nil
}

// deleteInternal deletes a core object on the agent's own behalf. A failure is at most logged; see runInternalOp.
func (a *Agent) deleteInternal(typeName, identity string) {
	a.withObjects(func() {
		a.runInternalOp(a.kindOf(typeName), opDelete, amqp.Map{{Key: "identity", Value: identity}}, nil)
	})
}

// A sectionID identifies a section of the file, and the core object created from it.
type sectionID struct {
	kind *entityKind
	key  string
}

// LoadObjects creates the core objects of the configuration, with the same operation as a CREATE request. An object that the router
// refuses is logged and skipped (CFG D1, D6). It then repeats the kept changes to them, and fails only if those cannot be read.
func (a *Agent) LoadObjects() error {
	a.reloadMu.Lock()
	defer a.reloadMu.Unlock()
	a.lock()
	defer a.unlock()
	for _, k := range a.kinds {
		if !k.hasObjects() {
			continue
		}
		for i, s := range keyedSections(a.currentConfig, k) {
			_, refusal := a.createObject(k, s, i)
			if refusal != nil {
				a.listUnapplied(change{kind: k, key: s.key, after: s.Entity}, s.key+": "+oneLine(refusal)+placeOf(s.Entity))
			}
		}
	}
	if err := a.readChanges(); err != nil {
		return err
	}
	return a.repeatChanges((*entityKind).hasObjects)
}

// reloadObjects applies the changes to core objects and records the result of each in r. It first deletes objects, dependents
// first, and then creates objects, so that an address can move from one object to another. Where possible, a modified object is
// deleted only just before it is recreated, because clients may need it at any time. The caller holds both locks, which are released
// briefly between objects.
func (a *Agent) reloadObjects(r *Reload, changes []change) {
	restore := map[string]func(){}
	changes = a.adoptRequested(r, changes)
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
		var refusal error
		free[c.kind], refusal = a.createObject(c.kind, section{c.key, c.after}, free[c.kind])
		if restore[c.key] != nil {
			restore[c.key]()
		}
		if refusal == nil {
			r.addDone(c)
		} else {
			a.reportFailure(r, c, refusal)
		}
		a.yieldLock()
	}
}

// adoptRequested lets each new section take over the object that a request has created with the same key and
// settings, and returns the other changes. Creating the object again would return its unsettled messages, and
// a second autolink without a name would deliver each multicast twice.
func (a *Agent) adoptRequested(r *Reload, changes []change) []change {
	if len(changes) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(changes), func(c change) bool {
		section := sectionID{c.kind, c.key}
		id, ok := a.requested.byKey[section]
		if !ok || c.before != nil || !sameSettings(c.after, a.requested.objects[id].entity(c.kind)) {
			return false
		}
		a.fromFile.set(section, id.identity)
		a.requested.forgetObject(id)
		r.addDone(c)
		return true
	})
}

// replacesInPlace reports whether an object can be deleted and recreated in one step, without conflicts with other changes: it
// keeps its name and has no other unique attribute.
func (c *change) replacesInPlace() bool {
	return c.before != nil && c.after != nil && c.before.Str("name") == c.after.Str("name") &&
		c.kind.Name != "router.config.exchange" && c.kind.Name != "router.config.binding"
}

// yieldLock briefly releases the locks, so that a waiting request can run.
func (a *Agent) yieldLock() {
	a.unlock()
	a.lock()
}

// deleteObject deletes the existing object that a change removes or replaces, if there is one. If it is replaced and its type has
// dependents, restore[c.key] is set to a function that restores them.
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

// createObject creates a core object from a section and records it in a.fromFile. An unnamed object is
// named type/i with the first free i >= n; at startup that is its position among the sections of its type (MG 5). The result is the
// n for the next call.
func (a *Agent) createObject(k *entityKind, s section, n int) (next int, refusal error) {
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
	made := a.runInternalOp(k, opCreate, amqp.Map{{Key: "name", Value: name}}, body)
	if made.Status != statusCreated {
		if s.Line > 0 { // the reason is already logged, but without the location
			a.errorf("The %s at %s:%d is skipped", k.ShortName(), s.File, s.Line)
		}
		return n, fmt.Errorf("the router refused it: %s", made.Description)
	}
	identity, _ := made.Body.(amqp.Map).Get("identity")
	a.fromFile.set(sectionID{k, s.key}, scalarText(identity))
	return n, nil
}
