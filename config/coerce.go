package config

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"qdrouter/internal/base/safetext"
)

// Tag returns the enum tag that a value denotes, either by name or by index (MG 6.2), or "" if there is none.
func (a *Attribute) Tag(value any) string {
	tag, _ := toEnum(a, toBasicType(value))
	return tag
}

// coerce converts a value to the type of the attribute. On failure, msg is the reason.
func coerce(a *Attribute, value any) (v any, msg string) {
	value = toBasicType(value)
	switch a.Type {
	case String:
		return a.toText(value)
	case Path, EntityID:
		return toString(value)
	case Integer:
		if a.Fractional {
			return toNumber(value)
		}
		return a.toInteger(value)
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
		if a.Fractional {
			return ""
		}
		if text, ok := value.(string); ok && (a.Amount || a.Unit != 0) {
			_, why := a.parseQuantity(text)
			return why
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

// toInteger converts the value of an integer attribute. 1.19 drops a fraction, but in the newer attributes 0 usually means "no
// limit", which is not what 0.5 asks for.
func (a *Attribute) toInteger(value any) (n int64, msg string) {
	if text, ok := value.(string); ok {
		return a.ParseInteger(text)
	}
	if f, ok := value.(float64); ok && !a.dispatchErrors && f != 0 && math.Abs(f) < 1 {
		return 0, fmt.Sprintf("'%v' is not a whole number", f)
	}
	return toInt(value)
}

// toNumber converts the value of a Fractional attribute: to an int64 if it is whole, and otherwise to a float64.
func toNumber(value any) (n any, msg string) {
	f, ok := value.(float64)
	if text, isText := value.(string); isText {
		var err error
		f, err = strconv.ParseFloat(strings.TrimSpace(text), 64)
		ok = err == nil && !strings.ContainsAny(text, "xX")
	}
	if !ok {
		if n, msg = toInt(value); msg == "" {
			return n, ""
		}
	}
	switch {
	case !ok || math.IsNaN(f) || math.IsInf(f, 0):
		return nil, fmt.Sprintf("'%v' is not a number such as 2 or 1.5", value)
	case f == math.Trunc(f):
		return toInt(f)
	}
	return f, ""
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
		return 0, fmt.Sprintf("invalid literal for int() with base 10: %s", safetext.PythonQuote(text))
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
		return false, fmt.Sprintf("Invalid Boolean value '%s'", safetext.PythonQuote(v))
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
		text = safetext.PythonQuote(s)
	}
	quoted := make([]string, len(tags))
	for i, tag := range tags {
		quoted[i] = safetext.PythonQuote(tag)
	}
	return "", fmt.Sprintf("Invalid value for enum[%s]: %s", strings.Join(quoted, ", "), text)
}
