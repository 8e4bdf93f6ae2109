package external

import (
	"fmt"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Browses reports whether a client's source is a browser. A JMS subscriber asks for copies too.
func Browses(s *amqp.Source) bool { return s.DistributionMode == "copy" && !queuelink.NamesTopic(s) }

// The results of [Request].
const (
	Selecting = "a selector"
	Browsing  = "browsing"
)

// Request names what a client's source asks for that would destroy messages if it were ignored, or returns "". s may be nil.
func Request(s *amqp.Source) string {
	switch {
	case s == nil:
	case selectorOf(s) != "":
		return Selecting
	case Browses(s):
		return Browsing
	}
	return ""
}

func selectorOf(s *amqp.Source) string {
	_, selector, _, _ := queuelink.TopicFilters(s.Filter)
	return selector
}

// SourceInForce returns the parts of a client's source that go to the broker.
func SourceInForce(asked *amqp.Source) *amqp.Source {
	s := queuelink.SourceInForce(asked)
	if !Browses(asked) {
		s.DistributionMode = "move"
	}
	return s
}

// Translate returns the attach of a private link: that of the autolink, with the terms of a receiver's source. It has nothing of the
// protocol between routers, and none of the client's bytes: a broker closes the whole connection if it cannot decode an attach.
func (p Product) Translate(autoLink amqp.Attach, asked *amqp.Source) (*amqp.Attach, *amqp.Error) {
	autoLink.DesiredCapabilities = nil
	if autoLink.Role == amqp.RoleSender {
		return &autoLink, nil
	}
	if p.ignoresSource && Request(asked) != "" {
		return nil, unsupported(Request(asked))
	}
	source := *autoLink.Source
	autoLink.Source, source.DefaultOutcome = &source, plainOutcome(asked.DefaultOutcome)
	if text := selectorOf(asked); !utf8.ValidString(text) {
		return nil, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "the selector is not valid UTF-8"}
	} else if text != "" {
		source.Filter = queuelink.SelectorFilter(text)
	}
	if Browses(asked) {
		source.DistributionMode = "copy"
	}
	return &autoLink, nil
}

// plainOutcome returns an outcome without its details, or nil for any other value.
func plainOutcome(outcome amqp.Raw) amqp.Raw {
	switch code, _ := amqp.StateCode(outcome); code {
	case amqp.CodeAccepted:
		return amqp.StateAccepted
	case amqp.CodeReleased:
		return amqp.StateReleased
	case amqp.CodeRejected:
		return amqp.AppendRejected(nil, nil)
	case amqp.CodeModified:
		m, _ := amqp.DecodeModified(outcome)
		return amqp.AppendModified(nil, m.DeliveryFailed, m.UndeliverableHere, nil)
	}
	return nil
}

// CheckAnswer returns why the source in a broker's answer does not serve the client, or nil. asked may be nil.
func CheckAnswer(asked, answer *amqp.Source) *amqp.Error {
	switch {
	case asked == nil:
	case selectorOf(asked) != "" && selectorOf(answer) == "":
		return unsupported(Selecting)
	case Browses(asked) && answer.DistributionMode != "copy":
		return unsupported(Browsing)
	}
	return nil
}

func unsupported(request string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: request + " is not supported by the external broker of this queue"}
}

// A Blame says whom the refusal of a private link concerns.
type Blame uint8

// The blames.
const (
	OfQueue  Blame = iota // every client, so they all wait
	OfLimit               // the consumers beyond the broker's limit
	OfClient              // the one with these terms
)

// BlameOf judges the refusal of a link. asked may be nil.
func (p Product) BlameOf(err *amqp.Error, receives bool, asked *amqp.Source) Blame {
	switch {
	case receives && p.IsConsumerLimit(err):
		return OfLimit
	case Request(asked) != "" && !queuelink.IsOutage(err) && err.Condition != amqp.ErrCondNotFound:
		return OfClient
	}
	return OfQueue
}

// Outage returns the error after which the client's router attaches again.
func Outage(cause *amqp.Error) *amqp.Error {
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprint("the link to the external broker has ended: ", cause)}
}
