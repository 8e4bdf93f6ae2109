package management

import (
	"encoding/json"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/management/jsontext"
)

// appendJSON appends v as JSON in 1.19's format, with keys in map order. If indent is negative, the text is one line. Otherwise
// each member has its own line, indented by indent spaces per level (MG 4.10).
func appendJSON(b []byte, v any, indent int) []byte { return appendNested(b, v, indent, 1) }

// appendNested is appendJSON for a value at a nesting depth, counted from 1. It panics if the value has no JSON form.
func appendNested(b []byte, v any, indent, depth int) []byte {
	switch v := v.(type) {
	case amqp.Map:
		return jsontext.AppendItems(b, "{}", len(v), indent, depth, func(b []byte, i int) []byte {
			b = jsontext.AppendString(b, fmt.Sprint(v[i].Key))
			return appendNested(append(b, ": "...), v[i].Value, indent, depth+1)
		})
	case amqp.List:
		return jsontext.AppendItems(b, "[]", len(v), indent, depth, func(b []byte, i int) []byte {
			return appendNested(b, v[i], indent, depth+1)
		})
	case string:
		return jsontext.AppendString(b, v)
	}
	text, err := json.Marshal(v)
	if err != nil { // the schema holds strings, numbers and booleans only
		panic(fmt.Sprintf("management: no JSON form for %T", v))
	}
	return append(b, text...)
}
