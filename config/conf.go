package config

import (
	"fmt"
	"regexp"
	"strings"

	"qdrouter/internal/base/safetext"
)

// The forms of a line in the conf format (CFG B3, B4, B9), after comments and surrounding white space are removed.
var (
	sectionLine   = regexp.MustCompile(`^([\pL\pN_-]+)[ \t]*\{$`)
	mapLine       = regexp.MustCompile(`^(\$*[\pL\pN_-]+)[ \t]*:[ \t]*\{$`)
	itemLine      = regexp.MustCompile(`^([\pL\pN_-]+)[ \t]*:[ \t]*([^ \t{].*)$`)
	emptyLine     = regexp.MustCompile(`^([\pL\pN_-]+)[ \t]*:$`)
	spacedComment = regexp.MustCompile(`[ \t]+#.*$`)
	quotedLine    = regexp.MustCompile(`^"[^"]*"[ \t]*:[ \t]*[^ \t{]`)
)

// endsWithBrace reports whether a line can open a section or a map. It is a cheap filter before the regular expressions, because a
// file may have a hundred thousand lines.
func endsWithBrace(line string) bool { return strings.HasSuffix(line, "{") }

// keyOf returns the text before the first colon of a line.
func keyOf(line string) string {
	key, _, _ := strings.Cut(line, ":")
	return strings.TrimRight(key, " \t")
}

// hashKeys are the keys, as written, whose values may contain # and end at the first space or tab (CFG B6).
var hashKeys = map[string]bool{"pattern": true, "bindingKey": true, "hostname": true}

// jsonKeys are the keys, in camel case, whose values are JSON (CFG B9). 1.19 recognizes only this spelling, and accepts JSON under
// open-properties with a warning (CFG B11).
var jsonKeys = map[string]bool{"groups": true, "openProperties": true, "requiredClaims": true}

// A confReader parses the conf format line by line. It continues after an error, so that all errors are reported.
type confReader struct {
	text  string
	lines []string
	next  int // index of the next line, which is also the 1-based number of the current line
	start int // where the next line starts in text

	current, previous string // the latest results of nextLine, except the continuations of a secret

	sections []*section
	warnings []lineWarning
	errors   []*syntaxError

	incomplete bool // a section may be missing, because its opening line was not understood
}

// readConf reads the conf format (CFG B2 to B11).
func readConf(text string) *confReader {
	r := &confReader{text: text, lines: strings.Split(text, "\n")}
	r.readFile()
	return r
}

// LinesOf returns the first and the last line of the first section of that name in a valid text of the conf format.
// Lines count from 1, and both are 0 if there is no such section.
func LinesOf(text, name string) (first, last int) {
	for _, s := range readConf(text).sections {
		if s.name == name {
			return s.line, max(s.line, s.end)
		}
	}
	return 0, 0
}

// currentSection is the section being read, or nil.
func (r *confReader) currentSection() *section {
	if len(r.sections) == 0 {
		return nil
	}
	return r.sections[len(r.sections)-1]
}

func (r *confReader) errorf(line int, attr, format string, args ...any) {
	err := &syntaxError{line: line, attr: attr, text: fmt.Sprintf(format, args...)}
	if s := r.currentSection(); s != nil && attr != "" {
		err.section = s.name
	}
	r.errors = append(r.errors, err)
}

// secretLine matches a line that contains a password, even if the line is malformed.
var secretLine = regexp.MustCompile(`(?i)^(.*?password[^ \t:=]*[ \t]*[:=]?[ \t]*).*$`)

// leadingName is the attribute name at the start of a line, with the separator after it.
var leadingName = regexp.MustCompile(`^([\w-]+)[ \t]*([:=]?)[ \t]*`)

// redactLine masks the secrets in a line of the file, and the value of an unknown attribute, so that
// the line can appear in a message.
func redactLine(line string) string {
	if m := leadingName.FindStringSubmatch(line); m != nil {
		isUnknown := m[2] != "" && line != m[0]+"{" && !IsAttributeName(camelCase(m[1]))
		if isUnknown || safetext.IsSecretName(m[1]) {
			return m[0] + Mask
		}
	}
	return safetext.Redact(secretLine.ReplaceAllString(line, "${1}"+Mask))
}

// invalidLine reports a line that matches none of the forms (CFG B11). After a secret, it may be the rest of that.
func (r *confReader) invalidLine(line, why string) {
	if redactLine(r.previous) != r.previous {
		line, r.current = Mask, r.previous
	}
	r.warnInvalid(line)
	r.errorf(r.next, "", "%s: %s", why, redactLine(line))
}

func (r *confReader) warnInvalid(line string) {
	r.warnings = append(r.warnings, lineWarning{line: r.next, text: fmt.Sprintf("Invalid config file syntax (line %d):\n>>> %s", r.next, redactLine(line))})
}

// nextLine returns the next line that is neither blank nor a comment, trimmed (CFG B2).
func (r *confReader) nextLine() (string, bool) {
	for r.next < len(r.lines) {
		line := r.lines[r.next]
		r.start += len(line) + 1
		r.next++
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			r.previous, r.current = r.current, line
			return line, true
		}
	}
	return "", false
}

// unreadLine makes nextLine return the current line again.
func (r *confReader) unreadLine() {
	r.next--
	r.start -= len(r.lines[r.next]) + 1
}

// stripComment cuts a line at the first #, even inside a value (CFG B5).
func stripComment(line string) string {
	line, _, _ = strings.Cut(line, "#")
	return strings.TrimSpace(line)
}

// readFile reads the top level of the file, which is a list of sections.
func (r *confReader) readFile() {
	skipping := false // after an error, until the next section or closing brace
	for {
		full, ok := r.nextLine()
		if !ok {
			return
		}
		line := stripComment(full)
		m := sectionLine.FindStringSubmatch(line)
		switch {
		case m != nil:
			skipping = false
			r.readSection(m[1])
		case r.readOneLineSection(full):
			skipping = false
		case line == "}" && skipping:
			skipping = false
		case line == "}":
			r.errorf(r.next, "", `unmatched "}"`)
		case skipping:
		case itemLine.MatchString(line), mapLine.MatchString(line):
			skipping, r.incomplete = true, true
			r.errorf(r.next, "", "attribute outside of a section: %s", redactLine(full))
		default:
			skipping, r.incomplete = true, true
			r.invalidLine(full, `expected "NAME {" or "}"`)
			r.adviseOnFormat(line)
		}
	}
}

// yamlStart matches the usual first lines of a YAML file.
var yamlStart = regexp.MustCompile(`^(---|- +[\w-]+:.*|[\w-]+:)$`)

// adviseOnFormat adds advice to the error for the first line of a file, if the file seems to be in another format.
func (r *confReader) adviseOnFormat(line string) {
	switch {
	case len(r.sections) > 0 || len(r.errors) > 1:
	case yamlStart.MatchString(line):
		r.advise("if this is YAML, the file name must end in .yaml or .yml")
	case strings.HasPrefix(line, "["):
		r.advise("if this is JSON, the file name must end in .json")
	}
}

// advise appends advice to the newest error. 1.19's wording of the error stays as it is.
func (r *confReader) advise(advice string) {
	err := r.errors[len(r.errors)-1]
	err.plain = err.text + " (" + advice + ")"
}

// readSection reads the attributes of a section up to its closing brace.
func (r *confReader) readSection(name string) {
	s := &section{name: camelCase(name), line: r.next}
	r.sections = append(r.sections, s)
	for {
		full, ok := r.nextLine()
		if !ok {
			r.errorf(s.line, "", `section %q has no closing "}"`, name)
			return
		}
		line := stripComment(full)
		switch {
		case line == "}":
			s.end = r.next
			return
		case endsWithBrace(line) && sectionLine.MatchString(line):
			r.errorf(r.next, "", `section inside of section %q of line %d, which has no closing "}": %s`, name, s.line, full)
			r.unreadLine()
			return
		case full[0] == '"' && quotedLine.MatchString(full):
			r.readQuotedAttribute(s, full)
		default:
			at := r.next
			if key, value, ok := r.readAttribute(full, false); ok {
				s.add(camelCase(key), value, at)
			} else {
				s.addBroken(camelCase(key))
			}
		}
	}
}

// readQuotedAttribute reads a line such as "id": "A", which 1.19 accepts with a warning (CFG B11).
func (r *confReader) readQuotedAttribute(s *section, line string) {
	j := &jsonReader{text: line + "}", line: r.next, lax: true}
	err := j.readMembers(1, func(key string, at int, v any) { s.add(camelCase(key), v, at) })
	if err == nil && j.peek() != 0 {
		err = j.unexpected("the end of the line")
	}
	if err != nil {
		r.invalidLine(line, err.text)
		return
	}
	r.warnInvalid(line)
}

// readAttribute reads the attribute that starts on the current line. Inside groups written without quotes, the value may be absent
// and a trailing comma is dropped (CFG B10). If ok is false, the error has been recorded and key may still be set.
func (r *confReader) readAttribute(full string, unquoted bool) (key string, value any, ok bool) {
	if hashKeys[keyOf(full)] {
		if m := itemLine.FindStringSubmatch(full); m != nil {
			raw := m[2]
			if end := strings.IndexAny(raw, " \t"); end >= 0 {
				raw = raw[:end]
			}
			return r.decodeScalar(m[1], raw, unquoted)
		}
	}
	line := stripComment(full)
	if s := r.currentSection(); s != nil && s.name == "subscription" { // its values have wildcards and selectors
		line = spacedComment.ReplaceAllString(full, "")
	}
	if !unquoted && strings.HasSuffix(line, "}") {
		if m := inlineMapLine.FindStringSubmatch(full); m != nil && jsonKeys[camelCase(m[1])] {
			value, ok := r.readInlineMap(m[1], m[2])
			return m[1], value, ok
		}
	}
	if endsWithBrace(line) && mapLine.MatchString(line) {
		key := keyOf(line)
		if !unquoted && (key == "openProperties" || (jsonKeys[camelCase(key)] && r.jsonAhead())) {
			value, ok := r.readJSONMap(key)
			return key, value, ok
		}
		return key, r.readMap(key, unquoted || camelCase(key) == "groups", 1), true
	}
	if m := itemLine.FindStringSubmatch(line); m != nil {
		if n := len(line); n < len(full) && full[n] == '#' {
			r.warnings = append(r.warnings, lineWarning{line: r.next, text: fmt.Sprintf("Value of attribute '%s' is cut at '#'", m[1])})
		}
		return r.decodeScalar(m[1], m[2], unquoted)
	}
	if m := emptyLine.FindStringSubmatch(line); m != nil {
		if unquoted {
			return m[1], "", true
		}
		r.invalidLine(full, "attribute without a value")
		return m[1], nil, false
	}
	r.invalidLine(full, `expected "KEY: VALUE", "KEY: {" or "}"`)
	return "", nil, false
}

// decodeScalar decodes a value (CFG B7).
func (r *confReader) decodeScalar(key, raw string, unquoted bool) (string, any, bool) {
	if unquoted {
		raw = strings.TrimSpace(strings.TrimSuffix(raw, ","))
	}
	value, err := unescape(raw)
	if err != nil {
		r.errorf(r.next, key, "%v", err)
		if quoted := strings.TrimRight(raw, ",;"); len(quoted) > 1 && quoted[0] == '"' && quoted[len(quoted)-1] == '"' {
			r.errors[len(r.errors)-1].plain = "values are written without quotes; remove them"
		}
		return key, nil, false
	}
	return key, value, true
}

// readMap reads the entries of a map up to its closing brace.
func (r *confReader) readMap(name string, unquoted bool, depth int) map[string]any {
	start := r.next
	m := map[string]any{}
	set := func(key string, line int, value any) {
		if _, ok := m[key]; ok {
			r.warnings = append(r.warnings, repeatedKey(line, key))
		}
		m[key] = value
	}
	for {
		full, ok := r.nextLine()
		if !ok {
			r.errorf(start, "", `map %q has no closing "}"`, name)
			return m
		}
		line := stripComment(full)
		if line == "}" || (unquoted && line == "},") {
			return m
		}
		at := r.next
		if sub := mapLine.FindStringSubmatch(line); sub != nil {
			if depth == maxNesting {
				r.errorf(r.next, "", "more than %d levels of nesting", maxNesting)
			} else {
				set(sub[1], at, r.readMap(sub[1], unquoted, depth+1))
			}
		} else if key, value, ok := r.readAttribute(full, unquoted); ok {
			set(key, at, value)
		}
	}
}

// jsonAhead reports whether the block that follows is JSON: its first line starts
// with a quote or a closing brace (CFG B10).
func (r *confReader) jsonAhead() bool {
	here := *r
	line, ok := r.nextLine()
	*r = here
	return !ok || line[0] == '"' || line[0] == '}'
}

// readJSONMap reads a JSON map whose opening brace ends the current line (CFG B9).
func (r *confReader) readJSONMap(key string) (map[string]any, bool) {
	start := r.next
	j := &jsonReader{text: r.text, pos: r.start, line: r.next + 1, lax: true}
	m := map[string]any{}
	if err := j.readMembers(1, j.setMember(m)); err != nil {
		r.errorf(err.line, key, "%s", err.text)
		r.skipJSON()
		return nil, false
	}
	r.warnings = append(r.warnings, j.repeatedKeys...)
	for r.next < j.line {
		r.start += len(r.lines[r.next]) + 1
		r.next++
	}
	rest, _, _ := strings.Cut(j.text[j.pos:], "\n")
	rest = strings.TrimSpace(strings.TrimPrefix(stripComment(rest), ","))
	if rest != "" {
		r.errorf(r.next, key, `unexpected text after the "}" that closes the map of line %d: %s`, start, rest)
		return nil, false
	}
	return m, true
}

// skipJSON skips a malformed JSON block, up to its matching closing brace or, if there is none, to the next section.
func (r *confReader) skipJSON() {
	for depth := 1; depth > 0; {
		line, ok := r.nextLine()
		if !ok {
			return
		}
		if sectionLine.MatchString(stripComment(line)) {
			r.unreadLine()
			return
		}
		inString := false
		for i := 0; i < len(line); i++ {
			switch c := line[i]; {
			case c == '\\' && inString:
				i++
			case c == '"':
				inString = !inString
			case c == '{' && !inString:
				depth++
			case c == '}' && !inString:
				depth--
			}
		}
	}
}
