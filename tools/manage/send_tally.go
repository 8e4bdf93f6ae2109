package manage

import (
	"fmt"
	"slices"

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
	return listSpans("Accepted", n.noun(), spansWithout(t.Sent, slices.Concat(t.Refused, t.Unknown))) +
		listSpans("Refused", n.noun(), spansOf(t.Refused)) + listSpans("Outcome unknown", n.noun(), spansOf(t.Unknown)) +
		fmt.Sprintf("\nNothing was sent after %s.", n.name(t.Sent))
}
