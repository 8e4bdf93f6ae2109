package report

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// text formats a value for a cell as 1.19 does: "" for null, a string unquoted, and anything else as a Python literal.
func text(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	}
	return pythonLiteral(v)
}

// pythonLiteral formats a value as Python's repr does, with strings in quotes.
func pythonLiteral(v any) string {
	switch v := v.(type) {
	case nil:
		return "None"
	case bool:
		if v {
			return "True"
		}
		return "False"
	case string:
		return safetext.PythonQuote(v)
	case float64:
		if v == math.Trunc(v) && math.Abs(v) < 1e16 {
			return strconv.FormatFloat(v, 'f', 1, 64)
		}
		return strconv.FormatFloat(v, 'g', -1, 64)
	case []any:
		items := make([]string, len(v))
		for i, item := range v {
			items[i] = pythonLiteral(item)
		}
		return "[" + strings.Join(items, ", ") + "]"
	case client.Map:
		items := make([]string, len(v))
		for i, e := range v {
			items[i] = safetext.PythonQuote(e.Key) + ": " + pythonLiteral(e.Value)
		}
		return "{" + strings.Join(items, ", ") + "}"
	}
	return fmt.Sprint(v)
}

// number converts v to an integer; ok is false if v is not numeric.
func number(v any) (n int64, ok bool) {
	switch v := v.(type) {
	case int64:
		return v, true
	case uint64:
		return int64(min(v, math.MaxInt64)), true
	case float64:
		return int64(v), true
	case bool:
		if v {
			return 1, true
		}
		return 0, true
	}
	return 0, false
}

// plainNumber formats a number without separators, or "None" for null.
func plainNumber(v any) string {
	if u, ok := v.(uint64); ok {
		return strconv.FormatUint(u, 10)
	}
	if n, ok := number(v); ok {
		return strconv.FormatInt(n, 10)
	}
	if v == nil {
		return "None"
	}
	return text(v)
}

// formatCount formats a number without separators, or "" for null.
func formatCount(v any) string {
	if v == nil {
		return ""
	}
	return plainNumber(v)
}

// formatThousands formats a number with thousands separators, or "" for null.
func formatThousands(v any) string {
	digits := formatCount(v)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// formatDays formats seconds as DDD:HH:MM:SS, or "-" for null.
func formatDays(v any) string {
	s, ok := number(v)
	if !ok {
		return "-"
	}
	const day = 24 * 3600
	return fmt.Sprintf("%03d:%02d:%02d:%02d", s/day, s%day/3600, s%3600/60, s%60)
}

// formatClock formats seconds as HH:MM:SS, modulo one day.
func formatClock(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format(time.TimeOnly)
}

// formatBytes formats v as problem.BinarySize does, or returns "" unless v is a positive number.
func formatBytes(v any) string {
	n, _ := number(v)
	if n <= 0 {
		return ""
	}
	return problem.BinarySize(n)
}

// An address is the parsed key of a row of the address table (MG 13.3).
type address struct{ class, text, phase string }

func parseAddress(v any) address {
	key, _ := v.(string)
	if key == "" {
		return address{}
	}
	if key[0] == 'M' && len(key) > 1 {
		return address{class: "mobile", text: key[2:], phase: key[1:2]}
	}
	class, known := addressClasses[key[0]]
	if !known {
		class = "unknown: " + key[:1]
	}
	return address{class: class, text: key[1:]}
}

// addressClasses has the class of each first letter of a key.
var addressClasses = map[byte]string{
	'M': "mobile", 'R': "router", 'A': "area", 'L': "local", 'T': "topo", 'H': "edge",
	'C': "link-in", 'E': "link-in", 'D': "link-out", 'F': "link-out",
}
