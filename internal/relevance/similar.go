package relevance

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Normal is a name in lower case, with one kind of separator and none at its ends.
type Normal string

// Normalize returns the form in which a name is compared with others.
func Normalize(name string) Normal { return Normal(normalEnd(name, math.MaxInt)) }

// normalEnd returns the normalized name or, if that is longer, an end of it that has at least size bytes.
func normalEnd(name string, size int) string {
	reversed, bytes, separated := make([]rune, 0, 64), 0, false
	for name != "" && bytes < size {
		r, width := utf8.DecodeLastRuneInString(name)
		name, r = name[:len(name)-width], unicode.ToLower(r)
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			separated = bytes > 0
			continue
		}
		if separated {
			reversed, bytes, separated = append(reversed, '/'), bytes+1, false
		}
		reversed, bytes = append(reversed, r), bytes+utf8.RuneLen(r)
	}
	slices.Reverse(reversed)
	return string(reversed)
}

// A Match is a name that a user may have meant in place of another. The zero value stands for any name that is not similar.
type Match struct {
	Name  string
	score int
}

// Match rates name as a replacement for n. A name that is more than a character longer than n is similar only
// if it ends with n, so the rest of it is not examined.
func (n Normal) Match(name string) Match {
	if score := similarity(string(n), normalEnd(name, len(n)+utf8.UTFMax+1)); score > 0 {
		return Match{name, score}
	}
	return Match{}
}

// IsSimilar reports whether the name is worth suggesting.
func (m Match) IsSimilar() bool { return m.score > 0 }

// Compare sorts the better suggestion first.
func (m Match) Compare(other Match) int {
	return cmp.Or(cmp.Compare(other.score, m.score), cmp.Compare(m.Name, other.Name))
}

// similarity rates how likely two normalized names are meant to be the same: 3 if they are equal, 2 for one typing error, 1 if one
// has a prefix such as "queues/" that the other lacks, and otherwise 0.
func similarity(a, b string) int {
	switch {
	case a == "" || b == "":
		return 0
	case a == b:
		return 3
	case isTypo(a, b):
		return 2
	case addsPrefix(a, b) || addsPrefix(b, a):
		return 1
	}
	return 0
}

// addsPrefix reports whether long consists of some words and then short.
func addsPrefix(long, short string) bool {
	prefix, ok := strings.CutSuffix(long, short)
	return ok && strings.HasSuffix(prefix, "/")
}

// isTypo reports whether one inserted, deleted or replaced character, or one swap of neighbours, turns a into b. Short names and
// names that differ in a digit are usually siblings, not mistakes.
func isTypo(a, b string) bool {
	const minLength = 4
	if min(len(a), len(b)) < minLength || max(len(a)-len(b), len(b)-len(a)) > utf8.UTFMax {
		return false
	}
	x, y := []rune(a), []rune(b)
	for len(x) > 0 && len(y) > 0 && x[0] == y[0] {
		x, y = x[1:], y[1:]
	}
	for len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1] {
		x, y = x[:len(x)-1], y[:len(y)-1]
	}
	if !slices.ContainsFunc(slices.Concat(x, y), func(r rune) bool { return !unicode.IsDigit(r) }) {
		return false
	}
	return max(len(x), len(y)) == 1 || (len(x) == 2 && len(y) == 2 && x[0] == y[1] && x[1] == y[0])
}
