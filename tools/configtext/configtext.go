// Package configtext writes sections as a configuration file, in the conf format or in YAML. It is
// the inverse of the readers in package config: they read each value back as it was given. It knows
// only the syntax, so it can also write the attributes of a later release.
package configtext

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/base/safetext"
)

// A File is the content of a configuration file.
type File struct {
	Comments []string // the lines at the top
	Sections []Section

	// ExpandsEnv says that the file will be read with --expand-env, so "${" is written as "$${".
	ExpandsEnv bool
}

// A Section is one section, with the lines of comment that precede it.
type Section struct {
	Type       string
	Comments   []string
	Attributes []Attribute
}

// An Attribute has a string, bool, int64, float64, []any or map[string]any. A list or map may also
// contain nil.
type Attribute struct {
	Name  string
	Value any
}

// WithVariables wraps an attribute's value that is already written for --expand-env.
type WithVariables struct{ Value any }

// unwrap returns the file whose settings apply to an attribute, and the attribute without a wrapper.
func (f *File) unwrap(a Attribute) (*File, Attribute) {
	if v, ok := a.Value.(WithVariables); ok {
		return &File{}, Attribute{a.Name, v.Value}
	}
	return f, a
}

// fault returns the error for an attribute that a format cannot express.
func (s *Section) fault(a Attribute, reason error) error {
	label := s.Type
	if name, ok := s.Attributes[0].Value.(string); ok && name != "" {
		label += " '" + safetext.Truncate(name, 100) + "'"
	}
	return fmt.Errorf("cannot write the attribute %s of %s: %w", a.Name, label, reason)
}

// appendComments escapes control characters, so that no name in a comment can end it.
func appendComments(b []byte, indent string, lines []string) []byte {
	for _, line := range lines {
		b = fmt.Appendf(b, "%s# %s\n", indent, safetext.Escape(line))
	}
	return b
}

// protect returns how a text of a section is written so that --expand-env leaves it as it is.
func (f *File) protect(s *Section, text string) string {
	if !f.ExpandsEnv {
		return text
	}
	if s.Type == "vhost" && strings.Count(text, "${") == strings.Count(text, address.UserToken) && !strings.Contains(text, "$${") {
		return text // --expand-env leaves this token to the policy
	}
	return strings.ReplaceAll(text, "${", "$${")
}

// formatFloat returns a number in a form that is not read back as an integer.
func formatFloat(v float64) (string, error) {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return "", fmt.Errorf("a configuration file cannot contain the number %v", v)
	}
	text := strconv.FormatFloat(v, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text, nil
}
