package configtext

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"gopkg.in/yaml.v3"
)

// A text is written without quotes only if every version of YAML reads it as text.
var (
	plainText = regexp.MustCompile(`^[A-Za-z/$][\w./$+-]*$`)
	yamlWord  = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false|null)$`)
)

// YAML returns the file as a map from each type to the list of its sections. The sections of one
// type must be adjacent.
func (f *File) YAML() ([]byte, error) {
	b := appendComments(nil, "", f.Comments)
	for i := range f.Sections {
		s := &f.Sections[i]
		if i == 0 || f.Sections[i-1].Type != s.Type {
			b = fmt.Appendf(b, "\n%s:\n", s.Type)
		}
		item, err := f.yamlItem(s)
		if err != nil {
			return nil, err
		}
		b = appendComments(b, "  ", s.Comments)
		for line := range bytes.Lines(item) {
			b = append(append(b, "  "...), line...)
		}
	}
	return b, nil
}

// yamlItem encodes one section as a list item. The encoder keeps a whole document in memory, at
// many times the size of its text.
func (f *File) yamlItem(s *Section) ([]byte, error) {
	section := &yaml.Node{Kind: yaml.MappingNode}
	for _, a := range s.Attributes {
		f, a := f.unwrap(a)
		value, err := f.yamlValue(s, a.Value)
		if err != nil {
			return nil, s.fault(a, err)
		}
		section.Content = append(section.Content, yamlText(a.Name), value)
	}
	var b bytes.Buffer
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	if err := encoder.Encode(&yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{section}}); err != nil {
		return nil, err
	}
	err := encoder.Close()
	return b.Bytes(), err
}

func (f *File) yamlValue(s *Section, value any) (*yaml.Node, error) {
	switch v := value.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}, nil
	case string:
		return yamlText(f.protect(s, v)), nil
	case float64:
		text, err := formatFloat(v)
		return &yaml.Node{Kind: yaml.ScalarNode, Value: text}, err
	case []any:
		list := &yaml.Node{Kind: yaml.SequenceNode}
		for _, item := range v {
			node, err := f.yamlValue(s, item)
			if err != nil {
				return nil, err
			}
			list.Content = append(list.Content, node)
		}
		return list, nil
	case map[string]any:
		entries := &yaml.Node{Kind: yaml.MappingNode}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			node, err := f.yamlValue(s, v[key])
			if err != nil {
				return nil, err
			}
			entries.Content = append(entries.Content, yamlText(key), node)
		}
		return entries, nil
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)}, nil
}

func yamlText(text string) *yaml.Node {
	node := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
	if !plainText.MatchString(text) || yamlWord.MatchString(text) {
		node.Style = yaml.DoubleQuotedStyle
	}
	return node
}
