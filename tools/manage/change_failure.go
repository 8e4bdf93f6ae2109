package manage

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
)

// A listFailure says what has become of the elements of a list, which are numbered from 1. Every sent
// element that is neither refused nor unknown has succeeded.
type listFailure struct {
	first            int   // the first element that has not succeeded
	err              error // the error of that first element
	sent             int
	refused, unknown []int // in ascending order
}

// add records the error of a sent element. The numbers must ascend.
func (f *listFailure) add(number int, err error) {
	if f.err == nil {
		f.first, f.err = number, err
	}
	if client.IsRefusal(err) {
		f.refused = append(f.refused, number)
	} else {
		f.unknown = append(f.unknown, number)
	}
}

// describe returns the note about the failure. done is a verb such as "created", and text is the JSON of list.
func (f *listFailure) describe(done string, list []any, text string) string {
	attributes, _ := list[f.first-1].(client.Map)
	note := fmt.Sprintf("element %d of %d%s", f.first, len(list), nameOfElement(attributes))
	if line := lineOfElement(text, f.first); line > 1 {
		note += fmt.Sprintf(" in line %d", line)
	}
	isInterrupted := errors.Is(f.err, context.Canceled)
	if isInterrupted {
		note += " was interrupted"
	} else {
		note += " failed"
	}
	note += fmt.Sprintf("; %d before it %s", f.first-1, done)
	if f.sent <= f.first && len(f.unknown) == 0 && !isInterrupted {
		return fmt.Sprintf("%s, %d after it not tried", note, len(list)-f.first)
	}
	note += listSpans(strings.ToUpper(done[:1])+done[1:], "element", spansWithout(f.sent, slices.Concat(f.refused, f.unknown))) +
		listSpans("Refused", "element", spansOf(f.refused)) +
		listSpans("May have been "+done, "element", spansOf(f.unknown))
	if f.sent < len(list) {
		note += listSpans("Not tried", "element", []span{{f.sent + 1, len(list)}})
	}
	return note
}

// nameOfElement returns the name or identity in an entity's attributes as " (NAME)", or "".
func nameOfElement(attributes client.Map) string {
	name := cmp.Or(attributes.Text("name"), attributes.Text("identity"))
	if name == "" {
		return ""
	}
	return " (" + safetext.Escape(safetext.Redact(name)) + ")"
}

// lineOfElement returns the line in which an element of a JSON list starts. Both count from 1.
func lineOfElement(text string, number int) int {
	d := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	_, _ = d.ReadToken() // the text has been parsed before
	var element jsontext.Value
	for range number {
		element, _ = d.ReadValue()
	}
	return 1 + strings.Count(text[:int(d.InputOffset())-len(element)], "\n")
}
