package queuelink

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/selector"
)

// The capabilities of the AMQP JMS mapping.
const (
	SharedSubscriptions amqp.Symbol = "SHARED-SUBS"      // offered on a connection or a link
	DelayedDelivery     amqp.Symbol = "DELAYED_DELIVERY" // offered on a connection or a link

	// Inspect is a capability of a source with the action [Find]. The broker then answers without
	// checking a replacement.
	Inspect amqp.Symbol = "qd.inspect"

	// CapTopic and CapQueue are the capabilities by which a terminus says what kind of node its client expects.
	CapTopic amqp.Symbol = "topic"
	CapQueue amqp.Symbol = "queue"

	capShared amqp.Symbol = "shared"
	capGlobal amqp.Symbol = "global"
)

// A TopicClient is the link property that tells a broker which client and subscription a router's
// link to a topic or temporary node serves, and what it asks for (QUEUE 7.2).
type TopicClient struct {
	Tenant    string
	Container string
	Name      string // the subscription's name; see [SubscriptionName]
	Action    Action
	Attempt   string // identifies a durable subscriber's attach until it is answered; see [Withdraw]
}

// An Action is what a router's link asks of a broker besides the transfer of messages: to find or
// delete a durable subscription, or to create a temporary node.
type Action string

// The actions.
const (
	Find        Action = "find"        // answer with the source of a durable subscription
	Unsubscribe Action = "unsubscribe" // delete a durable subscription; the answer is always a refusal, not-found on success
	Create      Action = "create"      // create the temporary node, which ends with the link

	// Withdraw deletes a durable subscription if only links of the same attach
	// ([TopicClient.Attempt]) have used it. On the wire, it is Find with an Attempt.
	Withdraw Action = "withdraw"
)

// AnyTopic is the name in the address of a link with the action [Find], unless the client asks for
// a particular topic.
const AnyTopic = "$subscription"

const replacementDenied = " is to another topic, and this link may not replace it"

// DenyReplacement returns the error for a link that is valid, but would replace a subscription to
// another topic and may not.
func DenyReplacement(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf("the durable subscription %q%s", name, replacementDenied)}
}

// IsReplacementDenied reports whether an error refuses to replace a subscription to another topic.
// The text of [DenyReplacement] is part of the protocol (QUEUE 7.6).
func IsReplacementDenied(e *amqp.Error) bool {
	return e.Condition == amqp.ErrCondUnauthorizedAccess && strings.HasSuffix(e.Description, replacementDenied)
}

const consumerExpected = " waits for its consumer to return from an outage; try again later"

// ConsumerExpected returns the error for a link that would take over or end a subscription whose
// consumer's link is lost.
func ConsumerExpected(name string) *amqp.Error {
	return &amqp.Error{Condition: Unavailable, Description: fmt.Sprintf("the subscription %q%s", name, consumerExpected)}
}

// IsInUse reports whether an error says that a subscription has a consumer, or expects one. The
// text of [ConsumerExpected] is part of the protocol (QUEUE 9.2).
func IsInUse(e *amqp.Error) bool {
	return e.Condition == amqp.ErrCondResourceLocked || (e.Condition == Unavailable && strings.HasSuffix(e.Description, consumerExpected))
}

// ErrOvertaken refuses an attach that arrives after a later one from the same router, as
// [Binding.Abandoned] shows. Its text is part of the protocol (QUEUE 9.2).
var ErrOvertaken = &amqp.Error{Condition: Unavailable, Description: "a later request of the same router has overtaken this one"}

// IsOvertaken reports whether a peer's error refuses an attach as outdated; see [ErrOvertaken].
func IsOvertaken(e *amqp.Error) bool {
	return e.Condition == ErrOvertaken.Condition && e.Description == ErrOvertaken.Description
}

const propertyTopicClient amqp.Symbol = "qd.topic-client"

// Properties returns the properties of a broker link's attach. They include those of
// [UserProperties].
func (c TopicClient) Properties(user string) amqp.Raw {
	if c.Action == Withdraw {
		c.Action = Find
	}
	fields := amqp.List{c.Tenant, c.Container, c.Name, string(c.Action)}
	if c.Attempt != "" {
		fields = append(fields, c.Attempt)
	}
	return amqp.AppendValue(nil, amqp.Map{
		{Key: propertyUser, Value: user},
		{Key: propertyTopicClient, Value: fields},
	})
}

// ParseTopicClient reads the client of a topic or temporary node from link properties. Missing
// fields are empty.
func ParseTopicClient(properties amqp.Raw) TopicClient {
	v, _ := properties.Value()
	m, _ := v.(amqp.Map)
	v, _ = m.Get(propertyTopicClient)
	list, _ := v.(amqp.List)
	var fields [5]string
	for i := range min(len(list), len(fields)) {
		fields[i], _ = list[i].(string)
	}
	c := TopicClient{fields[0], Identifier(fields[1]), Identifier(fields[2]), Action(fields[3]), Identifier(fields[4])}
	if c.Action == Find && c.Attempt != "" {
		c.Action = Withdraw
	}
	return c
}

// maxIdentifier bounds the container ids and subscription names that brokers keep, in bytes.
const maxIdentifier = 256

// Identifier returns a client's container id or subscription name as brokers keep it. One that is
// too long, or is not UTF-8, ends in a hash instead.
func Identifier(text string) string {
	if len(text) <= maxIdentifier && utf8.ValidString(text) {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%s...%x", strings.ToValidUTF8(text[:min(len(text), maxIdentifier-35)], ""), sum[:16])
}

// SubscriptionMark follows the topic in the name of a subscription's queue. Clients cannot create a
// queue with such a name.
const SubscriptionMark = "/$sub/"

// RetainedName returns the name of the queue that holds a topic's retained values. The name of a
// client's subscription has one more slash.
func RetainedName(topic string) string { return topic + SubscriptionMark + "$retained" }

// SubscriptionName returns the name of the subscription that a link asks for. The links of a shared
// subscription differ after a '|'.
func SubscriptionName(linkName string, s *amqp.Source) string {
	if IsShared(s) {
		linkName, _, _ = strings.Cut(linkName, "|")
	}
	return Identifier(linkName)
}

// IsDurable reports whether a source asks for a subscription that outlives its link.
func IsDurable(s *amqp.Source) bool { return s.Durable.V != 0 }

// IsShared reports whether a source asks for a subscription that may have several consumers.
func IsShared(s *amqp.Source) bool { return s.Capabilities.HasSymbol(capShared) }

// NamesTopic reports whether a source says that its address is a topic, as JMS does.
func NamesTopic(s *amqp.Source) bool { return s.Capabilities.HasSymbol(CapTopic) }

// TargetsTopic reports whether a sender takes its target for a topic. t may be nil.
func TargetsTopic(t *amqp.Target) bool { return t != nil && t.Capabilities.HasSymbol(CapTopic) }

// NeedsTopic reports whether a source asks for what the queue name cannot give: a subscription of its
// own, or noLocal. A durable source alone does not, because clients also attach those to queues. JMS
// programs may pass a declared subscription or a temporary queue to createTopic.
func NeedsTopic(name string, s *amqp.Source) bool {
	_, _, isDeclared := SplitDeclared(name)
	_, _, noLocal, _ := TopicFilters(s.Filter)
	return IsShared(s) || noLocal || (NamesTopic(s) && (IsDurable(s) || !(isDeclared || IsRouterName(name))))
}

// SuggestsTopic reports whether a source is durable or shared, or names a topic as JMS does.
func SuggestsTopic(s *amqp.Source) bool {
	return IsDurable(s) || IsShared(s) || NamesTopic(s)
}

// NotATopic returns the error for a source that [NeedsTopic], but whose address is a queue.
func NotATopic(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"%q is a queue, and a subscription needs a topic: consume from it as a queue, or use the name of a topic or the prefix of a topicTemplate", name)}
}

// IsGlobal reports whether a source asks for a shared subscription that belongs to no container.
func IsGlobal(s *amqp.Source) bool { return IsShared(s) && s.Capabilities.HasSymbol(capGlobal) }

// ResumingSource returns the source by which to find the durable subscription of an attach without
// a source. Such an attach has the capabilities shared and global on the link.
func ResumingSource(a *amqp.Attach) *amqp.Source {
	return &amqp.Source{Durable: amqp.Some(durableUnsettledState), Capabilities: keepSymbols(a.DesiredCapabilities, capShared, capGlobal)}
}

const durableUnsettledState uint32 = 2

// The descriptors of the filters that a subscription applies besides a selector.
const (
	noLocalFilter     amqp.Symbol = "apache.org:no-local-filter:list"
	noLocalFilterCode uint64      = 0x468C00000003
)

// TopicFilters returns the filters that a subscription applies from a source's filter set, as a set
// of their own: one selector, and no-local. others reports whether the set had more. A blank
// selector has the text "".
func TopicFilters(set amqp.Raw) (applied amqp.Raw, text string, noLocal, others bool) {
	if set.IsNull() {
		return nil, "", false, false
	}
	v, _ := set.Value()
	all, _ := v.(amqp.Map)
	var kept, rest amqp.Map
	for _, e := range all {
		if filter, _ := e.Value.(amqp.Described); !noLocal && (filter.Descriptor == any(noLocalFilter) || filter.Descriptor == any(noLocalFilterCode)) {
			kept, noLocal = append(kept, e), true
		} else {
			rest = append(rest, e)
		}
	}
	one, text, others := SplitFilters(amqp.AppendValue(nil, rest))
	if strings.TrimSpace(text) == "" {
		text = ""
	}
	if one != nil {
		v, _ = one.Value()
		m, _ := v.(amqp.Map)
		kept = append(kept, m...)
	}
	if kept != nil {
		applied = amqp.AppendValue(nil, kept)
	}
	return applied, text, noLocal, others
}

// TopicSourceInForce returns the parts of a requested source that a topic honours.
func TopicSourceInForce(asked *amqp.Source) *amqp.Source {
	s := SourceInForce(asked)
	s.DistributionMode = "copy"
	s.Filter, _, _, _ = TopicFilters(asked.Filter)
	s.Capabilities = keepSymbols(asked.Capabilities, CapTopic, TemporaryTopic, capShared, capGlobal)
	if IsDurable(asked) {
		s.Durable, s.ExpiryPolicy = asked.Durable, "never"
	}
	return s
}

// TopicTargetInForce returns the parts of a requested target that a topic honours.
func TopicTargetInForce(asked *amqp.Target) *amqp.Target {
	t := TargetInForce(asked)
	t.Capabilities = keepSymbols(asked.Capabilities, CapTopic, TemporaryTopic)
	return t
}

// DurableSource returns the AMQP source that describes an existing durable subscription: its
// durability, filters and capabilities. It leaves the address and the expiry policy unset.
func DurableSource(selectorText string, noLocal, shared, global bool) *amqp.Source {
	capabilities := []amqp.Symbol{CapTopic}
	if shared {
		capabilities = append(capabilities, capShared)
	}
	if global {
		capabilities = append(capabilities, capGlobal)
	}
	var filters amqp.Map
	if selectorText != "" {
		filters = append(filters, amqp.MapEntry{Key: amqp.Symbol("jms-selector"), Value: amqp.Described{Descriptor: selector.FilterCode, Value: selectorText}})
	}
	if noLocal {
		filters = append(filters, amqp.MapEntry{Key: amqp.Symbol("no-local"), Value: amqp.Described{Descriptor: noLocalFilterCode, Value: amqp.List{}}})
	}
	s := &amqp.Source{Durable: amqp.Some(durableUnsettledState), Capabilities: amqp.AppendValue(nil, capabilities)}
	if filters != nil {
		s.Filter = amqp.AppendValue(nil, filters)
	}
	return s
}

// A Subscription is what a router needs to create a broker's durable subscription at another
// broker.
type Subscription struct {
	Client          TopicClient // the subscriber's identity, without an action
	Topic, Selector string
	NoLocal, Shared bool
	User            string // the user whose quotas the subscription counts against
	Site            string // see [Owner.Site]
	Grant           Grant
	Declared        bool // an operator declared the subscription; only Topic and Client.Name, its address, are set
	Replica         bool // the subscription is live at another site; only Client is set
}

// Source returns the subscription's source, without an address.
func (s *Subscription) Source() *amqp.Source {
	return DurableSource(s.Selector, s.NoLocal, s.Shared, s.Shared && s.Client.Container == "")
}

// OfferedOnLink returns the capabilities that an attach desires and that queues and topics have, or
// nil. A client asks on the link if the connection has not offered them.
func OfferedOnLink(a *amqp.Attach) amqp.Raw {
	return keepSymbols(a.DesiredCapabilities, SharedSubscriptions, DelayedDelivery)
}
