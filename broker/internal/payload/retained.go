package payload

import (
	"encoding/binary"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The application properties of a topic with retained values (QUEUE 7.15). They are no annotations,
// because JMS hides those, and their names are valid in JMS and in selectors.
const (
	retainedProperty = "qd_retained" // the message was published before its subscription began
	deleteProperty   = "qd_delete"   // the message deletes the value of its key
)

// applicationProperty returns an application property of a queued payload, or nil.
func applicationProperty(payload []byte, name string) amqp.Raw {
	s, err := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, true)
	if err != nil {
		return nil
	}
	return queuelink.Lookup(s.ApplicationProperties.Value(payload), amqp.Symbol(name))
}

// A Retention is what the application properties of a payload mean to a topic with retained values.
type Retention struct {
	Key      string // the topic's lastValueKey, for which the payload was read
	HasValue bool   // the payload has the property Key
	Deletes  bool   // see [Deletes]
	IsMarked bool   // the payload has retainedProperty, or had it before [AsLive]
}

// ReadRetention reads the Retention of a payload in one pass. Of a repeated property, the first counts.
func ReadRetention(payload []byte, key string) Retention {
	s, err := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, true)
	if err != nil {
		return Retention{Key: key}
	}
	var ofKey, ofDelete amqp.Raw
	isMarked := false
	it, _ := amqp.IterMap(s.ApplicationProperties.Value(payload))
	for encoded, value, ok := it.Next(); ok; encoded, value, ok = it.Next() {
		name, _ := encoded.Text()
		if ofKey == nil && string(name) == key {
			ofKey = value
		}
		if ofDelete == nil && string(name) == deleteProperty {
			ofDelete = value
		}
		isMarked = isMarked || string(name) == retainedProperty
	}
	return Retention{Key: key, HasValue: !ofKey.IsNull(), Deletes: isTrue(ofDelete), IsMarked: isMarked}
}

// Deletes reports whether a payload asks to delete the retained value of its key.
func Deletes(payload []byte) bool { return isTrue(applicationProperty(payload, deleteProperty)) }

// isTrue reports whether a property is true, or the text "true", which is all that some tools can send.
func isTrue(v amqp.Raw) bool {
	if text, ok := v.Text(); ok {
		return string(text) == "true"
	}
	const longestBoolean = 2
	if v.IsNull() || len(v) > longestBoolean {
		return false
	}
	value, _ := v.Value()
	return value == true
}

var (
	retainedEntry = amqp.AppendValue(amqp.AppendValue(nil, retainedProperty), true)
	deleteEntry   = amqp.AppendValue(amqp.AppendValue(nil, deleteProperty), true)
)

// AsRetained returns a copy of a payload with retainedProperty. The payload must have application
// properties, as every retained value has.
func AsRetained(payload []byte) []byte { return withMark(payload, retainedEntry) }

// AsLive returns a payload without retainedProperty, which only a subscription's own topic may set. It
// also returns the result's Retention for key, whose IsMarked says whether the property was removed.
func AsLive(payload []byte, key string) ([]byte, Retention) {
	r := ReadRetention(payload, key)
	if !r.IsMarked {
		return payload, r
	}
	payload = withMark(payload, nil)
	r = ReadRetention(payload, key)
	r.IsMarked = true
	return payload, r
}

func withMark(payload, entry []byte) []byte {
	s, _ := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, true)
	section := s.ApplicationProperties
	b := append(make([]byte, 0, len(payload)+len(entry)+map32Head), payload[:section.Start]...)
	return append(appendProperties(b, section.Value(payload), entry, retainedProperty), payload[section.End:]...)
}

// AsDeletion returns the payload of a message that deletes a value. It has the value's message annotations
// and application properties, and no time to live or content. It has no id either, by which a duplicate window would
// take it for the value.
func AsDeletion(value []byte) []byte {
	s, _ := amqp.WalkMessage(value, amqp.DepthApplicationProperties, true)
	b := slices.Clone(value[s.MessageAnnotations.Start:s.MessageAnnotations.End])
	b = appendProperties(b, s.ApplicationProperties.Value(value), deleteEntry, retainedProperty, deleteProperty, duplicateProperty)
	return amqp.AppendValue(append(b, 0, 0x53, amqp.CodeValue), nil)
}

// appendProperties appends a section with some application properties less the omitted ones, and with
// an encoded entry unless that is nil.
func appendProperties(b []byte, properties amqp.Raw, entry []byte, omitted ...string) []byte {
	b = append(b, 0, 0x53, amqp.CodeApplicationProperties, 0xd1)
	sizeAt, count := len(b), uint32(0)
	b = append(b, make([]byte, map32Head-1)...)
	it, _ := amqp.IterMap(properties)
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if name, _ := key.Text(); !slices.Contains(omitted, string(name)) {
			b, count = append(append(b, key...), value...), count+2
		}
	}
	if entry != nil {
		b, count = append(b, entry...), count+2
	}
	binary.BigEndian.PutUint32(b[sizeAt:], uint32(len(b)-sizeAt-4))
	binary.BigEndian.PutUint32(b[sizeAt+4:], count)
	return b
}
