package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"gopkg.in/yaml.v3"
)

// Aliases may expand a file to maxYAMLNodes nodes plus yamlNodesPerByte for each of its bytes. A file without aliases always
// has fewer.
const (
	maxYAMLNodes     = 200_000
	yamlNodesPerByte = 2
)

// readYAML reads the YAML format: a list of maps with one key, which is the name of
// a section, or one map from such names to a section or a list of sections.
func readYAML(text string) ([]*section, *syntaxError) {
	sections, err := readYAMLSections(text)
	if err == nil {
		return sections, nil
	}
	if m := oddSpaceAfterKey.FindStringSubmatchIndex(text); m != nil {
		space, _ := utf8.DecodeRuneInString(text[m[2]:])
		hint := fmt.Sprintf(" (line %d has the character %U after a colon: replace it by an ordinary space)", 1+strings.Count(text[:m[2]], "\n"), space)
		if err.text += hint; err.plain != "" {
			err.plain += hint
		}
	}
	return sections, err
}

// oddSpaceAfterKey finds a key that YAML reads as text, because a character that only looks like a space follows its colon.
var oddSpaceAfterKey = regexp.MustCompile(`(?m)^[ -]*[\w-]+:([^\P{Zs} ])`)

func readYAMLSections(text string) ([]*section, *syntaxError) {
	var doc yaml.Node
	dec := yaml.NewDecoder(strings.NewReader(text))
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, yamlError(err)
	}
	for {
		var next yaml.Node
		err := dec.Decode(&next)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, yamlError(err)
		}
		if !isNull(next.Content[0]) { // a "---" at the end starts an empty document
			return nil, &syntaxError{line: next.Line, text: "the file contains more than one YAML document"}
		}
	}
	r := &yamlReader{limit: maxYAMLNodes + yamlNodesPerByte*len(text)}
	err := r.readFile(doc.Content[0])
	return r.sections, err
}

var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// yamlError converts an error of the YAML parser, extracting the line number from its text.
func yamlError(err error) *syntaxError {
	text := err.Error()
	m := yamlLine.FindStringSubmatch(text)
	if m == nil {
		return &syntaxError{text: text}
	}
	line, _ := strconv.Atoi(m[1])
	e := &syntaxError{line: line, text: strings.TrimPrefix(text, m[0])}
	if e.text == "found character that cannot start any token" {
		e.plain = e.text + " (indent with spaces, not tabs, and quote a value that starts with @, ` or %)"
	}
	return e
}

type yamlReader struct {
	nodes    int // nodes visited so far; an aliased node counts once per use
	limit    int // maximum value of nodes
	sections []*section
}

// visit counts a node against the limits and resolves it if it is an alias.
func (r *yamlReader) visit(n *yaml.Node, depth int) (*yaml.Node, *syntaxError) {
	if r.nodes++; r.nodes > r.limit {
		return nil, r.errExpansion(n)
	}
	if depth > maxNesting {
		return nil, &syntaxError{line: n.Line, text: fmt.Sprintf("more than %d levels of nesting", maxNesting)}
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return n, nil
}

func (r *yamlReader) errExpansion(n *yaml.Node) *syntaxError {
	return &syntaxError{line: n.Line, text: fmt.Sprintf("the aliases expand the file to more than %d values", r.limit)}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func (r *yamlReader) readFile(top *yaml.Node) *syntaxError {
	switch {
	case isNull(top):
		return nil
	case top.Kind == yaml.SequenceNode:
		for _, item := range top.Content {
			item, err := r.visit(item, 1)
			if err != nil {
				return err
			}
			if item.Kind != yaml.MappingNode || len(item.Content) != 2 {
				return &syntaxError{line: item.Line, text: "each item of the list must be a map with one key, the name of the section"}
			}
			if err := r.readSection(item.Content[0], item.Content[1], item.Line); err != nil {
				return err
			}
		}
		return nil
	case top.Kind == yaml.MappingNode:
		for i := 0; i < len(top.Content); i += 2 {
			name := top.Content[i]
			value, err := r.visit(top.Content[i+1], 1)
			if err != nil {
				return err
			}
			if value.Kind != yaml.SequenceNode {
				if err := r.readSection(name, value, name.Line); err != nil {
					return err
				}
				continue
			}
			for _, item := range value.Content {
				if err := r.readSection(name, item, item.Line); err != nil {
					return err
				}
			}
		}
		return nil
	}
	return &syntaxError{line: top.Line, text: "the file must be a list or a map of sections"}
}

// mapEntries returns the keys and values of a map, alternating. Entries from a merge key (<<) come first, so that the map's own
// entries override them.
func (r *yamlReader) mapEntries(n *yaml.Node, depth int) (list []*yaml.Node, err *syntaxError) {
	var own []*yaml.Node
	for i := 0; i < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if key.ShortTag() != "!!merge" {
			own = append(own, key, value)
			continue
		}
		if value, err = r.visit(value, depth); err != nil {
			return nil, err
		}
		from := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			from = value.Content
		}
		for _, m := range slices.Backward(from) { // the first map in the list takes precedence
			if m, err = r.visit(m, depth+1); err != nil {
				return nil, err
			}
			if m.Kind != yaml.MappingNode {
				return nil, &syntaxError{line: key.Line, text: "a merge key (<<) needs a map or a list of maps"}
			}
			more, err := r.mapEntries(m, depth+1)
			if err != nil {
				return nil, err
			}
			if r.nodes += len(more); r.nodes > r.limit {
				return nil, r.errExpansion(key)
			}
			list = append(list, more...)
		}
	}
	return append(list, own...), nil
}

// ownNodes returns the number of keys and values of a map that do not come from a merge key.
func ownNodes(n *yaml.Node) (count int) {
	for i := 0; i < len(n.Content); i += 2 {
		if n.Content[i].ShortTag() != "!!merge" {
			count += 2
		}
	}
	return count
}

// readSection reads one section; a missing value is a section without attributes.
func (r *yamlReader) readSection(name, value *yaml.Node, line int) *syntaxError {
	value, err := r.visit(value, 2)
	if err != nil {
		return err
	}
	if name.Kind != yaml.ScalarNode {
		return &syntaxError{line: name.Line, text: "the name of a section must be text"}
	}
	s := &section{name: camelCase(name.Value), line: line}
	r.sections = append(r.sections, s)
	if isNull(value) {
		return nil
	}
	if value.Kind != yaml.MappingNode {
		return &syntaxError{line: value.Line, section: s.name, text: "a section must be a map from attributes to values"}
	}
	content, err := r.mapEntries(value, 3)
	if err != nil {
		return err
	}
	merged := len(content) - ownNodes(value)
	for i := 0; i < len(content); i += 2 {
		key := content[i]
		if key.Kind != yaml.ScalarNode {
			return &syntaxError{line: key.Line, section: s.name, text: "the name of an attribute must be text"}
		}
		v, err := r.visit(content[i+1], 3)
		if err != nil {
			return err
		}
		a := attr{name: camelCase(key.Value), line: key.Line, merged: i < merged}
		switch {
		case isNull(v):
			a.empty = v.Value == ""
		case v.Kind == yaml.ScalarNode:
			// Keep the text and let the schema convert it. Then "no" can be either a boolean or a value of stripAnnotations, and
			// 010 stays as it was written.
			a.value = v.Value
		default:
			if a.value, err = r.readValue(v, 3); err != nil {
				return err
			}
			if items, ok := a.value.([]any); ok {
				keepItemTexts(items, v)
			}
		}
		s.attrs = append(s.attrs, a)
	}
	return nil
}

// keepItemTexts replaces the scalar items of a list attribute with their text, so that a name such as 007 stays as it was written.
func keepItemTexts(items []any, list *yaml.Node) {
	for i, n := range list.Content {
		if n = cmp.Or(n.Alias, n); n.Kind == yaml.ScalarNode && !isNull(n) {
			items[i] = n.Value
		}
	}
}

// readValue converts a nested node to a Go value, using YAML's own types.
func (r *yamlReader) readValue(n *yaml.Node, depth int) (any, *syntaxError) {
	n, err := r.visit(n, depth)
	if err != nil {
		return nil, err
	}
	switch n.Kind {
	case yaml.MappingNode:
		content, err := r.mapEntries(n, depth)
		if err != nil {
			return nil, err
		}
		m := make(map[string]any, len(content)/2)
		merged, own := len(content)-ownNodes(n), map[string]bool{}
		for i := 0; i < len(content); i += 2 {
			key := content[i]
			if key.Kind != yaml.ScalarNode {
				return nil, &syntaxError{line: key.Line, text: "a key must be text"}
			}
			v, err := r.readValue(content[i+1], depth+1)
			if err != nil {
				return nil, err
			}
			if own[key.Value] {
				s := r.sections[len(r.sections)-1]
				s.repeatedKeys = append(s.repeatedKeys, repeatedKey(key.Line, key.Value))
			}
			m[key.Value], own[key.Value] = v, i >= merged
		}
		return m, nil
	case yaml.SequenceNode:
		list := make([]any, len(n.Content))
		for i, item := range n.Content {
			v, err := r.readValue(item, depth+1)
			if err != nil {
				return nil, err
			}
			list[i] = v
		}
		return list, nil
	}
	var v any
	if err := n.Decode(&v); err != nil {
		return nil, yamlError(err)
	}
	switch v := v.(type) {
	case nil, bool, string, int64:
		return v, nil
	case int:
		return int64(v), nil
	case float64:
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			return v, nil
		}
	}
	return n.Value, nil // timestamps, binary data, NaN and infinity stay as written
}
