package day

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The kinds of event that an application reports. An event of a transaction's message has the time of the commit.
const (
	// Events of a sender's message.
	sent   = "sent"   // the send has returned, and any commit has succeeded
	undone = "undone" // its transaction was reported as rolled back

	// Events of a consumer's message.
	got      = "got"      // it was processed, and any commit has succeeded
	marked   = "marked"   // the application has processed a message that is marked as redelivered
	returned = "returned" // its transaction was reported as rolled back

	// Events without a message.
	ready        = "ready" // a consumer is attached
	finished     = "finished"
	failedSend   = "failed-send"
	failedCommit = "failed-commit"
	failed       = "error" // the application had to connect again by itself
)

// An event is one thing that an application has seen.
type event struct {
	at     time.Time
	kind   string
	number int // the message's number, which each sender counts from 1
}

func (e event) isProcessing() bool { return e.kind == got || e.kind == marked }

// A ledger has the events of each application by its name, in order.
type ledger map[string][]event

// add records events that have the form TIME:KIND:NAME:NUMBER, with the time in Unix milliseconds.
func (l ledger) add(line string) error {
	for word := range strings.FieldsSeq(line) {
		parts := strings.Split(word, ":")
		if len(parts) != 4 {
			return fmt.Errorf("the event %q does not have four parts", word)
		}
		milliseconds, timeErr := strconv.ParseInt(parts[0], 10, 64)
		number, numberErr := strconv.Atoi(parts[3])
		if timeErr != nil || numberErr != nil {
			return fmt.Errorf("the event %q has an invalid time or number", word)
		}
		l[parts[2]] = append(l[parts[2]], event{time.UnixMilli(milliseconds), parts[1], number})
	}
	return nil
}

// times returns, by number, when each message first had one of some kinds of event at an application.
func (l ledger) times(name string, kinds ...string) map[int]time.Time {
	first := map[int]time.Time{}
	for _, e := range l[name] {
		if _, known := first[e.number]; !known && slices.Contains(kinds, e.kind) {
			first[e.number] = e.at
		}
	}
	return first
}

// has reports whether an application has had an event of a kind.
func (l ledger) has(name, kind string) bool { return len(l.times(name, kind)) > 0 }

// hasProcessedSince reports whether each consumer of a stream has processed a message that was sent after a time.
func (l ledger) hasProcessedSince(s stream, since time.Time) bool {
	sentAt := l.times(s.sender, sent)
	isNew := func(e event) bool { return e.isProcessing() && sentAt[e.number].After(since) }
	return !slices.ContainsFunc(s.consumers, func(name string) bool { return !slices.ContainsFunc(l[name], isNew) })
}

// outstanding returns how many of a stream's messages its consumers have yet to process.
func (l ledger) outstanding(s stream) (count int) {
	for _, name := range s.consumers {
		processedAt := l.times(name, got, marked)
		for number := range l.times(s.sender, sent) {
			if processedAt[number].IsZero() {
				count++
			}
		}
	}
	return count
}
