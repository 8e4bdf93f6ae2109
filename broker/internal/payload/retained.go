package payload

import (
	"encoding/binary"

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

// HasValue reports whether a payload has the application property key.
func HasValue(payload []byte, key string) bool { return !applicationProperty(payload, key).IsNull() }

// Deletes reports whether a payload asks to delete the retained value of its key. The property may be
// the text "true" too, which is all that some tools can send.
func Deletes(payload []byte) bool {
	v := applicationProperty(payload, deleteProperty)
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

var retainedEntry = amqp.AppendValue(amqp.AppendValue(nil, retainedProperty), true)

// AsRetained returns a copy of a payload with retainedProperty. The payload must have application
// properties, as every retained value has.
func AsRetained(payload []byte) []byte {
	s, _ := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, true)
	section := s.ApplicationProperties
	b := make([]byte, 0, len(payload)+len(retainedEntry)+map32Head)
	b = append(append(b, payload[:section.Start]...), 0, 0x53, amqp.CodeApplicationProperties, 0xd1)
	sizeAt, count := len(b), uint32(2)
	b = append(b, make([]byte, map32Head-1)...)
	it, _ := amqp.IterMap(section.Value(payload))
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if name, _ := key.Text(); string(name) != retainedProperty {
			b, count = append(append(b, key...), value...), count+2
		}
	}
	b = append(b, retainedEntry...)
	binary.BigEndian.PutUint32(b[sizeAt:], uint32(len(b)-sizeAt-4))
	binary.BigEndian.PutUint32(b[sizeAt+4:], count)
	return append(b, payload[section.End:]...)
}
