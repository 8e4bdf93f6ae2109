// Package safetext prepares untrusted text for logs, terminals and management replies. It truncates at character
// boundaries, escapes invisible characters and redacts passwords. Any package may import it.
package safetext

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Truncate returns the longest prefix of s that has at most n bytes and does not end inside a character.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for end := n; end >= 0 && end > n-utf8.UTFMax; end-- {
		if utf8.RuneStart(s[end]) {
			return s[:end]
		}
	}
	return s[:n] // s is not UTF-8 here
}

// Valid replaces each run of bytes that are not UTF-8 with U+FFFD.
func Valid(s string) string { return strings.ToValidUTF8(s, string(utf8.RuneError)) }

// Invisible reports whether r controls or reorders the display, or has no glyph: control characters, format
// characters such as direction overrides and zero-width spaces, line separators and fillers.
func Invisible(r rune) bool {
	if r <= unicode.MaxASCII {
		return r < ' ' || r == unicode.MaxASCII
	}
	return unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp, unicode.Other_Default_Ignorable_Code_Point)
}

// Escape writes invisible characters and invalid bytes as \xNN, \uNNNN or \UNNNNNNNN. The result is one line.
func Escape(s string) string { return escape(s, "") }

// EscapeLines is Escape for text whose newlines and tabs are its own layout.
func EscapeLines(s string) string { return escape(s, "\n\t") }

func escape(s, keep string) string {
	var b []byte
	copied := 0
	for i, r := range s {
		size := utf8.RuneLen(r)
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(s[i:], string(utf8.RuneError)):
			r, size = rune(s[i]), 1
		case !Invisible(r) || strings.ContainsRune(keep, r):
			continue
		}
		b = append(append(b, s[copied:i]...), escapeRune(r)...)
		copied = i + size
	}
	if b == nil {
		return s
	}
	return string(b) + s[copied:]
}

// escapeRune returns the shortest of \xNN, \uNNNN and \UNNNNNNNN for r.
func escapeRune(r rune) string {
	switch {
	case r <= 0xff:
		return fmt.Sprintf(`\x%02x`, r)
	case r <= 0xffff:
		return fmt.Sprintf(`\u%04x`, r)
	}
	return fmt.Sprintf(`\U%08x`, r)
}
