package address

import (
	"slices"
	"strings"
	"testing"
)

func TestShapesOfAListMeetAPattern(t *testing.T) {
	for _, c := range []struct {
		list    *List
		pattern Pattern
		want    bool
	}{
		{NewList([]string{"a.b"}), "a/b", true},
		{NewList([]string{"a.b"}), "a.#", true},
		{NewList([]string{"a.b"}), "#.b.#", true},
		{NewList([]string{"a.b"}), "a.b.*", false},
		{NewList([]string{"a.b"}), "*", false},
		{NewList([]string{"a.*.b"}), "a.x.b", false},
		{NewList([]string{"a*"}), "ab.c", true},
		{NewList([]string{"a.*"}), "ab.c", false},
		{NewList([]string{"a/*"}), "*.x.y", true},
		{NewList([]string{"*"}), "x", true},
		{NewList([]string{"${user}.*"}), "joe.x.#", true},
		{NewList([]string{"${user}.*"}), "joey.#", false},
		{NewPatternList([]string{"a.*.c"}), "a.b.#", true},
		{NewPatternList([]string{"a.*.c"}), "a.b.d.#", false},
		{NewPatternList([]string{"#.c"}), "a.#", true},
		{NewPatternList([]string{"#.c"}), "#.d", false},
		{NewPatternList([]string{"#.${user}"}), "a.joe", true},
		{NewPatternList([]string{"${user}.#"}), "jim.#", false},
		{nil, "#", false},
	} {
		p, shapes := ShapeOfPattern(c.pattern), c.list.Shapes("joe")
		if got := slices.ContainsFunc(shapes, p.Meets); got != c.want {
			t.Errorf("%v meets %s: %v, want %v", shapes, c.pattern, got, c.want)
		}
		for _, s := range shapes {
			if s.Meets(p) != p.Meets(s) || (s.Meets(p) && !strings.HasPrefix(s.Stem(), p.Stem()) && !strings.HasPrefix(p.Stem(), s.Stem())) {
				t.Errorf("%v and %s: the result depends on the order, or their stems %q and %q are unrelated", s, c.pattern, s.Stem(), p.Stem())
			}
		}
	}
}
