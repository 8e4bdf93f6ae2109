package manage

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"qdrouter/management/client"
)

// A numbering names the messages of one send in the user's terms.
type numbering struct {
	source string // "line" or "body"
	copies int    // the messages for each line or body
}

// noun returns what a message's number counts.
func (n numbering) noun() string {
	if n.source == "line" && n.copies == 1 {
		return "line"
	}
	return "message"
}

// name returns the name of a message, such as "line 3" or "message 5 (line 3)".
func (n numbering) name(number int) string {
	if n.copies == 1 {
		return fmt.Sprintf("%s %d", n.noun(), number)
	}
	return fmt.Sprintf("message %d (%s %d)", number, n.source, (number-1)/n.copies+1)
}

// describe returns a line for each kind of outcome, each after a line break. It returns "" if
// every sent message was accepted, because the count then says it all.
func (n numbering) describe(t client.Tally) string {
	if t.Accepted() == t.Sent {
		return ""
	}
	var accepted []span
	next := 1
	for _, gap := range slices.Sorted(slices.Values(slices.Concat(t.Refused, t.Unknown, []int{t.Sent + 1}))) {
		if next < gap {
			accepted = append(accepted, span{next, gap - 1})
		}
		next = gap + 1
	}
	return n.list("Accepted", accepted) + n.list("Refused", spansOf(t.Refused)) + n.list("Outcome unknown", spansOf(t.Unknown)) +
		fmt.Sprintf("\nNothing was sent after %s.", n.name(t.Sent))
}

// list returns a line such as "Accepted: lines 1-2, 4" after a line break, or "" without spans.
func (n numbering) list(title string, spans []span) string {
	if len(spans) == 0 {
		return ""
	}
	noun := n.noun()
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
