// Package selector implements the message selectors of Jakarta Messaging (JMS 2.0 §3.8.1), which
// AMQP clients send in the filter apache.org:selector-filter:string.
//
// An identifier names an application property or a field of the message. Fields have their JMS
// names (JMSPriority), and their AMQP names with the prefix "amqp." and underscores for hyphens
// (amqp.reply_to). A missing value is unknown, which propagates by the three-valued logic of SQL; a
// message matches only if the result is true. Beyond the standard, strings are ordered by their
// bytes, and an identifier in double quotes may contain any character.
package selector

import (
	"math"

	"qdrouter/amqp"
)

// Filter and FilterCode are the descriptors of a selector in the filters of a source.
const (
	Filter     amqp.Symbol = "apache.org:selector-filter:string"
	FilterCode uint64      = 0x468C00000004
)

// A Selector is a parsed selector. It is not safe for concurrent use.
type Selector struct {
	root        *node
	identifiers []identifier
	values      []value        // the identifiers' values in the message being matched
	properties  map[string]int // the indexes of the application properties in identifiers, by name
	depth       amqp.Depth     // how many message sections it has to read
	size        int            // approximate memory use in bytes

	steps, budget int // steps spent and steps allowed in the latest match
}

// An identifier is the message field or property that a name refers to.
type identifier struct {
	text       string
	section    section
	field      int // index in the section's list
	conversion conversion
}

type section uint8

const (
	application section = iota
	header
	properties
	delivery // the delivery count, which the queue keeps
)

// A conversion says how a field's AMQP value is presented to the selector.
type conversion uint8

const (
	asIs            conversion = iota
	asDeliveryMode             // durable as PERSISTENT or NON_PERSISTENT
	asMessageID                // a message id as Qpid JMS shows it
	asCorrelationID            // like asMessageID, but a string gets no ID:AMQP_NO_PREFIX: prefix
	asRedelivered              // whether the number is above 0
	asCountPlusOne             // the number plus one
	asSigned                   // an unsigned 32-bit number as a Java int
	asTimeOrZero               // a time, or 0 if it is not set
)

// fields are the identifiers that are not application properties.
var fields = map[string]identifier{
	"JMSMessageID": {section: properties, field: 0, conversion: asMessageID}, "JMSCorrelationID": {section: properties, field: 5, conversion: asCorrelationID},
	"JMSType": {section: properties, field: 3}, "JMSTimestamp": {section: properties, field: 9, conversion: asTimeOrZero}, "JMSExpiration": {section: properties, field: 8, conversion: asTimeOrZero},
	"JMSDestination": {section: properties, field: 2}, "JMSReplyTo": {section: properties, field: 4},
	"JMSDeliveryMode": {section: header, field: 0, conversion: asDeliveryMode}, "JMSPriority": {section: header, field: 1},
	"JMSRedelivered": {section: delivery, conversion: asRedelivered}, "JMSXDeliveryCount": {section: delivery, conversion: asCountPlusOne},
	"JMSXUserID": {section: properties, field: 1}, "JMSXGroupID": {section: properties, field: 10}, "JMSXGroupSeq": {section: properties, field: 11, conversion: asSigned},

	"amqp.durable": {section: header, field: 0}, "amqp.delivery_mode": {section: header, field: 0, conversion: asDeliveryMode}, "amqp.priority": {section: header, field: 1},
	"amqp.ttl": {section: header, field: 2}, "amqp.first_acquirer": {section: header, field: 3},
	"amqp.delivery_count": {section: delivery}, "amqp.redelivered": {section: delivery, conversion: asRedelivered},
	"amqp.message_id": {section: properties, field: 0}, "amqp.user_id": {section: properties, field: 1}, "amqp.to": {section: properties, field: 2},
	"amqp.subject": {section: properties, field: 3}, "amqp.jms_type": {section: properties, field: 3}, "amqp.reply_to": {section: properties, field: 4},
	"amqp.correlation_id": {section: properties, field: 5}, "amqp.content_type": {section: properties, field: 6},
	"amqp.content_encoding": {section: properties, field: 7}, "amqp.absolute_expiry_time": {section: properties, field: 8},
	"amqp.creation_time": {section: properties, field: 9}, "amqp.group_id": {section: properties, field: 10},
	"amqp.group_sequence": {section: properties, field: 11}, "amqp.reply_to_group_id": {section: properties, field: 12},
}

// MatchQueued reports whether a queued message matches the selector. The message expires at the
// given time, in Unix milliseconds. With 0 it does not expire, and the selector does not see the
// ttl or the absolute-expiry-time that it arrived with.
func (s *Selector) MatchQueued(message []byte, deliveryCount uint32, expires int64) bool {
	return s.matchQueuedWithin(message, deliveryCount, expires, math.MaxInt)
}

// matchQueuedWithin reports whether a queued message matches, like MatchQueued, in at most maxSteps
// evaluation steps.
func (s *Selector) matchQueuedWithin(message []byte, deliveryCount uint32, expires int64, maxSteps int) bool {
	return s.match(message, deliveryCount, amqp.Some(expires), maxSteps)
}

// match implements Match and, if expires is set, MatchQueued.
func (s *Selector) match(message []byte, deliveryCount uint32, expires amqp.Opt[int64], maxSteps int) bool {
	m := Message{deliveryCount: deliveryCount, expires: expires}
	m.read(message, s.depth, s.properties, maxSteps)
	return s.test(&m, m.steps, maxSteps)
}

// MatchRead reports whether a parsed message matches, within a limit on the evaluation steps.
// [Index.Read] must have read the message while the index had the selector.
func (s *Selector) MatchRead(m *Message, maxSteps int) bool { return s.test(m, 0, maxSteps) }

// test reports whether m matches the selector, within a budget of at most maxSteps. spent is the
// number of steps already used to read m.
func (s *Selector) test(m *Message, spent, maxSteps int) bool {
	s.steps, s.budget = spent+len(s.identifiers), min(baseSteps+m.ends[s.depth], maxSteps)
	if s.depth >= m.valid {
		return false
	}
	s.load(m)
	v := s.eval(s.root)
	clear(s.values) // the values would keep the message in memory
	return v.kind == kindBool && v.truth && s.steps <= s.budget
}

// load sets the values of the identifiers.
func (s *Selector) load(m *Message) {
	for i := 0; i < len(s.identifiers) && s.steps <= s.budget; i++ {
		v, steps := m.valueOf(&s.identifiers[i])
		s.values[i] = v
		s.steps += steps
	}
}
