package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxNesting bounds the depth of maps and lists in a file. Nothing in the schema
// needs more than three.
const maxNesting = 64

// A syntaxError is a parse error at one line of a file.
type syntaxError struct {
	line    int
	section string // enclosing section, if known
	attr    string
	text    string
	plain   string // see Problem.Plain
}

func (e *syntaxError) Error() string { return e.text }

// A jsonReader parses JSON text and tracks the line number.
//
// Lax mode is for the JSON blocks inside the conf format (CFG B9). It treats a comment from # to the end of the line as white
// space, and allows a trailing comma before a closing bracket.
type jsonReader struct {
	text string
	pos  int // offset of the next byte
	line int // line that contains pos, starting at 1
	lax  bool

	repeatedKeys []lineWarning // found so far in nested maps
}

// setMember returns a function for readMembers that fills m.
func (r *jsonReader) setMember(m map[string]any) func(key string, line int, v any) {
	return func(key string, line int, v any) {
		if _, ok := m[key]; ok {
			r.repeatedKeys = append(r.repeatedKeys, repeatedKey(line, key))
		}
		m[key] = v
	}
}

func (r *jsonReader) errorf(format string, args ...any) *syntaxError {
	return &syntaxError{line: r.line, text: fmt.Sprintf(format, args...)}
}

// peek skips white space and returns the next byte, or 0 at the end.
func (r *jsonReader) peek() byte {
	for r.pos < len(r.text) {
		switch c := r.text[r.pos]; {
		case c == '\n':
			r.line++
			r.pos++
		case c == ' ', c == '\t', c == '\r':
			r.pos++
		case c == '#' && r.lax:
			end := strings.IndexByte(r.text[r.pos:], '\n')
			if end < 0 {
				end = len(r.text) - r.pos
			}
			r.pos += end
		default:
			return c
		}
	}
	return 0
}

// unexpected returns an error that says what was expected and what was found.
func (r *jsonReader) unexpected(want string) *syntaxError {
	if r.peek() == 0 {
		return r.errorf("expected %s, found the end of the text", want)
	}
	c, _ := utf8.DecodeRuneInString(r.text[r.pos:])
	return r.errorf("expected %s, found %q", want, c)
}

func (r *jsonReader) expect(c byte, want string) *syntaxError {
	if r.peek() != c {
		return r.unexpected(want)
	}
	r.pos++
	return nil
}

// readValue reads one value: nil, bool, int64, float64, string, []any or
// map[string]any.
func (r *jsonReader) readValue(depth int) (any, *syntaxError) {
	if depth > maxNesting {
		return nil, r.errorf("more than %d levels of nesting", maxNesting)
	}
	switch c := r.peek(); c {
	case '{':
		m := map[string]any{}
		err := r.readObject(depth, r.setMember(m))
		return m, err
	case '[':
		list := []any{}
		err := r.readArray(func() *syntaxError {
			v, err := r.readValue(depth + 1)
			list = append(list, v)
			return err
		})
		return list, err
	case '"':
		return r.readString()
	case 't', 'f', 'n':
		for word, v := range map[string]any{"true": true, "false": false, "null": nil} {
			if strings.HasPrefix(r.text[r.pos:], word) {
				r.pos += len(word)
				return v, nil
			}
		}
	case '-', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9':
		return r.readNumber()
	}
	return nil, r.unexpected("a JSON value")
}

// readObject reads a map and calls member for each entry; line is that of the key.
func (r *jsonReader) readObject(depth int, member func(key string, line int, v any)) *syntaxError {
	if err := r.expect('{', `"{"`); err != nil {
		return err
	}
	return r.readMembers(depth, member)
}

// readMembers is like readObject, for a map whose opening brace has been read.
func (r *jsonReader) readMembers(depth int, member func(key string, line int, v any)) *syntaxError {
	return r.readItems('}', func() *syntaxError {
		if r.peek() != '"' {
			return r.errorf("Expecting property name enclosed in double quotes: %v", r.unexpected("a name"))
		}
		line := r.line
		key, err := r.readString()
		if err != nil {
			return err
		}
		if err := r.expect(':', `":"`); err != nil {
			return err
		}
		v, err := r.readValue(depth + 1)
		if err != nil {
			return err
		}
		member(key, line, v)
		return nil
	})
}

// readArray reads a list; item reads one element.
func (r *jsonReader) readArray(item func() *syntaxError) *syntaxError {
	if err := r.expect('[', `"["`); err != nil {
		return err
	}
	return r.readItems(']', item)
}

// readItems reads items separated by commas up to the closing bracket.
func (r *jsonReader) readItems(closing byte, item func() *syntaxError) *syntaxError {
	want := fmt.Sprintf(`"," or "%c"`, closing)
	if r.peek() == closing {
		r.pos++
		return nil
	}
	for {
		if err := item(); err != nil {
			return err
		}
		switch r.peek() {
		case closing:
			r.pos++
			return nil
		case ',':
			r.pos++
			if line := r.line; r.peek() == closing && !r.lax {
				err := item()
				if err != nil {
					err.plain = fmt.Sprintf(`JSON allows no comma before "%c"; remove the comma on line %d`, closing, line)
				}
				return err
			}
			if r.peek() == closing {
				r.pos++
				return nil
			}
		default:
			return r.unexpected(want)
		}
	}
}

// readString reads a string, quotes included.
func (r *jsonReader) readString() (string, *syntaxError) {
	start := r.pos + 1
	for i := start; i < len(r.text); i++ {
		switch r.text[i] {
		case '\\':
			i++
		case '\n':
			return "", r.errorf("string without closing quote")
		case '"':
			r.pos = i + 1
			s, err := unescape(r.text[start:i])
			if err != nil {
				return "", r.errorf("%v", err)
			}
			return s, nil
		}
	}
	return "", r.errorf("string without closing quote")
}

// readNumber reads a number: int64 when it is whole and fits, else float64.
func (r *jsonReader) readNumber() (any, *syntaxError) {
	digits := func(i int) int {
		for i < len(r.text) && '0' <= r.text[i] && r.text[i] <= '9' {
			i++
		}
		return i
	}
	at := func(i int, set string) bool { return i < len(r.text) && strings.IndexByte(set, r.text[i]) >= 0 }

	start, i := r.pos, r.pos
	if at(i, "-") {
		i++
	}
	first := i
	i = digits(i)
	ok := i == first+1 || (i > first && r.text[first] != '0')
	whole := true
	if at(i, ".") {
		whole = false
		end := digits(i + 1)
		ok = ok && end > i+1
		i = end
	}
	if at(i, "eE") {
		whole = false
		i++
		if at(i, "+-") {
			i++
		}
		end := digits(i)
		ok = ok && end > i
		i = end
	}
	text := r.text[start:i]
	if !ok {
		return nil, r.errorf("%q is not a JSON number", text)
	}
	r.pos = i
	if whole {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return n, nil
		}
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsInf(f, 0) {
		return nil, r.errorf("%s is too large a number", text)
	}
	return f, nil
}

// unescape decodes the inside of a JSON string (CFG B7).
func unescape(s string) (string, error) {
	plain := true
	for i := 0; i < len(s); i++ {
		if s[i] == '"' || s[i] == '\\' || s[i] < ' ' {
			plain = false
			break
		}
	}
	if plain {
		return s, nil
	}
	b := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		c := s[i]
		switch {
		case c == '"':
			return "", fmt.Errorf(`unescaped double quote in a value; write \"`)
		case c < ' ':
			return "", fmt.Errorf("control character %q in a value", c)
		case c != '\\':
			b = append(b, c)
			continue
		}
		i++
		if i == len(s) {
			return "", fmt.Errorf(`lone backslash at the end of a value; write \\`)
		}
		switch s[i] {
		case '"', '\\', '/':
			b = append(b, s[i])
		case 'b':
			b = append(b, '\b')
		case 'f':
			b = append(b, '\f')
		case 'n':
			b = append(b, '\n')
		case 'r':
			b = append(b, '\r')
		case 't':
			b = append(b, '\t')
		case 'u':
			r, ok := parseHex4(s[i+1:])
			if !ok {
				return "", fmt.Errorf(`\u without four hexadecimal digits`)
			}
			i += 4
			if 0xD800 <= r && r < 0xDC00 && strings.HasPrefix(s[i+1:], `\u`) {
				if low, ok := parseHex4(s[i+3:]); ok && 0xDC00 <= low && low < 0xE000 {
					r = 0x10000 + (r-0xD800)<<10 + (low - 0xDC00)
					i += 6
				}
			}
			b = utf8.AppendRune(b, r) // an unpaired surrogate becomes U+FFFD
		default:
			c, _ := utf8.DecodeRuneInString(s[i:])
			return "", fmt.Errorf(`unknown escape \%c; write \\ for a backslash`, c)
		}
	}
	return string(b), nil
}

func parseHex4(s string) (rune, bool) {
	if len(s) < 4 || strings.ContainsAny(s[:4], "+-_") {
		return 0, false
	}
	n, err := strconv.ParseUint(s[:4], 16, 16)
	return rune(n), err == nil
}

// readJSON reads the JSON format (CFG B13): a list of lists ["section", {…}]. Lines
// that start with # are comments.
func readJSON(text string) ([]*section, *syntaxError) {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			lines[i] = ""
		}
	}
	r := &jsonReader{text: strings.Join(lines, "\n"), line: 1}
	var sections []*section
	err := r.readArray(func() *syntaxError {
		s := &section{}
		part := 0
		err := r.readArray(func() *syntaxError {
			part++
			switch part {
			case 1:
				if r.peek() != '"' {
					return r.unexpected("the name of a section in double quotes")
				}
				s.line = r.line
				name, err := r.readString()
				s.name = camelCase(name)
				return err
			case 2:
				if r.peek() != '{' {
					return r.unexpected(`"{"`)
				}
				return r.readObject(1, func(key string, line int, v any) {
					s.add(camelCase(key), v, line)
				})
			}
			return r.unexpected(`"]"`)
		})
		if err == nil && part != 2 {
			err = r.errorf(`a section must be a list of a name and a map: ["listener", {"port": "amqp"}]`)
		}
		if err == nil {
			s.repeatedKeys, r.repeatedKeys = r.repeatedKeys, nil
			sections = append(sections, s)
		}
		return err
	})
	if err == nil && r.peek() != 0 {
		err = r.unexpected("the end of the file")
	}
	return sections, err
}
