package address

import (
	"slices"
	"strings"
)

// A Shape is a set of addresses, described word by word. It is the common form of an address, a prefix and a pattern,
// so that they can be compared. It ignores which separators divide the words.
type Shape []shapeWord

type shapeWord struct {
	text string
	kind wordKind
}

type wordKind uint8

const (
	wholeWord   wordKind = iota // exactly the text
	startOfWord                 // one word that starts with the text
	anyWords                    // any number of words
)

// ShapeOfName returns the shape of one address, in which "*" and "#" are ordinary words.
func ShapeOfName(name string) (s Shape) {
	for _, token := range splitTokens(name) {
		s = append(s, shapeWord{text: token})
	}
	return s
}

// ShapeOfPattern returns the shape of the addresses that match a pattern.
func ShapeOfPattern(p Pattern) Shape {
	s := ShapeOfName(string(p))
	for i, w := range s {
		switch w.text {
		case "*":
			s[i] = shapeWord{kind: startOfWord}
		case "#":
			s[i] = shapeWord{kind: anyWords}
		}
	}
	return s
}

// Continued returns the shape of the addresses of s with any further words. If inWord is set, the last word may continue too.
func (s Shape) Continued(inWord bool) Shape {
	s = slices.Clone(s)
	if last := len(s) - 1; inWord && last >= 0 && s[last].kind == wholeWord {
		s[last].kind = startOfWord
	}
	return append(s, shapeWord{kind: anyWords})
}

// Stem returns the text that all addresses of the shape start with, if each of their words is followed by one dot. Two
// shapes can meet only if the stem of one is a prefix of the other's.
func (s Shape) Stem() string {
	var stem strings.Builder
	for _, w := range s {
		if stem.WriteString(w.text); w.kind != wholeWord {
			break
		}
		stem.WriteByte('.')
	}
	return stem.String()
}

// Meets reports whether an address is in both shapes.
func (s Shape) Meets(o Shape) bool {
	// While i is handled, reached[j] says that s[:i] and o[:j] can stand for the same words.
	reached, next := make([]bool, len(o)+1), make([]bool, len(o)+1)
	reached[0] = true
	for i := 0; ; i++ {
		mineIsAny := i < len(s) && s[i].kind == anyWords
		for j := range reached {
			theirsIsAny := j < len(o) && o[j].kind == anyWords
			switch {
			case !reached[j]:
			case mineIsAny || theirsIsAny: // it ends here, or takes the other's next word
				next[j] = true
				if j < len(o) {
					reached[j+1] = true
				}
			case i < len(s) && j < len(o) && s[i].meets(o[j]):
				next[j+1] = true
			}
		}
		if i == len(s) {
			return reached[len(o)]
		}
		reached, next = next, reached
		clear(next)
	}
}

func (w shapeWord) meets(o shapeWord) bool {
	return w.text == o.text || (w.kind == startOfWord && strings.HasPrefix(o.text, w.text)) || (o.kind == startOfWord && strings.HasPrefix(w.text, o.text))
}

// Shapes returns a shape for each item of the list. Together they contain every address that the list allows a user.
func (l *List) Shapes(user string) (shapes []Shape) {
	if l == nil {
		return nil
	}
	for _, item := range l.items {
		item = Plain(item)
		before, after, owned := strings.Cut(item, UserToken)
		switch text, open := strings.CutSuffix(item, "*"); {
		case owned && user == "":
		case l.patterns && owned:
			shapes = append(shapes, slices.Concat(ShapeOfPattern(Pattern(before)), ShapeOfName(user), ShapeOfPattern(Pattern(after))))
		case l.patterns:
			shapes = append(shapes, ShapeOfPattern(Pattern(item)))
		case open:
			text = strings.Replace(text, UserToken, user, 1)
			shapes = append(shapes, ShapeOfName(text).Continued(text != "" && !isSeparator(text[len(text)-1])))
		default:
			shapes = append(shapes, ShapeOfName(strings.Replace(text, UserToken, user, 1)))
		}
	}
	return shapes
}

// Topics returns the list of the topics that the items of the form TOPIC::NAME spell out, or nil if there are none.
func (l *List) Topics() *List {
	if l == nil {
		return nil
	}
	var topics []string
	for _, item := range l.items {
		if i := strings.LastIndex(item, "::"); i > 0 && !strings.ContainsAny(item[:i], "*#") {
			topics = append(topics, item[:i])
		}
	}
	if topics == nil {
		return nil
	}
	return NewList(topics)
}
