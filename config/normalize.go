package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"qdrouter/internal/base/spelling"
)

// An AttrError reports an invalid entity or attribute.
type AttrError struct {
	Type  *EntityType
	Attr  string // the name as given, or "" if the error is about the whole entity
	Msg   string // 1.19's wording, if it has one
	Plain string // clearer wording for people, or "" to use Msg
	Hint  string // suggested spelling, or ""
	Kind  string // see Problem.Kind

	missing bool // a required attribute, or the section to which the attribute refers, was not given
}

func (e *AttrError) Error() string {
	if e.Hint != "" {
		return fmt.Sprintf("%s (did you mean '%s'?)", e.Msg, e.Hint)
	}
	return e.Msg
}

// attrErrorf returns an error whose text starts with the type name, like 1.19's schema errors (CFG B25).
func attrErrorf(t *EntityType, attr, format string, args ...any) *AttrError {
	return &AttrError{Type: t, Attr: attr, Msg: t.LongName + ": " + fmt.Sprintf(format, args...)}
}

// Normalize builds an entity of type t from the attributes in a configuration file or in the body of a CREATE request. It fills in
// defaults and converts values (MG 6.1, 6.2; CFG B18 to B25), accepts deprecated attribute names (CFG B30), and refuses numbers
// that are out of range (CFG B24).
//
// Values may be of any scalar Go type, including named types, or map[string]any or []any; nil counts as absent. The attribute type,
// if present, must name t. Neither type nor identity is stored in the entity. Normalize does not modify attrs.
//
// The warnings are log texts for module AGENT. The error joins one *AttrError for each problem; the entity then holds the valid
// attributes.
func Normalize(t *EntityType, attrs map[string]any) (e *Entity, warnings []string, err error) {
	e, found, err := normalize(t, attrs)
	for _, w := range found {
		warnings = append(warnings, w.Text)
	}
	return e, warnings, err
}

func normalize(t *EntityType, attrs map[string]any) (e *Entity, warnings []Warning, err error) {
	var errs []error
	e = &Entity{Type: t, Attrs: map[string]any{}, Given: map[string]int{}}
	all := t.AllAttributes()
	rest := maps.Clone(attrs)
	for i := range all {
		a := &all[i]
		value, given := rest[a.Name], a.Name
		delete(rest, a.Name)
		if a.DeprecationName != "" {
			old := rest[a.DeprecationName]
			delete(rest, a.DeprecationName)
			switch {
			case old == nil:
			case value != nil:
				errs = append(errs, attrErrorf(t, a.DeprecationName, "Both '%s' and '%s' cannot be specified for entity '%s'",
					a.DeprecationName, a.Name, t.ShortName()))
				continue
			default:
				warnings = append(warnings, agentWarning(Deprecation, "Attribute '%s' of entity '%s' has been deprecated. Use '%s' instead",
					a.DeprecationName, t.ShortName(), a.Name))
				value, given = old, a.DeprecationName
			}
		}
		switch {
		case a.Name == "identity":
		case a.Name == "type":
			if name, err := toString(toBasicType(value)); value != nil && (err != "" || LongName(name) != t.LongName) {
				errs = append(errs, attrErrorf(t, "type", "Attribute 'type' has fixed value '%s' but given '%v'", t.LongName, value))
			}
		case value != nil:
			v, msg := coerce(a, value)
			plainly := ""
			if msg != "" {
				plainly = a.plainTypeError(value)
			} else {
				msg = checkRange(t, a.Name, v)
			}
			if msg != "" {
				err := attrErrorf(t, given, "%s", msg)
				err.Plain = plainly
				errs = append(errs, err)
				continue
			}
			e.Attrs[a.Name] = v
			e.Given[a.Name] = 0
		case a.Default != nil:
			e.Attrs[a.Name], _ = coerce(a, a.Default)
		case a.Required, a.Name == "name" && NameRequired(t):
			err := attrErrorf(t, a.Name, "Missing required attribute '%s'", a.Name)
			err.missing, err.Plain = true, "this attribute is required"
			errs = append(errs, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(rest)) {
		if rest[name] != nil {
			errs = append(errs, unknownAttribute(t, name))
		}
	}
	if t.Name == "log" && e.Attrs["module"] == "DEFAULT" {
		for name, v := range defaultLog {
			if !e.Has(name) {
				e.Attrs[name] = v
			}
		}
	}
	if t.Name == "listener" {
		e.implyTLS()
	}
	if t.Name == "broker" && !e.Has("name") {
		e.Attrs["name"] = BrokerName
	}
	if t.Name == "brokerCluster" && !e.Has("name") {
		e.Attrs["name"] = defaultClusterName
	}
	warnings = append(warnings, dropURLCredentials(e)...)
	errs = append(errs, checkEntity(e)...)
	return e, warnings, errors.Join(errs...)
}

// defaultLog holds the default settings of the log module DEFAULT (MG 7.4).
var defaultLog = map[string]any{
	"enable":           "info+",
	"includeTimestamp": true,
	"includeSource":    false,
	"outputFile":       "stderr",
}

// NameRequired reports whether entities of the type must have a name (CFG B27, CFG D4).
func NameRequired(t *EntityType) bool {
	return t.Name == "sslProfile" || t.Name == "authServicePlugin" || t.Name == "tokenIssuer" || t.Name == "queue" || t.Name == "topic" ||
		t.Name == "subscription" || t.Name == "replicationSource" || t.Name == "replicationBridge"
}

func unknownAttribute(t *EntityType, name string) *AttrError {
	err := attrErrorf(t, name, "Unknown attribute '%s' for '%s'", name, t.LongName)
	err.Plain = "unknown attribute"
	var known []string
	for _, a := range t.AllAttributes() {
		known = append(known, a.Name)
	}
	err.Hint = spelling.Closest(name, known)
	return err
}

// CheckCreate checks that a CREATE request may set these attributes: each must be known, by its current or deprecated name, and
// have the Create flag (MG 4.3). The error joins one *AttrError for each attribute that fails.
func CheckCreate(t *EntityType, attrs map[string]any) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(attrs)) {
		if a := t.Lookup(name); a == nil {
			errs = append(errs, unknownAttribute(t, name))
		} else if !a.Create {
			errs = append(errs, attrErrorf(t, name, "Cannot set attribute '%s' in CREATE", name))
		}
	}
	return errors.Join(errs...)
}

// CheckUpdate is like CheckCreate, for an UPDATE of the entity old (MG 4.4). A request may always repeat the current value of an
// attribute other than identity and type.
func CheckUpdate(old *Entity, changes map[string]any) error {
	t := old.Type
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		a := t.Lookup(name)
		if a == nil {
			errs = append(errs, unknownAttribute(t, name))
			continue
		}
		if a.Update {
			continue
		}
		if v, msg := coerce(a, changes[name]); msg != "" || !reflect.DeepEqual(v, old.Attrs[a.Name]) {
			errs = append(errs, attrErrorf(t, name, "Cannot update attribute '%s' in UPDATE", name))
		}
	}
	return errors.Join(errs...)
}
