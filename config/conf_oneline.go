package config

import (
	"regexp"
	"strings"
)

var (
	oneLineStart = regexp.MustCompile(`^([\pL\pN_-]+)[ \t]*\{`)
	// laterAttribute matches what may be the start of another attribute inside a value.
	laterAttribute = regexp.MustCompile(`(,[ \t]*|[ \t]+)([\pL\pN_-]+)[ \t]*:[ \t]`)
	inlineMapLine  = regexp.MustCompile(`^([\pL\pN_-]+)[ \t]*:[ \t]*(\{.*)$`)
)

// readOneLineSection reads a line such as "address { prefix: orders; waypoint: yes }". It reports false if the line has another
// form.
func (r *confReader) readOneLineSection(line string) bool {
	m := oneLineStart.FindStringSubmatch(line)
	if m == nil {
		return false
	}
	items, rest, closed := splitItems(line[len(m[0]):])
	if !closed || stripComment(rest) != "" {
		return false
	}
	s := &section{name: camelCase(m[1]), line: r.next}
	r.sections = append(r.sections, s)
	for _, item := range items {
		r.readOneLineItem(s, strings.TrimSpace(item))
	}
	return true
}

// splitItems splits text at semicolons, up to the brace that closes the section. Inner braces, as in ${NAME} or a JSON map, are
// kept together.
func splitItems(text string) (items []string, rest string, closed bool) {
	depth, start, inString := 0, 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case inString && c == '\\':
			i++
		case c == '"' && depth > 0:
			inString = !inString
		case inString:
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == '}':
			return append(items, text[start:i]), text[i+1:], true
		case c == ';' && depth == 0:
			items, start = append(items, text[start:i]), i+1
		}
	}
	return nil, "", false
}

// readOneLineItem reads the text between two semicolons. A value may contain commas and spaces, so another attribute's name after
// one of them is refused rather than guessed at.
func (r *confReader) readOneLineItem(s *section, item string) {
	if item == "" {
		return
	}
	key := camelCase(keyOf(item))
	if t := anyTypeBySection(s.name); t != nil && !inlineMapLine.MatchString(item) {
		_, value, _ := strings.Cut(item, ":")
		for _, m := range laterAttribute.FindAllStringSubmatch(strings.TrimSpace(value), -1) {
			if later := camelCase(m[2]); t.Lookup(later) != nil {
				r.errorf(r.next, later, `write ";" before this attribute: it separates the attributes of a one-line section`)
				s.addBroken(key)
				s.addBroken(later)
				return
			}
		}
	}
	if _, value, ok := r.readAttribute(item, false); ok {
		s.add(key, value, r.next)
	} else {
		s.addBroken(key)
	}
}

// readInlineMap reads a JSON map that starts and ends on the current line.
func (r *confReader) readInlineMap(key, text string) (any, bool) {
	j := &jsonReader{text: text, line: r.next, lax: true}
	value, err := j.readValue(1)
	if err == nil && j.peek() != 0 {
		err = j.unexpected("the end of the line")
	}
	if err != nil {
		r.errorf(r.next, key, "%s", err.text)
		return nil, false
	}
	r.warnings = append(r.warnings, j.repeatedKeys...)
	return value, true
}
