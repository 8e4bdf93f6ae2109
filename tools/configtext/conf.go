package configtext

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"

	"qdrouter/internal/base/safetext"
)

const confIndent = "    "

var (
	errEmpty = errors.New("the conf format has no empty values; use --format yaml")
	errList  = errors.New("the conf format has no lists; use --format yaml")
)

// Conf returns the file in the conf format. It fails for a value that only YAML can express.
func (f *File) Conf() ([]byte, error) {
	b := appendComments(nil, "", f.Comments)
	for i := range f.Sections {
		s := &f.Sections[i]
		b = appendComments(append(b, '\n'), "", s.Comments)
		b = fmt.Appendf(b, "%s {\n", s.Type)
		for _, a := range s.Attributes {
			f, a := f.unwrap(a)
			value, err := f.confValue(s, a)
			if err != nil {
				return nil, s.fault(a, err)
			}
			b = fmt.Appendf(b, "%s%s: %s\n", confIndent, a.Name, value)
		}
		b = append(b, "}\n"...)
	}
	return b, nil
}

func (f *File) confValue(s *Section, a Attribute) (string, error) {
	switch v := a.Value.(type) {
	case string:
		if v == "" {
			return "", errEmpty
		}
		return confText(s.Type, a.Name, f.protect(s, v)), nil
	case bool:
		if v {
			return "yes", nil
		}
		return "no", nil
	case []any:
		return "", errList
	}
	return f.jsonValue(s, a.Value, confIndent)
}

// confText returns a text as the inside of a JSON string (CFG B7), with escapes for the characters
// that the reader would drop or take for syntax.
func confText(section, attribute, text string) string {
	endsAtSpace := attribute == "pattern" || attribute == "bindingKey" || attribute == "hostname" // CFG B6
	return escape(text, func(i int, r rune) bool {
		switch r {
		case ' ':
			return endsAtSpace || i == 0 || i == len(text)-1
		case '{':
			return i == 0
		case '#':
			startsComment := section != "subscription" || i == 0 || text[i-1] == ' '
			return startsComment && !endsAtSpace
		}
		return false
	})
}

// escape returns the inside of a JSON string, in which invisible characters are escaped too, as
// are those that isSyntax selects by their offset.
func escape(text string, isSyntax func(i int, r rune) bool) string {
	var b strings.Builder
	for i, r := range text {
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case r == '\n':
			b.WriteString(`\n`)
		case isSyntax(i, r) || (r != ' ' && (unicode.IsSpace(r) || unicode.IsControl(r) || safetext.Invisible(r))):
			for _, unit := range utf16.AppendRune(nil, r) {
				fmt.Fprintf(&b, `\u%04x`, unit)
			}
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

func jsonString(text string) string {
	return `"` + escape(text, func(int, rune) bool { return false }) + `"`
}

// jsonValue returns a value as JSON (CFG B9), with a line for each entry of a map.
func (f *File) jsonValue(s *Section, value any, indent string) (string, error) {
	var parts []string
	switch v := value.(type) {
	case nil:
		return "null", nil
	case string:
		return jsonString(f.protect(s, v)), nil
	case float64:
		return formatFloat(v)
	case []any:
		for _, item := range v {
			text, err := f.jsonValue(s, item, indent)
			if err != nil {
				return "", err
			}
			parts = append(parts, text)
		}
		return "[" + strings.Join(parts, ", ") + "]", nil
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			text, err := f.jsonValue(s, v[key], indent+confIndent)
			if err != nil {
				return "", err
			}
			parts = append(parts, "\n"+indent+confIndent+jsonString(key)+": "+text)
		}
		return "{" + strings.Join(parts, ",") + "\n" + indent + "}", nil
	}
	return fmt.Sprint(value), nil
}
