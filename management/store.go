package management

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/router"
)

// An entity is an entry in the agent's store: its settings, identity and name (MG 5). An update replaces config; identity and name
// never change.
type entity struct {
	number   uint64 // in creation order
	kind     *entityKind
	identity string
	name     string
	config   *config.Entity
}

// attributes returns the settings and the current status of e, with secrets masked.
func (e *entity) attributes(a *Agent) map[string]any {
	attrs := e.config.Masked()
	attrs["identity"] = e.identity
	attrs["name"] = e.name
	attrs["type"] = e.kind.LongName
	if e.kind.refresh != nil {
		e.kind.refresh(a, e, attrs)
	}
	return attrs
}

// A storedTable is a table whose rows are attribute maps, such as those of stored entities.
type storedTable []map[string]any

func (t storedTable) Len() int                          { return len(t) }
func (t storedTable) Value(i int, attribute string) any { return toAMQP(t[i][attribute]) }
func (t storedTable) Column(attribute string) func(i int) any {
	return func(i int) any { return t.Value(i, attribute) }
}

// storedRows returns the function that lists the stored entities of kind k as a table.
func storedRows(k *entityKind) func(*Agent, viewer) table {
	return func(a *Agent, _ viewer) table {
		var t storedTable
		for e := range a.entities.list.All() {
			if e.kind.EntityType == k.EntityType {
				t = append(t, e.attributes(a))
			}
		}
		return t
	}
}

// A store holds the stored entities in creation order, indexed by identity and by name.
type store struct {
	list       router.Roster[*entity] // by number
	lastNumber uint64                 // number of the most recently added entity
	byIdentity map[string]*entity
	byName     map[string]*entity
	brokers    []*entity      // in creation order
	count      map[string]int // by type
	names      *config.Names  // detects conflicts with new entities

	unapplied  map[sectionID]bool // sections that could not be applied in full
	unremoved  []change           // removals that have failed; the next reload repeats them
	waiting    waitingChanges
	fileReadAt time.Time // when the queue and replication sections were read
}

func newStore() store {
	return store{byIdentity: map[string]*entity{}, byName: map[string]*entity{}, count: map[string]int{}, names: config.NewNames(),
		unapplied: map[sectionID]bool{}, waiting: waitingChanges{removals: map[string]*removal{}, settings: map[string]withheldSection{},
			subscriptions: map[string]*config.Entity{}}}
}

// add gives e the next number and adds it to the list and all indexes.
func (s *store) add(e *entity) {
	s.lastNumber++
	e.number = s.lastNumber
	s.list.Add(e.number, e.name, e)
	s.byIdentity[e.identity], s.byName[e.name] = e, e
	s.count[e.kind.Name]++
	if e.kind.Name == "broker" {
		s.brokers = append(s.brokers, e)
	}
	s.names.Add(e.config)
}

func (s *store) remove(e *entity) {
	s.list.Remove(e.number)
	delete(s.byIdentity, e.identity)
	delete(s.byName, e.name)
	s.count[e.kind.Name]--
	s.brokers = slices.DeleteFunc(s.brokers, func(b *entity) bool { return b == e })
	s.names.Remove(e.config)
}

// replaceConfig replaces the settings of an entity.
func (s *store) replaceConfig(e *entity, c *config.Entity) {
	s.names.Remove(e.config)
	e.config = c
	s.names.Add(c)
}

// entity returns the stored entity with the given identity, or nil.
func (a *Agent) entity(identity string) *entity { return a.entities.byIdentity[identity] }

// newEntity returns an entity for c with its identity and name, or an error if either is in use (MG 5, 6.5). It may use up a number
// of the type, but does not store the entity.
func (a *Agent) newEntity(k *entityKind, c *config.Entity) (*entity, error) {
	e := &entity{kind: k, config: c}
	e.identity, e.name = config.Identity(c, func() int64 {
		n := a.nextNumber[k.Name]
		a.nextNumber[k.Name]++
		return n
	})
	taken := func(attribute, value string, other *entity) error {
		return badRequest("adding %s %s duplicates unique attribute '%s' from existing %s", k.LongName, value, attribute, other.identity)
	}
	if other := a.entities.byName[e.name]; other != nil {
		return nil, taken("name", e.name, other)
	}
	if other := a.entities.byIdentity[e.identity]; other != nil {
		return nil, taken("identity", e.identity, other)
	}
	return e, nil
}

func (a *Agent) addEntity(e *entity) {
	a.entities.add(e)
	if a.debugEnabled() {
		a.debugf("Add entity: %s", e)
	}
}

// String formats e for the log, with sorted attributes and masked secrets (MG 10).
func (e *entity) String() string {
	attrs := e.config.Masked()
	attrs["identity"], attrs["name"], attrs["type"] = e.identity, e.name, e.kind.LongName
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(attrs)) {
		parts = append(parts, fmt.Sprintf("%s=%v", name, maskSecret(name, attrs[name])))
	}
	kind := e.kind.ShortName()
	return strings.ToUpper(kind[:1]) + kind[1:] + "Entity(" + strings.Join(parts, ", ") + ")"
}

// create answers CREATE for stored types. If the type is given only in the body and is a core type, create delegates to its core
// operation (MG 4.3).
func (a *Agent) create(req *Request) (any, error) {
	attrs, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	typeName, err := propertyOrBody(attrs, "type", req.text("type"), config.LongName)
	if err != nil {
		return nil, err
	}
	if typeName == "" {
		return nil, badRequest("No 'type' attribute in the request")
	}
	t, err := typeByName(typeName)
	if err != nil {
		return nil, err
	}
	k := a.kindOf(t.Name)
	if create := k.coreOps[opCreate]; create != nil {
		return create(a, k, req)
	}
	if !k.Allows(opCreate) {
		return nil, notAllowed(t, opCreate)
	}
	name, err := propertyOrBody(attrs, "name", req.text("name"), func(s string) string { return s })
	if err != nil {
		return nil, err
	}
	if name != "" {
		attrs["name"] = name
	}
	for key, value := range attrs {
		if config.IsSecret(key) && value == config.Mask {
			return nil, badRequest("'%s' is %s, the placeholder that management shows for secrets; give the real value", key, config.Mask)
		}
	}
	if t.Name == "queueTemplate" || t.Name == "topicTemplate" {
		if err := takeForce(req, attrs); err != nil {
			return nil, err
		}
	}
	if err := config.CheckCreate(t, attrs); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	if t.Name == "vhost" && req.From.Connection != 0 && a.wouldEnablePolicy() {
		return nil, errFirstVhost
	}
	c, err := a.normalize(t, attrs)
	if err == nil {
		if e := a.repeatsStored(k, c); e != nil {
			return attributeMap(k.EntityType, e.attributes(a)), nil
		}
	}
	// Conflicts with other entities are reported before invalid values (MG 8.2).
	if cross := a.entities.names.Check(c); cross != nil {
		return nil, badRequest("%s", oneLine(cross))
	}
	if err != nil {
		return nil, err
	}
	if c.HasBroker() {
		if _, err := a.assignBroker(c); err != nil {
			return nil, err
		}
	}
	if c.IsTemplate() {
		if err := cmp.Or(a.checkTargetsAreHere(req, c), a.checkMeaning(req, c)); err != nil {
			return nil, err
		}
	}
	e, err := a.newEntity(k, c)
	if err != nil {
		return nil, err
	}
	if k.onCreate != nil {
		if err := k.onCreate(a, e); err != nil {
			return nil, err
		}
	}
	a.addEntity(e)
	a.touchStored(e)
	reply := attributeMap(k.EntityType, e.attributes(a))
	if c.IsTemplate() {
		return a.warnOfAbsentTargets(c, a.warnIfVolatile(c, reply)), nil
	}
	return reply, nil
}

// propertyOrBody returns an attribute that may be given in the application properties, in the body or in both. If it is in both,
// the values must be equal after applying form (MG 4.3).
func propertyOrBody(attrs map[string]any, key, property string, form func(string) string) (string, error) {
	body := scalarText(attrs[key])
	switch {
	case body == "":
		return property, nil
	case property == "" || form(property) == form(body):
		return body, nil
	}
	return "", badRequest("Conflicting values for '%s': '%s' in the properties, '%s' in the body", key, property, body)
}

// normalize is config.Normalize for a request. It logs the warnings and combines all errors into one 400 reply. It returns the
// entity even with an error.
func (a *Agent) normalize(t *config.EntityType, attrs map[string]any) (*config.Entity, error) {
	c, warnings, err := config.Normalize(t, attrs)
	for _, w := range warnings {
		a.warningf("%s", w)
	}
	if err != nil {
		return c, badRequest("%s", oneLine(err))
	}
	return c, nil
}

// attributeMap returns the non-null attributes, in schema order (MG 4.1).
func attributeMap(t *config.EntityType, attrs map[string]any) amqp.Map {
	m := amqp.Map{}
	for _, name := range rowNames(t) {
		if v := toAMQP(attrs[name]); v != nil {
			m = append(m, amqp.MapEntry{Key: name, Value: v})
		}
	}
	return m
}

// update answers UPDATE of a stored entity: all or nothing (MG 4.4).
func (a *Agent) update(t target, req *Request) (any, error) {
	changes, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	old := a.entity(t.text("identity"))
	// A request may repeat name, identity and type, but cannot change them.
	for key, present := range map[string]string{"name": old.name, "identity": old.identity, "type": old.kind.LongName} {
		value, given := changes[key]
		if !given {
			continue
		}
		text := scalarText(value)
		if key == "type" {
			text = config.LongName(text)
		}
		if text != present {
			return nil, badRequest("%s: cannot update '%s' from '%s' to '%s'", old.kind.LongName, key, present, text)
		}
		delete(changes, key)
	}
	for _, a := range old.kind.Unlisted {
		delete(changes, a.Name) // only the router sets them
	}
	if dir := old.config.DefaultStore; dir != "" && changes["dataDir"] == dir {
		delete(changes, "dataDir") // a client may send back what it has read
	}
	if err := config.CheckUpdate(old.config, changes); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	attrs := map[string]any{}
	for name := range old.config.Given {
		attrs[name] = old.config.Attrs[name]
	}
	for key, value := range changes {
		name := old.kind.Lookup(key).Name // CheckUpdate has refused unknown names
		if value == nil {
			delete(attrs, name) // null restores the default, if there is one
		} else {
			attrs[name] = value
		}
	}
	c, err := a.normalize(old.kind.EntityType, attrs)
	if err != nil {
		return nil, err
	}
	c.KeepSecrets(old.config) // a client may send back the masked values that it read
	c.DefaultStore = old.config.DefaultStore
	changed := &entity{kind: old.kind, identity: old.identity, name: old.name, config: c}
	if old.kind.onUpdate != nil {
		if err := old.kind.onUpdate(a, changed); err != nil {
			return nil, err
		}
	}
	a.entities.replaceConfig(old, changed.config)
	a.touchStored(old)
	return attributeMap(old.kind.EntityType, old.attributes(a)), nil
}

// delete answers DELETE of a stored entity (MG 4.5).
func (a *Agent) delete(t target, req *Request) error {
	e := a.entity(t.text("identity"))
	if e.kind.Name == "broker" {
		if err := a.checkBrokerDeletion(e, req); err != nil {
			return err
		}
	}
	a.touchStored(e)
	return a.removeEntity(e)
}

// removeEntity runs the entity's onDelete hook and then removes it from the store. If the hook fails, the entity stays.
func (a *Agent) removeEntity(e *entity) error {
	if e.kind.onDelete != nil {
		if err := e.kind.onDelete(a, e); err != nil {
			return err
		}
	}
	a.entities.remove(e)
	a.forgetRemoval(e.identity)
	a.debugf("Remove %s entity: %s", e.kind.ShortName(), e.identity)
	return nil
}
