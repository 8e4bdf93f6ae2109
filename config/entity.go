package config

// An Entity is a configuration file section, or the body of a CREATE request, that has been validated against its type.
type Entity struct {
	Type *EntityType

	// Attrs holds the values by current attribute name, including defaults. An attribute with neither a value nor a default is
	// absent.
	Attrs map[string]any
	// Given maps each attribute that was set explicitly, under its current or deprecated name, to its line in the file. The line is
	// 0 if the attribute came from a request.
	Given map[string]int

	File string // file that contains the section; "" for a default section or a request
	Line int    // first line of the section, starting at 1

	// DefaultStore is the directory of a running broker's store if the broker has no dataDir. The router
	// sets it in a copy of the broker's section.
	DefaultStore string

	origins    map[string]passwordOrigin // by attribute, of the passwords that are not as written
	unexpanded map[string]any            // see Unexpanded
	shared     bool                      // see IsShared
	ofRoster   bool                      // see IsOfRoster
}

// Str returns the value of a string attribute, or "".
func (e *Entity) Str(name string) string { s, _ := e.Attrs[name].(string); return s }

// Int returns the value of an integer attribute, or 0.
func (e *Entity) Int(name string) int64 { n, _ := e.Attrs[name].(int64); return n }

// number returns the value of a Fractional attribute, or 0.
func (e *Entity) number(name string) float64 {
	if f, ok := e.Attrs[name].(float64); ok {
		return f
	}
	return float64(e.Int(name))
}

// Bool returns the value of a boolean attribute, or false.
func (e *Entity) Bool(name string) bool { b, _ := e.Attrs[name].(bool); return b }

// Map returns the value of a map attribute, or nil.
func (e *Entity) Map(name string) map[string]any { m, _ := e.Attrs[name].(map[string]any); return m }

// IsGiven reports whether the attribute was set.
func (e *Entity) IsGiven(name string) bool { _, ok := e.Given[name]; return ok }

// Has reports whether the attribute has a value, its own or a default.
func (e *Entity) Has(name string) bool { _, ok := e.Attrs[name]; return ok }

// HasBroker reports whether the entity belongs to a broker, which its broker attribute names.
func (e *Entity) HasBroker() bool {
	return e.isReplication() || e.isTopic() || e.Type.Name == "subscription" || e.Type.Name == "queue" || e.Type.Name == "queueTemplate" ||
		e.Type.Name == "brokerCluster" || (e.Type.Name == "listener" && e.Str("role") == "broker")
}

// HasStore reports whether a broker has a dataDir or a default store.
func (e *Entity) HasStore() bool { return e.Has("dataDir") || e.DefaultStore != "" }

// NeedsStore reports whether the entity's broker must store it.
func (e *Entity) NeedsStore() bool {
	if e.isTopic() || e.Type.Name == "queue" || e.Type.Name == "queueTemplate" {
		return isDurable(e)
	}
	return e.isReplication()
}
