package client

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"qdrouter/management/jsontext"
)

// OneLine is the indentation that puts a whole document on one line.
const OneLine = jsontext.OneLine

// AppendJSON appends v, one of this package's values, in the layout of MG 12.2: map entries in order, ASCII only, and one entry per
// line, indented by indent spaces for each level, unless indent is OneLine. It panics on a value of another type.
func AppendJSON(b []byte, v any, indent int) []byte {
	return appendNested(b, v, indent, 1)
}

// appendNested is AppendJSON for a value at the given nesting depth, which is 1 at the top level.
func appendNested(b []byte, v any, indent, depth int) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case bool:
		return strconv.AppendBool(b, v)
	case int64:
		return strconv.AppendInt(b, v, 10)
	case uint64:
		return strconv.AppendUint(b, v, 10)
	case float64:
		return append(b, floatText(v)...)
	case string:
		return jsontext.AppendString(b, v)
	case []any:
		return jsontext.AppendItems(b, "[]", len(v), indent, depth, func(b []byte, i int) []byte {
			return appendNested(b, v[i], indent, depth+1)
		})
	case Map:
		return jsontext.AppendItems(b, "{}", len(v), indent, depth, func(b []byte, i int) []byte {
			b = jsontext.AppendString(b, v[i].Key)
			return appendNested(append(b, ": "...), v[i].Value, indent, depth+1)
		})
	}
	panic(fmt.Sprintf("client: no JSON for %T", v))
}

// floatText formats a float so that it cannot be mistaken for an integer.
func floatText(v float64) string {
	switch {
	case math.IsNaN(v):
		return "NaN"
	case math.IsInf(v, 1):
		return "Infinity"
	case math.IsInf(v, -1):
		return "-Infinity"
	}
	format := byte('f')
	if abs := math.Abs(v); abs != 0 && (abs < 1e-4 || abs >= 1e16) {
		format = 'e'
	}
	text := strconv.FormatFloat(v, format, -1, 64)
	if format == 'f' && !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}

// ParseJSON parses exactly one JSON value. Maps keep the order of their entries; for a duplicate key, the last value wins.
func ParseJSON(text []byte) (any, error) {
	// Unmarshal checks the syntax first, because its errors are clearer than those of Decoder.Token.
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return nil, err
	}
	d := json.NewDecoder(strings.NewReader(string(text)))
	d.UseNumber()
	return parseValue(d)
}

// parseValue reads the next value from d, as nil, a bool, a string, a number (see parseNumber), a []any or a Map.
func parseValue(d *json.Decoder) (any, error) {
	token, err := d.Token()
	if err != nil {
		return nil, err
	}
	switch token := token.(type) {
	case json.Number:
		return parseNumber(token.String())
	case json.Delim:
		if token == '[' {
			list := []any{}
			for d.More() {
				item, err := parseValue(d)
				if err != nil {
					return nil, err
				}
				list = append(list, item)
			}
			_, err := d.Token()
			return list, err
		}
		m := Map{}
		for d.More() {
			key, err := d.Token()
			if err != nil {
				return nil, err
			}
			value, err := parseValue(d)
			if err != nil {
				return nil, err
			}
			m = m.With(key.(string), value)
		}
		_, err := d.Token()
		return m, err
	}
	return token, nil // nil, bool or string
}

// parseNumber returns a float64 if text has a fraction or an exponent, and otherwise an int64, or a uint64 if only that can hold
// it.
func parseNumber(text string) (any, error) {
	if strings.ContainsAny(text, ".eE") {
		return strconv.ParseFloat(text, 64)
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err == nil {
		return n, nil
	}
	if big, ok := new(big.Int).SetString(text, 10); ok && big.IsUint64() {
		return big.Uint64(), nil
	}
	return nil, fmt.Errorf("number %s is out of range", text)
}
