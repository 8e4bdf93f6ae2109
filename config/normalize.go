package config

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// An AttrError reports an invalid entity or attribute.
type AttrError struct {
	Type  *EntityType
	Attr  string // the name as given, or "" if the error is about the whole entity
	Msg   string // 1.19's wording, if it has one
	Plain string // clearer wording for people, or "" to use Msg
	Hint  string // suggested spelling, or ""
	Kind  string // see Problem.Kind

	missing bool // a required attribute was not given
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
				warnings = append(warnings, fmt.Sprintf("Attribute '%s' of entity '%s' has been deprecated. Use '%s' instead",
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
		case a.Required, a.Name == "name" && nameRequired(t):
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
	if t.Name == "broker" && !e.Has("name") {
		e.Attrs["name"] = BrokerName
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

// nameRequired reports whether entities of the type must have a name (CFG B27, CFG D4).
func nameRequired(t *EntityType) bool {
	return t.Name == "sslProfile" || t.Name == "authServicePlugin" || t.Name == "queue" || t.Name == "replicationSource" || t.Name == "replicationBridge" || t.Name == "brokerCluster"
}

func unknownAttribute(t *EntityType, name string) *AttrError {
	err := attrErrorf(t, name, "Unknown attribute '%s' for '%s'", name, t.LongName)
	err.Plain = "unknown attribute"
	var known []string
	for _, a := range t.AllAttributes() {
		known = append(known, a.Name)
	}
	err.Hint = closestName(name, known)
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

// Tag returns the enum tag that a value denotes, either by name or by index (MG 6.2), or "" if there is none.
func (a *Attribute) Tag(value any) string {
	tag, _ := toEnum(a, toBasicType(value))
	return tag
}

// coerce converts a value to the type of the attribute. On failure, msg is the reason.
func coerce(a *Attribute, value any) (v any, msg string) {
	value = toBasicType(value)
	switch a.Type {
	case String, Path, EntityID:
		return toString(value)
	case Integer:
		n, msg := toInt(value)
		if text, ok := value.(string); ok && msg != "" && a.Amount {
			return parseSize(text)
		}
		return n, msg
	case Boolean:
		return toBool(value)
	case Enum:
		return toEnum(a, value)
	case Map:
		if m, ok := value.(map[string]any); ok {
			return m, ""
		}
		return nil, fmt.Sprintf("Attribute '%s' must be a map", a.Name)
	case List:
		if l, ok := value.([]any); ok {
			return l, ""
		}
		return nil, fmt.Sprintf("Attribute '%s' must be a list", a.Name)
	case Properties:
		m, ok := value.(map[string]any)
		if !ok {
			return nil, "Properties must be a map"
		}
		for key := range m {
			if strings.ContainsFunc(key, func(r rune) bool { return r > 127 }) {
				return nil, "Property keys must be ASCII encoded"
			}
		}
		return m, ""
	}
	panic("config: attribute " + a.Name + " has no type")
}

// plainTypeError explains why a value has the wrong type, more clearly than 1.19's wording. It returns "" if the message from
// coerce is already clear.
func (a *Attribute) plainTypeError(value any) string {
	switch a.Type {
	case Integer:
		if a.Amount {
			return ""
		}
		return fmt.Sprintf("'%v' is not a whole number", value)
	case Boolean:
		return fmt.Sprintf("'%v' is not a boolean; use yes or no", value)
	case Enum:
		return fmt.Sprintf("'%v' is not one of %s", value, strings.Join(slices.Concat(a.Enum, a.NewTags), ", "))
	}
	return ""
}

// toBasicType converts a value to nil, bool, int64, float64, string, []any or map[string]any. A value that fits none of these is
// returned unchanged.
func toBasicType(value any) any {
	switch value.(type) {
	case nil, bool, int64, float64, string:
		return value
	}
	rv := reflect.ValueOf(value)
	switch {
	case rv.Kind() == reflect.Bool:
		return rv.Bool()
	case rv.CanInt():
		return rv.Int()
	case rv.CanUint():
		if n := rv.Uint(); n <= math.MaxInt64 {
			return int64(n)
		}
		return float64(rv.Uint())
	case rv.CanFloat():
		return rv.Float()
	case rv.Kind() == reflect.String:
		return rv.String()
	case rv.Kind() == reflect.Map && rv.Type().Key().Kind() == reflect.String:
		m := make(map[string]any, rv.Len())
		for it := rv.MapRange(); it.Next(); {
			m[it.Key().String()] = toBasicType(it.Value().Interface())
		}
		return m
	case rv.Kind() == reflect.Slice && rv.Type().Elem().Kind() != reflect.Uint8:
		list := make([]any, rv.Len())
		for i := range list {
			list[i] = toBasicType(rv.Index(i).Interface())
		}
		return list
	}
	return value
}

// toString converts a scalar (CFG B21).
func toString(value any) (s string, msg string) {
	switch v := value.(type) {
	case string:
		return v, ""
	case bool:
		return strconv.FormatBool(v), ""
	case int64:
		return strconv.FormatInt(v, 10), ""
	case float64:
		return strconv.FormatFloat(v, 'g', -1, 64), ""
	case map[string]any:
		return "", "Invalid value: expected text, found a map"
	case []any:
		return "", "Invalid value: expected text, found a list"
	}
	return "", fmt.Sprintf("Invalid value: expected text, found type %T", value)
}

// toInt converts a number or its text (CFG B19).
func toInt(value any) (n int64, msg string) {
	switch v := value.(type) {
	case int64:
		return v, ""
	case bool:
		if v {
			return 1, ""
		}
		return 0, ""
	case float64:
		if -1<<63 <= v && v < 1<<63 {
			return int64(v), ""
		}
		return 0, fmt.Sprintf("%g is too large for an integer", v)
	case string:
		return ParseInt(v)
	}
	return 0, fmt.Sprintf("invalid literal for int() with base 10: '%v'", value)
}

// ParseInt parses an integer attribute: an optional sign and decimal digits, with single underscores between digits and white space
// around them. On failure, msg is the reason in 1.19's wording.
func ParseInt(text string) (n int64, msg string) {
	s := strings.TrimSpace(text)
	digits := strings.TrimLeft(s, "+-")
	ok := len(s)-len(digits) <= 1 && digits != "" && digits[0] != '_' && digits[len(digits)-1] != '_' &&
		!strings.Contains(digits, "__") && !strings.ContainsFunc(digits, func(r rune) bool { return r != '_' && (r < '0' || r > '9') })
	if !ok {
		return 0, fmt.Sprintf("invalid literal for int() with base 10: %s", pythonQuote(text))
	}
	n, err := strconv.ParseInt(strings.ReplaceAll(s, "_", ""), 10, 64)
	if err != nil {
		return 0, fmt.Sprintf("%s is too large for an integer", s)
	}
	return n, ""
}

// toBool converts a word such as yes or off. Any other type is true unless it is zero or empty (CFG B18).
func toBool(value any) (b bool, msg string) {
	switch v := value.(type) {
	case bool:
		return v, ""
	case int64:
		return v != 0, ""
	case float64:
		return v != 0, ""
	case map[string]any:
		return len(v) > 0, ""
	case []any:
		return len(v) > 0, ""
	case string:
		switch strings.ToLower(v) {
		case "yes", "true", "on":
			return true, ""
		case "no", "false", "off":
			return false, ""
		}
		return false, fmt.Sprintf("Invalid Boolean value '%s'", pythonQuote(v))
	}
	return false, fmt.Sprintf("Invalid Boolean value '%v'", value)
}

// toEnum converts an enum tag or its index to the tag (CFG B20).
func toEnum(a *Attribute, value any) (tag string, msg string) {
	tags := a.Enum
	if s, ok := value.(string); ok && (slices.Contains(tags, s) || slices.Contains(a.NewTags, s)) {
		return s, ""
	}
	if n, msg := toInt(value); msg == "" && 0 <= n && n < int64(len(tags)) {
		return tags[n], ""
	}
	text := fmt.Sprint(value)
	if s, ok := value.(string); ok {
		text = pythonQuote(s)
	}
	quoted := make([]string, len(tags))
	for i, tag := range tags {
		quoted[i] = pythonQuote(tag)
	}
	return "", fmt.Sprintf("Invalid value for enum[%s]: %s", strings.Join(quoted, ", "), text)
}

// pythonEscapes escapes a string as Python's repr does, which 1.19 uses for the values in its errors.
var pythonEscapes = strings.NewReplacer(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`)

// pythonQuote quotes s as 1.19's errors do.
func pythonQuote(s string) string {
	s = pythonEscapes.Replace(s)
	if strings.Contains(s, "'") && !strings.Contains(s, `"`) {
		return `"` + s + `"`
	}
	return "'" + strings.ReplaceAll(s, "'", `\'`) + "'"
}

// closestName returns the name that is most similar to s, or "" if none is close.
func closestName(s string, names []string) string {
	best, bestDistance := "", len(s)/3+2
	for _, name := range names {
		if len(s)-len(name) >= bestDistance { // the distance is at least this, and is slow to compute for a huge s
			continue
		}
		if d := editDistance(strings.ToLower(s), strings.ToLower(name)); d < bestDistance {
			best, bestDistance = name, d
		}
	}
	return best
}

// editDistance returns the number of byte insertions, deletions, replacements and adjacent swaps that turn a into b.
func editDistance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			same := 1
			if a[i-1] == b[j-1] {
				same = 0
			}
			row[j] = min(last[j]+1, row[j-1]+1, last[j-1]+same)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}
