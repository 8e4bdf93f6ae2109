package client

import (
	"fmt"
	"math"
	"slices"
	"strconv"

	"qdrouter/amqp"
)

// A Map is a map with text keys that remembers the order of its entries.
type Map []Entry

// An Entry is one key of a Map with its value.
type Entry struct {
	Key   string
	Value any
}

// Get returns the value under key and whether there is one.
func (m Map) Get(key string) (any, bool) {
	if i := m.index(key); i >= 0 {
		return m[i].Value, true
	}
	return nil, false
}

// Text returns the string under key, or "".
func (m Map) Text(key string) string {
	v, _ := m.Get(key)
	text, _ := v.(string)
	return text
}

// Map returns the map under key, or nil.
func (m Map) Map(key string) Map {
	v, _ := m.Get(key)
	sub, _ := v.(Map)
	return sub
}

// With returns m with value under key, in the key's old place or at the end. It
// may change the entries of m.
func (m Map) With(key string, value any) Map {
	if i := m.index(key); i >= 0 {
		m[i].Value = value
		return m
	}
	return append(m, Entry{key, value})
}

// Number returns the integer under key, or 0.
func (m Map) Number(key string) int64 {
	switch v, _ := m.Get(key); n := v.(type) {
	case int64:
		return n
	case uint64:
		return int64(n)
	}
	return 0
}

// Texts returns the strings in the list under key.
func (m Map) Texts(key string) []string { return itemsOf[string](m, key) }

// Maps returns the maps in the list under key.
func (m Map) Maps(key string) []Map { return itemsOf[Map](m, key) }

func itemsOf[T any](m Map, key string) (items []T) {
	v, _ := m.Get(key)
	list, _ := v.([]any)
	for _, item := range list {
		if item, ok := item.(T); ok {
			items = append(items, item)
		}
	}
	return items
}

func (m Map) index(key string) int {
	return slices.IndexFunc(m, func(e Entry) bool { return e.Key == key })
}

// fromAMQP converts a decoded AMQP value to one of this package's value types.
func fromAMQP(v any) any {
	switch v := v.(type) {
	case nil, bool, string, int64, float64:
		return v
	case float32:
		return float64(v)
	case []byte:
		return string(v)
	case amqp.Symbol:
		return string(v)
	case amqp.Char:
		return string(rune(v))
	case amqp.Timestamp:
		return int64(v)
	case amqp.UUID:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[0:4], v[4:6], v[6:8], v[8:10], v[10:])
	case amqp.List:
		return listFromAMQP(v)
	case amqp.Array:
		return listFromAMQP(v.Items)
	case amqp.Map:
		m := make(Map, 0, len(v))
		for _, e := range v {
			m = append(m, Entry{keyText(e.Key), fromAMQP(e.Value)})
		}
		return m
	case amqp.Described:
		return fromAMQP(v.Value)
	case uint64:
		if v > math.MaxInt64 {
			return v
		}
	}
	if n, ok := amqp.Int(v); ok {
		return n
	}
	return fmt.Sprint(v)
}

func listFromAMQP(items []any) []any {
	list := make([]any, len(items))
	for i, item := range items {
		list[i] = fromAMQP(item)
	}
	return list
}

// keyText converts a map key to a string. Other key types occur in maps that come from clients, such as connection properties.
func keyText(key any) string {
	switch key := fromAMQP(key).(type) {
	case string:
		return key
	case bool:
		return strconv.FormatBool(key)
	case nil:
		return "null"
	default:
		return fmt.Sprint(key)
	}
}

// FromAMQP converts a decoded AMQP value to one of this package's values, which AppendJSON can format.
func FromAMQP(v any) any { return fromAMQP(v) }

// Encode returns the AMQP encoding of one of this package's values, keeping the order of maps. It is for code that implements a
// [Call].
func Encode(v any) amqp.Raw { return amqp.AppendValue(nil, toAMQP(v)) }

// toAMQP converts each Map and []any in v to its AMQP type, recursively. Other values are unchanged.
func toAMQP(v any) any {
	switch v := v.(type) {
	case Map:
		m := make(amqp.Map, len(v))
		for i, e := range v {
			m[i] = amqp.MapEntry{Key: e.Key, Value: toAMQP(e.Value)}
		}
		return m
	case []any:
		list := make(amqp.List, len(v))
		for i, item := range v {
			list[i] = toAMQP(item)
		}
		return list
	}
	return v
}
