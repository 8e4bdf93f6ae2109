package selector

import (
	"bytes"
	"unicode/utf8"
)

// A patternToken is one wildcard of a LIKE pattern, or a run of literal text.
type patternToken struct {
	wildcard rune // '_', '%', or 0 for a literal
	literal  []byte
}

// appendPattern adds one character to a pattern. An escaped % or _ is a literal, and consecutive %
// wildcards are merged.
func appendPattern(pattern []patternToken, r rune, escaped bool) []patternToken {
	last := len(pattern) - 1
	switch {
	case r == '%' && !escaped && last >= 0 && pattern[last].wildcard == '%':
		return pattern
	case (r == '%' || r == '_') && !escaped:
		return append(pattern, patternToken{wildcard: r})
	case last < 0 || pattern[last].wildcard != 0:
		pattern, last = append(pattern, patternToken{}), last+1
	}
	pattern[last].literal = utf8.AppendRune(pattern[last].literal, r)
	return pattern
}

// like reports whether all of text matches the pattern. Only the latest % is retried, and a literal
// after it is found by a substring search, so a pattern without _ passes over the text once. The
// step budget bounds the other patterns: like returns false when it runs out.
func (s *Selector) like(text []byte, pattern []patternToken) bool {
	retry, mark := -1, 0 // the token after the latest %, and the offset at which it was last tried
	for p, i := 0, 0; s.spend(1); {
		if p == len(pattern) && (i == len(text) || p == retry) {
			return true
		}
		if p < len(pattern) {
			t := &pattern[p]
			if p == retry && t.wildcard == 0 {
				if p == len(pattern)-1 {
					return bytes.HasSuffix(text[i:], t.literal)
				}
				at := s.indexWithinBudget(text[i:], t.literal)
				if at < 0 {
					return false
				}
				i, mark = i+at, i+at
			}
			if t.wildcard == '%' {
				retry, mark = p+1, i
			}
			if n, ok := s.matchToken(text[i:], t); ok {
				p, i = p+1, i+n
				continue
			}
		}
		if retry < 0 || mark == len(text) {
			return false
		}
		_, n := utf8.DecodeRune(text[mark:])
		mark += n
		p, i = retry, mark
	}
	return false
}

// matchToken reports whether text starts with the token, and how many bytes that takes. % matches
// zero bytes. A literal is charged to the step budget.
func (s *Selector) matchToken(text []byte, t *patternToken) (n int, ok bool) {
	if t.wildcard == '_' {
		_, n = utf8.DecodeRune(text)
		return n, n > 0
	}
	s.spend(len(t.literal) / bytesPerStep)
	return len(t.literal), bytes.HasPrefix(text, t.literal)
}

// indexWithinBudget is bytes.Index, charged to the step budget. It also returns -1 if the budget
// does not reach the match. A long literal costs more for each byte, as it does in the worst case.
func (s *Selector) indexWithinBudget(text, literal []byte) int {
	weight := 1 + len(literal)/256
	affordable := (s.budget - s.steps + 1) / weight * bytesPerStep
	at := bytes.Index(text[:min(len(text), affordable+bytesPerStep)], literal)
	if at < 0 {
		s.spend(len(text) / bytesPerStep * weight)
	} else {
		s.spend(at / bytesPerStep * weight)
	}
	return at
}
