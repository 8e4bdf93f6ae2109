package config

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"qdrouter/address"
)

// variableReference matches ${NAME} and ${NAME:-default} at the start of a text.
var variableReference = regexp.MustCompile(`^\$\{([A-Za-z_][A-Za-z0-9_]*)(:-[^{}]*)?\}`)

// expandSection substitutes environment variables in the values of a section. It runs after parsing, so a variable cannot add an
// attribute or a section. An attribute that fails is removed, so that its unexpanded value causes no second error.
func expandSection(s *section, lookup func(string) (string, bool)) (errs []*syntaxError) {
	kept := s.attrs[:0]
	for _, a := range s.attrs {
		var err error
		original := a.value
		a.value, err = mapStrings(a.value, func(text string) (string, error) {
			result, written, err := expand(text, s.name == "vhost", lookup)
			if a.name == "openProperties" && written != wholeText {
				a.unexpanded = original
			}
			if IsSecret(a.name) && written != wholeText {
				result, a.origin = expandedPassword(result, result[:written])
			}
			return result, err
		})
		if err != nil {
			errs = append(errs, &syntaxError{line: a.line, section: s.name, attr: a.name, text: err.Error()})
			s.addBroken(a.name)
			continue
		}
		kept = append(kept, a)
	}
	s.attrs = kept
	return errs
}

// Unexpanded returns an attribute as the file has it, if its value has a variable that may hold a secret, and otherwise nil.
// That applies to openProperties, in which some peers expect a key.
func (e *Entity) Unexpanded(name string) any { return e.unexpanded[name] }

// mapStrings returns a copy of a value, which may be a map or a list, with each string replaced by the result of f. It stops at
// the first error.
func mapStrings(value any, f func(string) (string, error)) (result any, err error) {
	switch v := value.(type) {
	case string:
		return f(v)
	case []any:
		v = slices.Clone(v)
		value = v
		for i := range v {
			if v[i], err = mapStrings(v[i], f); err != nil {
				return nil, err
			}
		}
	case map[string]any:
		v = maps.Clone(v)
		value = v
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if v[key], err = mapStrings(v[key], f); err != nil {
				return nil, err
			}
		}
	}
	return value, nil
}

// A passwordOrigin says where the setting of a password comes from.
type passwordOrigin uint8

const (
	asWritten        passwordOrigin = iota
	fromVariable                    // in whole or in part
	fileFromVariable                // the variable has the form file:PATH, and is text while there is no such file
)

// expandedPassword returns the setting for a password that contains a variable's value. A prefix keeps its meaning if it is within
// written, the part before that value. In the value, only file: can, which [Entity.Password] decides.
func expandedPassword(password, written string) (string, passwordOrigin) {
	if strings.HasPrefix(password, "file:") && written == "" {
		return password, fileFromVariable
	}
	prefixes := []string{"env:", "file:", "pass:", "literal:"}
	hasPrefix := func(text string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
	}
	if password == Mask || (hasPrefix(password) && !hasPrefix(written)) {
		return "pass:" + password, fromVariable
	}
	return password, fromVariable
}

// wholeText says that no part of a text comes from a variable.
const wholeText = -1

// expand substitutes the variables in text, but not in their values. In a vhost, ${user} belongs to the policy. Errors quote only
// the name of a variable, because the text may be a password. written is the offset in result of the first value of a variable, or
// wholeText; a default is written in the file.
func expand(text string, inVhost bool, lookup func(string) (string, bool)) (result string, written int, err error) {
	var b strings.Builder
	written = wholeText
	for {
		i := strings.Index(text, "${")
		if i < 0 {
			return b.String() + text, written, nil
		}
		if before, escaped := strings.CutSuffix(text[:i], "$"); escaped {
			b.WriteString(before + "${")
			text = text[i+len("${"):]
			continue
		}
		m := variableReference.FindStringSubmatch(text[i:])
		if m == nil {
			return "", wholeText, errors.New(`"${" starts neither ${NAME} nor ${NAME:-default}; write "$${" for the characters themselves`)
		}
		value, set := lookup(m[1])
		switch fallback, hasFallback := strings.CutPrefix(m[2], ":-"); {
		case inVhost && m[0] == address.UserToken:
			value = m[0]
		case value == "" && hasFallback:
			value = fallback
		case !set:
			return "", wholeText, fmt.Errorf("the environment variable %s is not set; set it, or write ${%[1]s:-default}", m[1])
		case !utf8.ValidString(value):
			return "", wholeText, fmt.Errorf("the environment variable %s is not valid UTF-8", m[1])
		case written == wholeText:
			written = b.Len() + i
		}
		b.WriteString(text[:i] + value)
		text = text[i+len(m[0]):]
	}
}
