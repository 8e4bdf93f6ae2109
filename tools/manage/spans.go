package manage

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// listSpans returns a line such as "Accepted: lines 1-2, 4" after a line break, or "" without spans.
func listSpans(title, noun string, spans []span) string {
	if len(spans) == 0 {
		return ""
	}
	if spans[0].first != spans[len(spans)-1].last {
		noun += "s"
	}
	var texts []string
	for _, s := range spans {
		text := strconv.Itoa(s.first)
		if s.last != s.first {
			text += "-" + strconv.Itoa(s.last)
		}
		texts = append(texts, text)
	}
	return fmt.Sprintf("\n%s: %s %s", title, noun, strings.Join(texts, ", "))
}

// A span is a range of consecutive numbers, including both ends.
type span struct{ first, last int }

// spansOf joins ascending numbers into spans.
func spansOf(numbers []int) (spans []span) {
	for _, number := range numbers {
		if last := len(spans) - 1; last >= 0 && spans[last].last == number-1 {
			spans[last].last = number
		} else {
			spans = append(spans, span{number, number})
		}
	}
	return spans
}

// spansWithout returns the spans of the numbers from 1 to last that are not among gaps.
func spansWithout(last int, gaps []int) (spans []span) {
	next := 1
	for _, gap := range append(slices.Sorted(slices.Values(gaps)), last+1) {
		if next < gap {
			spans = append(spans, span{next, gap - 1})
		}
		next = gap + 1
	}
	return spans
}
