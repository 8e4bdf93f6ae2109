// Package selector has the filters by which consumers choose messages: the selectors of Jakarta Messaging (JMS 2.0
// §3.8.1), as AMQP clients send them in the filter apache.org:selector-filter:string.
//
// A name is that of an application property, or of a field of the message: those that start with JMS as Jakarta
// Messaging has them, and amqp. with the field's name, its hyphens as underscores (amqp.reply_to). What a message does
// not have is unknown, and so is what is made of it, by the rules of SQL: a message is taken only for what is true.
// Beyond the standard, strings are ordered by their bytes, and a name in double quotes may contain any character.
package selector

import (
	"qdrouter/amqp"
)

// Filter and FilterCode are the descriptors of a selector in the filters of a source.
const (
	Filter     amqp.Symbol = "apache.org:selector-filter:string"
	FilterCode uint64      = 0x468C00000004
)

// A Selector is one that was parsed. It is for one goroutine at a time.
type Selector struct {
	root  *node
	names []name
	depth amqp.Depth // the sections that it needs
	size  int        // see Size

	// Indices in names.
	properties map[string]int // of application properties
	fields     []int          // of all others

	steps, budget int // of the latest match
}

// name is what an identifier stands for, with its value in the message under test.
type name struct {
	text    string
	section section
	field   int // of the section's list
	as      as
	value   value
}

type section uint8

const (
	application section = iota
	header
	properties
	delivery // the number of deliveries that failed
)

// as says how a field is to be seen.
type as uint8

const (
	plain      as = iota
	mode          // durable as PERSISTENT or NON_PERSISTENT
	messageID     // ids as Qpid JMS writes them
	relationID    // the same, but for strings
	again         // whether a number is above 0
	next          // a number and one
	millis        // a time that is 0 when it is not set
)

// fields are the names that are no application properties.
var fields = map[string]name{
	"JMSMessageID": {section: properties, field: 0, as: messageID}, "JMSCorrelationID": {section: properties, field: 5, as: relationID},
	"JMSType": {section: properties, field: 3}, "JMSTimestamp": {section: properties, field: 9, as: millis}, "JMSExpiration": {section: properties, field: 8, as: millis},
	"JMSDestination": {section: properties, field: 2}, "JMSReplyTo": {section: properties, field: 4},
	"JMSDeliveryMode": {section: header, field: 0, as: mode}, "JMSPriority": {section: header, field: 1},
	"JMSRedelivered": {section: delivery, as: again}, "JMSXDeliveryCount": {section: delivery, as: next},
	"JMSXUserID": {section: properties, field: 1}, "JMSXGroupID": {section: properties, field: 10}, "JMSXGroupSeq": {section: properties, field: 11},

	"amqp.durable": {section: header, field: 0}, "amqp.delivery_mode": {section: header, field: 0, as: mode}, "amqp.priority": {section: header, field: 1},
	"amqp.ttl": {section: header, field: 2}, "amqp.first_acquirer": {section: header, field: 3},
	"amqp.delivery_count": {section: delivery}, "amqp.redelivered": {section: delivery, as: again},
	"amqp.message_id": {section: properties, field: 0}, "amqp.user_id": {section: properties, field: 1}, "amqp.to": {section: properties, field: 2},
	"amqp.subject": {section: properties, field: 3}, "amqp.jms_type": {section: properties, field: 3}, "amqp.reply_to": {section: properties, field: 4},
	"amqp.correlation_id": {section: properties, field: 5}, "amqp.content_type": {section: properties, field: 6},
	"amqp.content_encoding": {section: properties, field: 7}, "amqp.absolute_expiry_time": {section: properties, field: 8},
	"amqp.creation_time": {section: properties, field: 9}, "amqp.group_id": {section: properties, field: 10},
	"amqp.group_sequence": {section: properties, field: 11}, "amqp.reply_to_group_id": {section: properties, field: 12},
}

// Match reports whether the selector takes an encoded message that failed to be delivered so often. It reads each
// section that it needs once. What is no message is not taken.
func (s *Selector) Match(message []byte, deliveryCount uint32) bool {
	return s.match(message, deliveryCount, amqp.Opt[int64]{})
}

// MatchQueued is Match for a message in a queue, which expires at that time in milliseconds since 1970. With 0 it does
// not expire, and the selector does not see the ttl or the absolute-expiry-time that it arrived with.
func (s *Selector) MatchQueued(message []byte, deliveryCount uint32, expires int64) bool {
	return s.match(message, deliveryCount, amqp.Some(expires))
}

func (s *Selector) match(message []byte, deliveryCount uint32, expires amqp.Opt[int64]) bool {
	sections, err := amqp.WalkMessage(message, s.depth, true)
	s.steps, s.budget = len(s.names), baseSteps+sections.End
	if err != nil {
		return false
	}
	for i := range s.names {
		n := &s.names[i]
		n.value = value{}
		switch {
		case n.section == delivery:
			n.value = n.as.see(number(int64(deliveryCount)))
		case n.section == header && n.field == 0:
			n.value = n.as.see(boolean(false))
		case n.section == header && n.field == 1:
			n.value = number(4)
		case n.as == millis:
			n.value = number(0)
		}
	}
	s.list(header, sections.Header, message)
	s.list(properties, sections.Properties, message)
	if expires.Set {
		s.setExpiry(expires.V)
	}
	if sections.ApplicationProperties.Present() {
		it, err := amqp.IterMap(sections.ApplicationProperties.Value(message))
		if err != nil {
			return false
		}
		for k, v, ok := it.Next(); ok; k, v, ok = it.Next() {
			text, _ := k.Text()
			s.spend(1 + len(text)/bytesPerStep)
			if i, wanted := s.properties[string(text)]; wanted {
				s.names[i].value = decode(v)
			}
		}
	}
	v := s.eval(s.root)
	return v.kind == isBool && v.is && s.steps <= s.budget
}

// setExpiry makes the expiry fields agree with the time at which the message expires.
func (s *Selector) setExpiry(expires int64) {
	for _, i := range s.fields {
		switch n := &s.names[i]; n.text {
		case "JMSExpiration":
			if expires == 0 || n.value.exact == 0 {
				n.value = number(expires)
			}
		case "amqp.ttl", "amqp.absolute_expiry_time":
			if expires == 0 && n.value.exact > 0 {
				n.value = value{}
			}
		}
	}
}

// lastField is the highest index that a name in fields has.
const lastField = 12

// list reads the fields of a section that is a list.
func (s *Selector) list(of section, r amqp.Range, message []byte) {
	if !r.Present() {
		return
	}
	it, err := amqp.IterList(r.Value(message))
	if err != nil {
		return
	}
	field := 0
	for v, ok := it.Next(); ok && field <= lastField; v, ok = it.Next() {
		for _, i := range s.fields {
			if n := &s.names[i]; n.section == of && n.field == field && !v.IsNull() {
				s.spend(len(v) / bytesPerStep)
				n.value = n.as.id(v)
			}
		}
		field++
	}
}
