package external

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Browses reports whether a client's source asks to browse a queue. A topic's source is excluded,
// because a JMS subscriber also sets the distribution mode copy.
func Browses(s *amqp.Source) bool { return s.DistributionMode == "copy" && !queuelink.NamesTopic(s) }

// The results of [Request].
const (
	selecting = "a selector"
	Browsing  = "browsing"
)

// Request returns Selecting or Browsing if a client's source asks for that feature, and otherwise
// "". Ignoring either request would destroy messages. s may be nil.
func Request(s *amqp.Source) string {
	switch {
	case s == nil:
	case selectorOf(s) != "":
		return selecting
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

// A Need is the kind of node that an autolink's clients need, if the broker has to create the node
// (QUEUE 12.1).
type Need uint8

// The needs. Where the autolinks of one node differ, the lowest applies.
const (
	AsConfigured Need = iota
	AnyQueue
	DurableQueue
)

var (
	queueCapability = amqp.AppendValue(nil, []amqp.Symbol{"queue"})
	allOutcomes     = amqp.AppendValue(nil, []amqp.Symbol{"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"})
)

// ProbesFirst reports whether a probe must precede an autolink that has no capability. A plain
// attach would create a topic, and a sender with the capability queue would add a queue to an
// existing topic. ADDRESS::QUEUE may name a subscription, and is left alone.
func (p Product) ProbesFirst(need Need, address string) bool {
	return p.Inspection == ByProbe && need != AsConfigured && !strings.Contains(address, "::")
}

// Terms completes an autolink's attach with the outcomes, capabilities and durability that the
// broker needs. Any link of the autolink may recreate the node, so all of them use these terms.
// probed is the result of the probe of [Product.ProbesFirst].
func (p Product) Terms(a amqp.Attach, need Need, probed Node) amqp.Attach {
	source, target := *a.Source, *a.Target
	a.Source, a.Target, source.Outcomes = &source, &target, allOutcomes
	address, durable, capabilities := source.Address.V, &source.Durable, &source.Capabilities
	if a.Role == amqp.RoleSender {
		address, durable, capabilities = target.Address.V, &target.Durable, &target.Capabilities
	} else if p.Inspection == ByAnswer {
		a.DesiredCapabilities = amqp.AppendSymbol(nil, queuelink.QueueNode)
	}
	if probed == Queue {
		*capabilities = queueCapability
	}
	if need == DurableQueue && p.Inspection == ByManagement && queueName(address) != "" { // an existing queue stays as it is
		*durable = amqp.Some[uint32](queuelink.DurableConfiguration)
	}
	return a
}

// Translate returns the attach of one client's own link to the external broker: the autolink's
// attach, with the selector, distribution mode and default outcome of the receiver's source asked.
// It returns an error if the broker cannot serve that source.
//
// The attach contains nothing of the protocol between routers, and no bytes that the client has
// encoded: a broker closes the whole connection if it cannot decode an attach.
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

// CheckAnswer returns why the source in a broker's answer does not serve the client, or nil. asked
// may be nil.
func CheckAnswer(asked, answer *amqp.Source) *amqp.Error {
	switch {
	case asked == nil:
	case selectorOf(asked) != "" && selectorOf(answer) == "":
		return unsupported(selecting)
	case Browses(asked) && answer.DistributionMode != "copy":
		return unsupported(Browsing)
	}
	return nil
}

func unsupported(request string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: request + " is not supported by the external broker of this queue"}
}

// A Blame says which clients are affected when an external broker refuses the link of one client.
type Blame uint8

// The scopes of a refusal.
const (
	OfQueue  Blame = iota // the queue is unavailable, so all its clients wait
	OfLimit               // only the consumers beyond the broker's limit are refused
	OfClient              // only this client is refused, for its selector or its request to browse
)

// BlameOf returns which clients a broker's refusal of a link affects. asked is the client's source,
// or nil.
func (p Product) BlameOf(err *amqp.Error, receives bool, asked *amqp.Source) Blame {
	switch {
	case receives && p.IsConsumerLimit(err):
		return OfLimit
	case Request(asked) != "" && !queuelink.IsOutage(err) && err.Condition != amqp.ErrCondNotFound:
		return OfClient
	}
	return OfQueue
}

// Outage wraps the reason why a client's link to an external broker has ended in an error that
// makes the client's router reattach the link.
func Outage(cause *amqp.Error) *amqp.Error {
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprint("the link to the external broker has ended: ", cause)}
}
