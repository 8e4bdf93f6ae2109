package config

import (
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/safetext"
)

// Prefix is what stands before the dot of every long type name.
const Prefix = "org.apache.qpid.dispatch"

// AttrType is the schema type of an attribute.
type AttrType string

// The schema types. Path and EntityID are strings with a hint for people.
const (
	String     AttrType = "string"
	Path       AttrType = "path"
	EntityID   AttrType = "entityId"
	Integer    AttrType = "integer"
	Boolean    AttrType = "boolean"
	Enum       AttrType = "enum"
	Map        AttrType = "map"
	List       AttrType = "list"
	Properties AttrType = "properties" // a map whose keys are ASCII strings
)

// Attribute describes one attribute of an entity type.
type Attribute struct {
	Name            string
	Type            AttrType
	Enum            []string   // the tags of an Enum, in index order
	NewTags         []string   // those that 1.19 has not; no index stands for them
	Wire            string     // AMQP type in the rows of the router's core: "string", "uint", "list<ulong>"...; "": not there
	Nullable        bool       // may be null there
	Default         any        // string, int64 or bool; nil when there is none
	Required        bool       // an entity without it is refused
	Unique          bool       // no two entities may have the same value
	Create          bool       // may be given in CREATE
	Update          bool       // may be given in UPDATE
	Graph           bool       // a number worth plotting over time
	Hidden          bool       // a secret: see Mask
	Amount          bool       // octets, which may be given as 512M or 4G too
	New             bool       // not in 1.19; read-only ones are listed by default all the same
	Deprecated      bool       // accepted, and of no use any more
	DeprecationName string     // an older name still accepted on input (CFG B30)
	Head            string     // heading in the tables of qdstat, if not the name; a new attribute without one is not in them
	Format          CellFormat // how it looks there
	Counter         bool       // only grows: qdstat --watch shows by how much
	Description     string
}

// CellFormat is how qdstat shows a value.
type CellFormat uint8

// The formats (MG 13.3).
const (
	Plain    CellFormat = iota
	Grouped             // a number with its thousands set apart
	Duration            // seconds as DDD:HH:MM:SS
	Octets              // a number of octets in a unit that suits it
)

// Column is one value of a row that the router core reports for an entity.
type Column struct {
	Name     string
	Type     string // AMQP type: "string", "uint", "list<ulong>" …
	Nullable bool
}

// Holder says which half of the agent answers for a type (MG 3).
type Holder string

// The holders. HeldByBoth is the router entity: its counters come from the core
// by QUERY, its settings from the configuration.
const (
	HeldByNone   Holder = "none" // has no instances
	HeldByConfig Holder = "config-agent"
	HeldByCore   Holder = "core"
	HeldByBoth   Holder = "both"
	Forbidden    Holder = "forbidden" // every request answers 403
)

// Kind sorts the entity types by what they are for.
type Kind string

// The kinds of entity types.
const (
	KindBase          Kind = "base" // abstract
	KindManagement    Kind = "management"
	KindConfiguration Kind = "configuration"
	KindOperational   Kind = "operational"
	KindEmbedded      Kind = "embedded" // the shape of a map inside another entity
	KindTest          Kind = "test"
)

// EntityType describes one type of management entity.
type EntityType struct {
	Name        string   // schema name, for instance "listener" or "router.config.address"
	LongName    string   // Prefix + "." + Name
	Extends     string   // schema name of the type it inherits from; "" for entity
	Bases       []string // long names of all types it inherits from, nearest first
	Operations  []string // what may be asked of it: its own first, then inherited
	Attributes  []Attribute
	Unlisted    []Attribute // columns of its rows that 1.19's schema does not have, or not so
	Unannounced []string    // operations that may be asked of it though GET-OPERATIONS has only those of 1.19
	Kind        Kind
	HeldBy      Holder
	Section     bool // may stand in a configuration file, under ShortName
	Singleton   bool
	Deprecated  bool
	New         bool // not in 1.19
	Description string
	Arguments   map[string][]Attribute // what operations of its own take beside the entity they are for, by operation
	Columns     []Column               // types the core answers for: columns of a row, in default order; made from the attributes

	all []Attribute // see AllAttributes
}

// ShortName is the name of the type in configuration files, in GET-SCHEMA and in
// texts: the schema name without "router.config.".
func (t *EntityType) ShortName() string { return strings.TrimPrefix(t.Name, "router.config.") }

// Attribute returns the attribute of that current name, inherited ones included,
// or nil.
func (t *EntityType) Attribute(name string) *Attribute {
	for i := range t.Attributes {
		if t.Attributes[i].Name == name {
			return &t.Attributes[i]
		}
	}
	for i := range entityType.Attributes {
		if entityType.Attributes[i].Name == name {
			return &entityType.Attributes[i]
		}
	}
	return nil
}

// Lookup returns the attribute that has this name, or once had it, or nil.
func (t *EntityType) Lookup(name string) *Attribute {
	if a := t.Attribute(name); a != nil {
		return a
	}
	for i := range t.Attributes {
		if old := t.Attributes[i].DeprecationName; old != "" && old == name {
			return &t.Attributes[i]
		}
	}
	return nil
}

// AllAttributes lists the type's own attributes in schema order and then name,
// identity and type, which every type inherits (MG 4.7). Do not change them.
func (t *EntityType) AllAttributes() []Attribute { return t.all }

// Is reports whether t is the type named, by its short or long name, or inherits
// from it.
func (t *EntityType) Is(name string) bool {
	long := LongName(name)
	return t.LongName == long || slices.Contains(t.Bases, long)
}

// Allows reports whether the operation, in upper case, may be asked of the type.
func (t *EntityType) Allows(operation string) bool {
	return slices.Contains(t.Operations, operation) || slices.Contains(t.Unannounced, operation)
}

// Types lists all entity types in schema order. The types are shared: do not
// change them.
func Types() []*EntityType { return types }

// TypeByName returns the type of that schema name or long name, or nil.
func TypeByName(name string) *EntityType { return typesByName[LongName(name)] }

// Looks reports whether a management operation changes nothing. Its name is in upper case.
func Looks(operation string) bool {
	return operation == "READ" || operation == "QUERY" || strings.HasPrefix(operation, "GET-")
}

// LongName puts Prefix before a name that does not have it yet.
func LongName(name string) string {
	if strings.HasPrefix(name, Prefix+".") {
		return name
	}
	return Prefix + "." + name
}

// typeBySection returns the type that a section of a configuration file makes, or
// nil. The name is in camel case (CFG B14, B15).
func typeBySection(section string) *EntityType {
	t := TypeByName(section)
	if t == nil {
		t = TypeByName("router.config." + section)
	}
	if t == nil || !t.Section || t.ShortName() != section {
		return nil
	}
	return t
}

var (
	types       = linkTypes(schemaTable)
	typesByName = indexTypes(types)
	entityType  = typesByName[Prefix+".entity"]
)

// linkTypes completes the table: long names, bases and inherited operations.
func linkTypes(table []EntityType) []*EntityType {
	byName := make(map[string]*EntityType, len(table))
	for i := range table {
		byName[table[i].Name] = &table[i]
	}
	linked := make([]*EntityType, len(table))
	for i := range table {
		t := table[i]
		t.LongName = LongName(t.Name)
		t.Operations = slices.Clone(t.Operations)
		for base := byName[t.Extends]; base != nil; base = byName[base.Extends] {
			t.Bases = append(t.Bases, LongName(base.Name))
			for _, op := range base.Operations {
				if !slices.Contains(t.Operations, op) {
					t.Operations = append(t.Operations, op)
				}
			}
		}
		t.all = t.Attributes
		if t.Name != "entity" {
			t.all = slices.Concat(t.Attributes, byName["entity"].Attributes)
		}
		t.Columns = columns(&t)
		linked[i] = &t
	}
	return linked
}

func indexTypes(types []*EntityType) map[string]*EntityType {
	m := make(map[string]*EntityType, len(types))
	for _, t := range types {
		m[t.LongName] = t
	}
	return m
}

// Mask stands in place of every secret that has a value, in logs and in what management replies, even
// where the value only names a file or variable. Sent back, it means the secret there is.
const Mask = safetext.Mask

// Masked gives the values of a type's attributes as they may be shown.
func (t *EntityType) Masked(attrs map[string]any) map[string]any {
	shown := maps.Clone(attrs)
	for i := range t.Attributes {
		a := &t.Attributes[i]
		if a.Hidden && shown[a.Name] != nil {
			shown[a.Name] = Mask
		} else if url, ok := shown[a.Name].(string); ok && safetext.IsURLName(a.Name) {
			shown[a.Name] = safetext.RedactURL(url)
		}
	}
	return shown
}

// KeepSecrets gives e the secrets of old, the same entity before, where it has their mask.
func (e *Entity) KeepSecrets(old *Entity) {
	for i := range e.Type.Attributes {
		if a := &e.Type.Attributes[i]; a.Hidden && e.Attrs[a.Name] == Mask && old.Has(a.Name) {
			e.Attrs[a.Name] = old.Attrs[a.Name]
		}
	}
}

// IsSecret reports whether an attribute of that name holds a secret, in whatever entity.
func IsSecret(name string) bool { return secrets[name] }

var secrets = secretNames(types)

func secretNames(types []*EntityType) map[string]bool {
	names := map[string]bool{}
	for _, t := range types {
		for i := range t.Attributes {
			if a := &t.Attributes[i]; a.Hidden {
				names[a.Name] = true
			}
		}
	}
	return names
}
