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
	Done    []string // changes that are in force: "listener/0.0.0.0:5672 created"
	Left    []string // changes that need a restart: "router mode"
	Pending []string // changes that have started and complete later, such as a draining queue
	Failed  []string // changes that were not applied, each with its reason
}

func (r *Reload) done(changes ...change) {
	for _, c := range changes {
		r.Done = append(r.Done, c.String())
	}
}

// failed reports a change that could not be applied.
func (a *Agent) failed(r *Reload, c change, err error) {
	r.Failed = append(r.Failed, fmt.Sprintf("%s: %s", c.key, oneLine(err)))
	a.retryLater(c)
}

// retryLater makes the next reload treat a section as changed, even if the file stays the same.
func (a *Agent) retryLater(c change) { a.entities.unapplied[object{c.kind, c.key}] = true }

// A change is one section that two configurations do not have in common. Either
// side may be nil: created, or deleted.
type change struct {
	kind          *kind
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

// Reload puts the difference between the file that was read last and a new one
// into force, for every type that requests can change too, in the same way. What
// requests have created, changed or deleted meanwhile stays as it is unless the
// file changes it too: an entity of the same identity or name that a request has
// made is from now on the file's. With an error nothing has changed.
//
// A listener or connector that differs is closed and opened anew, and so is one
// whose profile differs; connections a listener has accepted live on. Addresses
// count for what attaches from now on.
//
// There may be many thousands of addresses and the like. Requests are answered between
// one and the next.
func (a *Agent) Reload(file *config.Config) (Reload, error) {
	a.reloading.Lock()
	defer a.reloading.Unlock()
	var logs, vhosts, entities, objects, brokers, stored []change
	for _, k := range a.kinds { // in schema order: exchanges come before who uses them
		if k.hasObjects() {
			objects = append(objects, a.differences(file, k)...)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.kinds { // and profiles too
		switch {
		case k.Name == "log":
			logs = a.differences(file, k)
		case k.Name == "policy", k.Name == "vhost":
			vhosts = append(vhosts, a.differences(file, k)...)
		case k.Name == "broker":
			brokers = a.differences(file, k)
		case k.Name == "queue", k.Name == "replicationSource", k.Name == "replicationBridge":
			stored = append(stored, a.differences(file, k)...)
		case !k.hasObjects() && k.reloads():
			entities = append(entities, a.differences(file, k)...)
		}
	}
	stored = removalsFirst(stored)
	brokers = a.withNeededBrokers(file, brokers, slices.Concat(entities, stored))
	if err := errors.Join(a.checkReload(slices.Concat(vhosts, entities, brokers)), a.checkStored(stored)); err != nil {
		return Reload{}, err
	}
	commit, err := a.readyVhosts(vhosts)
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
	commit() // what only changes is there all the time
	a.keepVhosts(vhosts)
	clear(a.entities.unapplied)
	var r Reload
	r.done(slices.Concat(logs, vhosts)...)
	a.reloadBrokers(&r, brokers, opened)
	a.reloadEntities(&r, entities)
	a.reloadObjects(&r, objects)
	if len(stored) > 0 {
		a.entities.fileReadAt = a.now().UnixMilli()
	}
	a.mu.unwatch()
	a.reloadStored(&r, stored)
	a.removeBrokers(&r, brokers)
	a.file = file
	r.Left = append(r.Left, a.needRestart(file)...)
	return r, nil
}

// removalsFirst moves the removals to the front, so that a name may pass from one section to another.
func removalsFirst(changes []change) []change {
	removals := slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.after != nil })
	return append(removals, slices.DeleteFunc(changes, func(c change) bool { return c.after == nil })...)
}

// reloads tells whether the sections of a type can change while the router runs.
func (k *kind) reloads() bool {
	switch {
	case k.Name == "log", k.Name == "policy", k.Name == "queue", k.Name == "replicationSource", k.Name == "replicationBridge":
		return true
	case stored(k.EntityType):
		return k.Allows(opCreate) && k.Allows(opDelete)
	}
	return k.hasObjects()
}

// hasObjects tells whether the sections of a type are made and deleted by the
// operations that requests for it run.
func (k *kind) hasObjects() bool {
	return !k.live && k.Allows(opCreate) && k.Allows(opDelete) && k.coreOps[opCreate] != nil && k.coreOps[opDelete] != nil
}

// differences lists what the file changes in the sections of a type: what goes
// first, then what comes or changes, each in file order.
func (a *Agent) differences(file *config.Config, k *kind) []change {
	was, is := sections(a.file, k), sections(file, k)
	before, after := byKey(was), byKey(is)
	if !k.hasObjects() {
		for _, s := range is {
			if e := a.entity(s.key); e != nil {
				s.KeepSecrets(e.config)
			}
		}
	}
	referredWas, referredIs := referredIn(a.file), referredIn(file)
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
				old = e.config // made by request meanwhile, or a log module
			}
		}
		if old == nil || a.entities.unapplied[object{k, s.key}] || !same(old, referredWas, s.Entity, referredIs) {
			changes = append(changes, change{k, s.key, old, s.Entity})
		}
	}
	return changes
}

// A section of a file and what tells it from the others.
type section struct {
	key string
	*config.Entity
}

// sections lists those of a type in file order. Of those that say the same, two
// autolinks for instance, the second is another one.
func sections(file *config.Config, k *kind) []section {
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

// sectionKey tells the sections of a type apart: an address by its pattern, in the
// router's spelling; others that the router numbers by their name or, without one,
// by all that they say; the rest by their identity.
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

// references are the attributes that name a section of another type, and take over what it says when the entity is
// made (MG 7.3). An sslProfile is looked up for each connection.
var references = map[string]string{"saslPlugin": "authServicePlugin"}

// referred are the sections of a file that others may refer to, by type and name.
type referred map[[2]string]*config.Entity

func referredIn(file *config.Config) referred {
	r := referred{}
	for _, typeName := range references {
		for _, e := range file.Of(typeName) {
			r[[2]string{typeName, e.Str("name")}] = e
		}
	}
	return r
}

// same tells whether x of one file says what y of another does, the sections that
// they refer to included.
func same(x *config.Entity, ofX referred, y *config.Entity, ofY referred) bool {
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
		if !same(ofX[name], ofX, ofY[name], ofY) {
			return false
		}
	}
	return true
}

// checkReload finds what would keep sections from being created, now that others
// may have been created by request.
func (a *Agent) checkReload(changes []change) error {
	standing := a.entities.names.Clone()
	for _, c := range changes {
		if e := a.entity(c.key); c.before != nil && e != nil {
			standing.Remove(e.config)
		}
	}
	var errs []error
	for _, c := range changes {
		if c.after == nil {
			continue
		}
		if err := standing.Check(c.after); err != nil {
			errs = append(errs, fmt.Errorf("%s: %s", c.key, oneLine(err)))
		}
		standing.Add(c.after)
	}
	return errors.Join(errs...)
}

// reloadLogs changes the settings of log modules, all or none.
func (a *Agent) reloadLogs(changes []change) error {
	var undo []func()
	for i := range changes {
		c := &changes[i]
		settings := c.after
		if settings == nil { // back to what a module without a section has
			var err error
			if settings, err = a.normalize(c.kind.EntityType, map[string]any{"module": c.before.Str("module")}); err != nil {
				return err
			}
		}
		e := a.entity(c.key)
		old := e.config
		a.entities.set(e, settings)
		undo = append(undo, func() { a.entities.set(e, old); _ = updateLog(a, e) }) // they were in force before
		if err := updateLog(a, e); err != nil {
			for _, f := range slices.Backward(undo) {
				f()
			}
			return fmt.Errorf("%s: %w", c.key, err)
		}
	}
	return nil
}

// reloadEntities changes stored entities: it closes what goes or changes and then opens what comes, so that a
// port may pass from one to another.
func (a *Agent) reloadEntities(r *Reload, changes []change) {
	errs := make([]error, len(changes))
	for i, c := range changes {
		if e := a.entity(c.key); c.before != nil && e != nil {
			errs[i] = a.remove(e)
		}
	}
	for i, c := range changes {
		if errs[i] == nil && c.after != nil {
			errs[i] = a.createEntity(c)
		}
		if errs[i] != nil {
			a.failed(r, c, errs[i])
		} else {
			r.done(c)
		}
	}
}

func (a *Agent) createEntity(c change) error {
	e, err := a.newEntity(c.kind, c.after)
	if err == nil && c.kind.onCreate != nil {
		err = c.kind.onCreate(a, e)
	}
	if err == nil {
		a.add(e)
	}
	return err
}

// readyVhosts makes ready what changes in the policy section and in the vhosts.
func (a *Agent) readyVhosts(changes []change) (commit func(), err error) {
	var section *config.Entity
	var gone, come []*config.Entity
	for _, c := range changes {
		if c.kind.Name == "policy" {
			section = c.after
			continue
		}
		if e := a.entity(c.key); c.before != nil && e != nil {
			gone = append(gone, e.config)
		}
		if c.after != nil {
			come = append(come, c.after)
		}
	}
	return a.policy.Change(section, gone, come)
}

// keepVhosts has the store say what is in force of them.
func (a *Agent) keepVhosts(changes []change) {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.before == nil {
			e = nil
		}
		switch {
		case c.after == nil && e != nil:
			a.entities.remove(e)
		case c.after != nil && e != nil:
			a.entities.set(e, c.after)
		case c.after != nil:
			made, err := a.newEntity(c.kind, c.after)
			if err != nil { // checkReload has seen to that
				a.errorf("Error performing CREATE of %s: %s", c.key, oneLine(err))
				continue
			}
			a.add(made)
		}
	}
}

// An object of the core that the file made is known by its section's key.
type object struct {
	kind *kind
	key  string
}

// LoadObjects makes what the configuration has of the types that requests can
// create in the core, by the same operation. What the router refuses is said in
// the log and left out (CFG D1, D6).
func (a *Agent) LoadObjects() {
	a.reloading.Lock()
	defer a.reloading.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.kinds {
		if !k.hasObjects() {
			continue
		}
		for i, s := range sections(a.file, k) {
			a.createObject(k, s, i)
		}
	}
}

// reloadObjects changes objects of core types by the operations that requests for
// them run: first all that goes, what depends on others before them, and then all
// that comes, so that an address may pass from one to another. What only changes
// goes no sooner than it comes again, if it can: clients may ask for it any time.
func (a *Agent) reloadObjects(r *Reload, changes []change) {
	restore := map[string]func(){}
	for _, c := range slices.Backward(changes) {
		if !c.inPlace() {
			a.deleteObject(&c, restore)
			a.giveWay()
		}
	}
	free := map[*kind]int{} // no name of a smaller number is
	for _, c := range changes {
		if c.after == nil {
			r.done(c)
			continue
		}
		if c.inPlace() {
			a.deleteObject(&c, restore)
		}
		free[c.kind] = a.createObject(c.kind, section{c.key, c.after}, free[c.kind])
		if restore[c.key] != nil {
			restore[c.key]()
		}
		if _, created := a.ofFile.identity[object{c.kind, c.key}]; created {
			r.done(c)
		} else {
			a.failed(r, c, errors.New("the router refused it, for the reason logged above"))
		}
		a.giveWay()
	}
}

// inPlace tells whether an object can be made anew while all others stand: it keeps
// its name, and nothing else that only one may have.
func (c *change) inPlace() bool {
	return c.before != nil && c.after != nil && c.before.Str("name") == c.after.Str("name") &&
		c.kind.Name != "router.config.exchange" && c.kind.Name != "router.config.binding"
}

// giveWay lets a request in that waits.
func (a *Agent) giveWay() {
	a.mu.Unlock()
	a.mu.Lock()
}

// deleteObject deletes what stands where a change puts something else, or nothing.
func (a *Agent) deleteObject(c *change, restore map[string]func()) {
	identity, found := a.standing(c)
	if !found {
		return
	}
	if c.after != nil && c.kind.keep != nil {
		restore[c.key] = c.kind.keep(a, identity)
	}
	a.ofFile.forget(object{c.kind, c.key})
	a.runOwn(c.kind, opDelete, amqp.Map{{Key: "identity", Value: identity}}, nil)
}

// standing finds the object that a change is about: the one that the file made or,
// when that is gone, one that a request has made and the file now has too.
func (a *Agent) standing(c *change) (identity string, found bool) {
	known := a.objectsOf(c.kind)
	if made, ok := a.ofFile.identity[object{c.kind, c.key}]; ok {
		if _, ok := known.byIdentity[made]; ok {
			return made, true
		}
	}
	if c.after == nil {
		return "", false
	}
	for _, identity := range append(slices.Clone(known.byName[c.after.Str("name")]), known.byAddress[c.key]) {
		if identity != "" && !a.ofFile.has(c.kind, identity) {
			return identity, true
		}
	}
	return "", false
}

// createObject makes an object of a section. One without a name gets the first
// free one from the n-th on: in the file of the start it is that of its place (MG 5).
// It returns the number of the next.
func (a *Agent) createObject(k *kind, s section, n int) (next int) {
	name := s.Str("name")
	for taken := a.objectsOf(k).byName; name == ""; n++ {
		free := fmt.Sprintf("%s/%d", k.ShortName(), n)
		if len(taken[free]) == 0 {
			name = free
		}
	}
	var body amqp.Map
	for _, key := range slices.Sorted(maps.Keys(s.Given)) {
		body = append(body, amqp.MapEntry{Key: key, Value: wire(s.Attrs[key])})
	}
	if made := a.runOwn(k, opCreate, amqp.Map{{Key: "name", Value: name}}, body); made.Status == StatusCreated {
		identity, _ := made.Body.(amqp.Map).Get("identity")
		a.ofFile.set(object{k, s.key}, scalarText(identity))
	} else if s.Line > 0 { // the reason is in the log by now, but not whose it is
		a.errorf("The %s of %s:%d is left out", k.ShortName(), s.File, s.Line)
	}
	return n
}

// runOwn runs an operation of the agent's own accord. As for a request, its error
// is said in the log, but not that the object is gone already.
func (a *Agent) runOwn(k *kind, op string, properties, body amqp.Map) Response {
	properties = append(properties, amqp.MapEntry{Key: "operation", Value: op}, amqp.MapEntry{Key: "type", Value: k.LongName})
	return a.handleCore(k, op, &Request{Properties: properties, Body: body})
}

// noteConfigured notes an object created by a request for the short name of its
// type: 1.19 has a copy of those in its configuration (MG 3). Without a name there
// is none that would tell it from others there.
func (a *Agent) noteConfigured(k *kind, made amqp.Map) {
	identity, _ := made.Get("identity")
	if name, _ := made.Get("name"); name != nil {
		a.shadowed[scalarText(identity)] = k
	}
}

// inConfiguration tells the objects that 1.19 would have in its configuration,
// most of all those that the file made, from others that were created by request.
func (a *Agent) inConfiguration(k *kind, rows table) func(i int) bool {
	identity := rows.Column("identity")
	return func(i int) bool {
		id := scalarText(identity(i))
		return a.ofFile.has(k, id) || a.shadowed[id] == k
	}
}

// needRestart names what differs between the file of the start and another one
// and cannot change while the router runs.
func (a *Agent) needRestart(file *config.Config) []string {
	started := a.started
	var left []string
	for _, k := range a.kinds {
		t := k.EntityType
		before, after := started.Of(t.Name), file.Of(t.Name)
		if k.reloads() {
			continue
		}
		switch t.Name {
		case "router": // one, always
			for _, name := range attributeNames(t) {
				// A router without an id has another one each time its file is read.
				if name == "id" && !before[0].IsGiven(name) && !after[0].IsGiven(name) {
					continue
				}
				if name == "messageMemory" { // the server changes it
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
