package config

import (
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/access"
	"qdrouter/internal/base/safetext"
)

// Prefix is the namespace of fully qualified (long) type names.
const Prefix = "org.apache.qpid.dispatch"

// AttrType is the schema type of an attribute.
type AttrType string

// The schema types. Path and EntityID are strings; the distinct type is only a hint for readers.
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
	NewTags         []string   // Enum tags that 1.19 lacks; they cannot be given by index
	Wire            string     // AMQP type in the router core's rows: "string", "uint", "list<ulong>"...; "" if it is not a column
	Nullable        bool       // the column may be null
	Default         any        // string, int64 or bool; nil when there is none
	Required        bool       // an entity without it is refused
	Unique          bool       // no two entities may have the same value
	Create          bool       // may be given in CREATE
	Update          bool       // may be given in UPDATE
	Graph           bool       // a number worth plotting over time
	Hidden          bool       // a secret: see Mask
	Amount          bool       // a size in bytes, which may have a suffix such as 512M or 4G
	Fractional      bool       // an Integer that may have a fraction, and is then a float64
	Unit            Unit       // of a duration, which may also be written as 30s or 5m; implied by a name that ends in Seconds
	New             bool       // not in 1.19; if read-only, it is still listed by default
	Unannounced     bool       // GET-ATTRIBUTES omits it, because scripts count the attributes of its type
	Deprecated      bool       // accepted but obsolete
	DeprecationName string     // an older name still accepted on input (CFG B30)
	Head            string     // qdstat column heading, if not the name; qdstat omits a new attribute that has none
	Format          CellFormat // how qdstat formats the value
	Counter         bool       // monotonic; qdstat --watch shows the increase
	Description     string

	dispatchErrors bool // 1.19 has the attribute, so text that is not a number gets 1.19's error
}

// CellFormat is how qdstat shows a value.
type CellFormat uint8

// The formats (MG 13.3).
const (
	Plain    CellFormat = iota
	Grouped             // a number with thousands separators
	Duration            // seconds as DDD:HH:MM:SS
	Octets              // a size in bytes, scaled to a suitable unit
)

// Column is one value of a row that the router core reports for an entity.
type Column struct {
	Name     string
	Type     string // AMQP type: "string", "uint", "list<ulong>" …
	Nullable bool
}

// Holder says which half of the agent answers for a type (MG 3).
type Holder string

// The holders. HeldByBoth is for the router entity: QUERY returns its counters from the core, and its settings come from the
// configuration.
const (
	HeldByNone   Holder = "none" // has no instances
	HeldByConfig Holder = "config-agent"
	HeldByCore   Holder = "core"
	HeldByBoth   Holder = "both"
	Forbidden    Holder = "forbidden" // every request answers 403
)

// Kind classifies entity types by purpose.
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
	Operations  []string // supported operations: the type's own first, then inherited ones
	Attributes  []Attribute
	Unlisted    []Attribute // columns that 1.19's schema omits or declares differently
	Unannounced []string    // supported operations that GET-OPERATIONS omits, to match 1.19
	Kind        Kind
	HeldBy      Holder
	Section     bool // may appear in a configuration file, under ShortName
	Singleton   bool
	Deprecated  bool
	New         bool // not in 1.19
	Description string
	Arguments   map[string][]Attribute // arguments of the type's own operations, by operation name
	Columns     []Column               // for types that the core reports: the columns in default order, derived from the attributes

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
	for i := range baseEntityType.Attributes {
		if baseEntityType.Attributes[i].Name == name {
			return &baseEntityType.Attributes[i]
		}
	}
	return nil
}

// Lookup returns the attribute with the given current or deprecated name, or nil.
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

// Allows reports whether the type supports the operation, which must be in upper case.
func (t *EntityType) Allows(operation string) bool {
	return slices.Contains(t.Operations, operation) || slices.Contains(t.Unannounced, operation)
}

// Types lists all entity types in schema order. The types are shared: do not
// change them.
func Types() []*EntityType { return types }

// TypeByName returns the type of that schema name or long name, or nil.
func TypeByName(name string) *EntityType { return typesByName[LongName(name)] }

// Looks reports whether a management operation is read-only. The name must be in upper case.
func Looks(operation string) bool { return access.Looks(operation) }

// LongName qualifies name with Prefix, unless it is already qualified.
func LongName(name string) string {
	if strings.HasPrefix(name, Prefix+".") {
		return name
	}
	return Prefix + "." + name
}

// typeBySection returns the entity type of a configuration file section, or nil. The name is in camel case (CFG B14, B15).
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
	types          = resolveTypes(schemaTable)
	typesByName    = indexTypes(types)
	baseEntityType = typesByName[Prefix+".entity"]
)

// resolveTypes completes the table: long names, bases and inherited operations.
func resolveTypes(table []EntityType) []*EntityType {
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
		resolveAttributes(t.Attributes, t.New)
		for _, arguments := range t.Arguments {
			resolveAttributes(arguments, true)
		}
		t.all = t.Attributes
		if t.Name != "entity" {
			t.all = slices.Concat(t.Attributes, byName["entity"].Attributes)
		}
		if NameRequired(&t) {
			t.all[slices.IndexFunc(t.all, func(a Attribute) bool { return a.Name == "name" })].Description = "user-assigned name. Required"
		}
		t.Columns = columns(&t)
		linked[i] = &t
	}
	return linked
}

// resolveAttributes sets the fields that follow from the others.
func resolveAttributes(attributes []Attribute, inNewType bool) {
	for i := range attributes {
		a := &attributes[i]
		a.dispatchErrors = !inNewType && !a.New
		if a.Type == Integer && a.Unit == 0 && strings.HasSuffix(a.Name, "Seconds") {
			a.Unit = seconds
		}
	}
}

func indexTypes(types []*EntityType) map[string]*EntityType {
	m := make(map[string]*EntityType, len(types))
	for _, t := range types {
		m[t.LongName] = t
	}
	return m
}

// Mask replaces the value of every secret in logs and management replies, even if the value only names a file or variable. In a
// request it means "keep the current secret".
const Mask = safetext.Mask

// Masked returns a copy of Attrs that is safe to show: secrets are replaced by Mask, credentials in URLs are redacted, and
// variables that may hold secrets are not expanded.
func (e *Entity) Masked() map[string]any {
	shown := maps.Clone(e.Attrs)
	maps.Copy(shown, e.unexpanded)
	for i := range e.Type.Attributes {
		a := &e.Type.Attributes[i]
		if a.Hidden && shown[a.Name] != nil {
			shown[a.Name] = Mask
		} else if url, ok := shown[a.Name].(string); ok && safetext.IsURLName(a.Name) {
			shown[a.Name] = safetext.RedactURL(url)
		}
	}
	return shown
}

// KeepSecrets replaces each Mask in e by the secret from old, the previous version of the entity.
func (e *Entity) KeepSecrets(old *Entity) {
	for i := range e.Type.Attributes {
		if a := &e.Type.Attributes[i]; a.Hidden && e.Attrs[a.Name] == Mask && old.Has(a.Name) {
			e.Attrs[a.Name] = old.Attrs[a.Name]
		}
	}
	e.keepPasswordOrigin(old)
}

// IsSecret reports whether any entity type has a secret attribute with this name.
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
