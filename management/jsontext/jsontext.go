// Package jsontext writes JSON exactly as the agent and tools of Qpid Dispatch 1.19 do, because scripts compare the text: ASCII
// only, with ", " and ": " as separators or with one entry per line (MG 4.10, 12.2).
package jsontext

import (
	"fmt"
	"strings"
	"unicode/utf16"
)

// OneLine is the indent value that puts the whole text on one line.
const OneLine = -1

// AppendItems appends a list or map of n items between the two brackets, calling item to append each one. Unless indent is OneLine,
// each item has its own line, indented by indent*depth spaces, or by none if indent is negative. The outermost items have depth 1.
func AppendItems(b []byte, brackets string, n, indent, depth int, item func(b []byte, i int) []byte) []byte {
	if n == 0 {
		return append(b, brackets...)
	}
	line := func(b []byte, depth int) []byte {
		if indent == OneLine {
			return b
		}
		return append(b, "\n"+strings.Repeat(" ", max(indent, 0)*depth)...)
	}
	b = append(b, brackets[0])
	for i := range n {
		if i > 0 {
			b = append(b, ',')
			if indent == OneLine {
				b = append(b, ' ')
			}
		}
		b = item(line(b, depth), i)
	}
	return append(line(b, depth-1), brackets[1])
}

// AppendString appends s as a JSON string, escaping every character that is not printable ASCII.
func AppendString(b []byte, s string) []byte {
	b = append(b, '"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b = append(b, '\\', byte(r))
		case r == '\n':
			b = append(b, `\n`...)
		case r == '\r':
			b = append(b, `\r`...)
		case r == '\t':
			b = append(b, `\t`...)
		case r == '\b':
			b = append(b, `\b`...)
		case r == '\f':
			b = append(b, `\f`...)
		case r >= ' ' && r <= '~':
			b = append(b, byte(r))
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			b = fmt.Appendf(b, `\u%04x\u%04x`, high, low)
		default:
			b = fmt.Appendf(b, `\u%04x`, r)
		}
	}
	return append(b, '"')
}
