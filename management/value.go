package management

import (
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"qdrouter/amqp"
)

// keyText returns the text of a map key that is a string or symbol.
func keyText(key any) (string, bool) {
	switch key := key.(type) {
	case string:
		return key, true
	case amqp.Symbol:
		return string(key), true
	}
	return "", false
}

// fromAMQP converts an AMQP value to one of the Go types used for attributes: string, bool, int64, float64, map[string]any, []any
// or nil. Values that fit none of these (decimals, numbers beyond int64) are converted to text.
func fromAMQP(v any) any {
	switch v := v.(type) {
	case nil, string, bool, int64, float64:
		return v
	case amqp.Symbol:
		return string(v)
	case []byte:
		return string(v)
	case float32:
		return float64(v)
	case amqp.Char:
		return string(rune(v))
	case amqp.Timestamp:
		return int64(v)
	case amqp.UUID:
		return hex.EncodeToString(v[:])
	case amqp.List:
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = fromAMQP(item)
		}
		return list
	case amqp.Array:
		list := make([]any, len(v.Items))
		for i, item := range v.Items {
			list[i] = fromAMQP(item)
		}
		return list
	case amqp.Map:
		m := make(map[string]any, len(v))
		for _, e := range v {
			key, ok := keyText(e.Key)
			if !ok {
				key = fmt.Sprint(fromAMQP(e.Key))
			}
			m[key] = fromAMQP(e.Value)
		}
		return m
	case amqp.Described:
		return fromAMQP(v.Value)
	}
	if n, ok := amqp.Int(v); ok {
		return n
	}
	return fmt.Sprint(v)
}

// scalarText returns a string, boolean or integer as text, and "" for any other value.
func scalarText(v any) string {
	switch v := fromAMQP(v).(type) {
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case int64:
		return strconv.FormatInt(v, 10)
	}
	return ""
}

// toAMQP converts an attribute of a stored entity to its wire value. An integer becomes an int if it fits 32 bits and otherwise a
// long. Map keys are sorted (MG 2.3).
func toAMQP(v any) any {
	switch v := v.(type) {
	case int64:
		if v >= math.MinInt32 && v <= math.MaxInt32 {
			return int32(v)
		}
		return v
	case map[string]any:
		m := make(amqp.Map, 0, len(v))
		for _, key := range slices.Sorted(maps.Keys(v)) {
			m = append(m, amqp.MapEntry{Key: key, Value: toAMQP(v[key])})
		}
		return m
	case []any:
		list := make(amqp.List, len(v))
		for i, item := range v {
			list[i] = toAMQP(item)
		}
		return list
	case []string:
		return stringList(v)
	}
	return v
}

func stringList(texts []string) amqp.List {
	list := make(amqp.List, len(texts))
	for i, text := range texts {
		list[i] = text
	}
	return list
}

// orNull returns nil for empty text, which core columns report as null.
func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}
