package config

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"qdrouter/internal/base/safetext"
)

// findSlips returns warnings about what a section says but its author probably did not mean. The section keeps its meaning, which
// is that of 1.19. If expanding is set, environment variables will be substituted.
func findSlips(s *section, format Format, expanding bool) (warnings []lineWarning) {
	warnings = s.repeatedKeys
	t := typeBySection(s.name)
	firstLine := make(map[string]int, len(s.attrs))
	for _, a := range s.attrs {
		warn := func(text string) {
			warnings = append(warnings, lineWarning{line: a.line, text: fmt.Sprintf("Attribute '%s' of '%s' %s", a.name, s.name, text)})
		}
		if line, repeated := firstLine[a.name]; repeated {
			warn(fmt.Sprintf("is already set on line %d; the last value applies", line))
		} else if !a.merged {
			firstLine[a.name] = a.line
		}
		if a.empty {
			warn("has no value, so its default applies")
		}
		text, ok := a.value.(string)
		if !ok {
			continue
		}
		var known *Attribute
		if t != nil {
			known = t.Lookup(a.name)
		}
		if slip := valueSlip(text, known, format, expanding); slip != "" {
			warn(slip)
		}
	}
	return warnings
}

// repeatedKey returns the warning for a key that occurs twice in a nested map.
func repeatedKey(line int, key string) lineWarning {
	return lineWarning{line: line, text: fmt.Sprintf("Key '%s' is repeated in its map; the last value applies", safetext.Truncate(key, 100))}
}

var (
	anyVariable   = regexp.MustCompile(`\$\{[A-Za-z_][A-Za-z0-9_]*(:-[^{}]*)?\}`)
	shellVariable = regexp.MustCompile(`^\$[A-Z_][A-Z0-9_]*(/|$)`)
)

const typographicQuotes = "“”„‘’‚«»"

// valueSlip describes the likely slip in the value of attribute a, or returns "". a is nil for an obsolete or unknown attribute.
// The description never quotes the value, which may contain a secret.
func valueSlip(text string, a *Attribute, format Format, expanding bool) string {
	path, isPath := text, a != nil && (a.Type == Path || strings.HasSuffix(a.Name, "File"))
	if a != nil && a.Hidden {
		if path, isPath = strings.CutPrefix(text, "file:"); !isPath && anyVariable.FindString(text) != text {
			return "" // any character is plausible in a password
		}
	}
	first, _ := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	unquoted := format != FormatJSON
	switch {
	case text == "":
	case !expanding && strings.Contains(text, "${") && anyVariable.MatchString(text):
		return "contains ${...}, which is taken literally; start qdrouterd with --expand-env to substitute environment variables"
	case isPath && (path == "~" || strings.HasPrefix(path, "~/")):
		return "starts with '~', which names a directory called ~ and not the home directory; write the full path"
	case isPath && shellVariable.MatchString(path):
		return "starts with $NAME, which is taken literally; write ${NAME} and start qdrouterd with --expand-env"
	case unquoted && (last == ',' || last == ';'):
		return fmt.Sprintf("ends with '%c', which is part of the value; remove it", last)
	case format == FormatConf && len(text) > 1 && first == '\'' && last == '\'':
		return "is in single quotes, which are part of the value; remove them"
	case strings.ContainsRune(typographicQuotes, first), strings.ContainsRune(typographicQuotes, last):
		return "has typographic quotes, which are part of the value; remove them"
	case unquoted && (strings.Contains(text, " //") || strings.Contains(text, " /*")):
		return "seems to include a comment, which is part of the value; comments start with '#'"
	case format == FormatConf && strings.ContainsAny(text, "\b\f\n\r\t"):
		return `contains a control character from an escape such as \n or \t; write \\ for a backslash`
	case isInvisible(first):
		return fmt.Sprintf("starts with the invisible character %U, which is part of the value; remove it", first)
	case isInvisible(last) && last != '\n': // a YAML block scalar ends with a newline
		return fmt.Sprintf("ends with the invisible character %U, which is part of the value; remove it", last)
	}
	return ""
}

func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }
