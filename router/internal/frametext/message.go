package frametext

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/amqp"
)

// MessageFields is the set of message fields that a connection logs (CFG G13).
type MessageFields uint32

// fieldNames lists the fields in the order in which they are logged.
var fieldNames = [...]string{
	"message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type",
	"content-encoding", "absolute-expiry-time", "creation-time", "group-id", "group-sequence",
	"reply-to-group-id", "app-properties",
}

// ParseMessageFields parses messageLoggingComponents, a comma-separated list of field names, and
// ignores unknown words. The first "all" or "none" overrides the rest of the list.
func ParseMessageFields(s string) MessageFields {
	var set MessageFields
	for word := range strings.SplitSeq(s, ",") {
		switch word = strings.TrimSpace(word); word {
		case "none":
			return 0
		case "all":
			return 1<<len(fieldNames) - 1
		}
		for i, name := range fieldNames {
			if name == word {
				set |= 1 << i
			}
		}
	}
	return set
}

// Format returns the selected fields of a message whose sections are s.
func (set MessageFields) Format(payload []byte, s *amqp.Sections) string {
	var p amqp.Properties
	if s.Properties.Present() {
		if _, err := p.Decode(payload[s.Properties.Start:s.Properties.End]); err != nil {
			return ""
		}
	}
	var parts []string
	add := func(i int, v any) {
		if set&(1<<i) != 0 && v != nil {
			parts = append(parts, fieldNames[i]+"="+messageValue(v))
		}
	}
	add(0, p.MessageID)
	if p.UserID != nil {
		add(1, p.UserID)
	}
	add(2, optString(p.To))
	add(3, optString(p.Subject))
	add(4, optString(p.ReplyTo))
	add(5, p.CorrelationID)
	if p.ContentType != "" {
		add(6, p.ContentType)
	}
	if p.ContentEncoding != "" {
		add(7, p.ContentEncoding)
	}
	if p.AbsoluteExpiryTime.Set {
		add(8, p.AbsoluteExpiryTime.V)
	}
	if p.CreationTime.Set {
		add(9, p.CreationTime.V)
	}
	add(10, optString(p.GroupID))
	if p.GroupSequence.Set {
		add(11, p.GroupSequence.V)
	}
	add(12, optString(p.ReplyToGroupID))
	if s.ApplicationProperties.Present() {
		if v, err := s.ApplicationProperties.Value(payload).Value(); err == nil {
			add(13, v)
		}
	}
	return strings.Join(parts, ", ")
}

func optString(o amqp.Opt[string]) any {
	if !o.Set {
		return nil
	}
	return o.V
}

// messageValue formats a value as the message log of Qpid Dispatch 1.19 does.
func messageValue(v any) string {
	switch v := v.(type) {
	case bool:
		if v {
			return "T"
		}
		return "F"
	case string:
		return Quote([]byte(v), 2047)
	case amqp.Symbol:
		return ":" + Quote([]byte(v), 2047)
	case amqp.Timestamp:
		return time.UnixMilli(int64(v)).Format(`"2006-01-02 15:04:05.000 -0700"`)
	case []byte:
		return "b" + Quote(v, 2047)
	case amqp.UUID:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[0:4], v[4:6], v[6:8], v[8:10], v[10:])
	case amqp.Map:
		parts := make([]string, len(v))
		for i, e := range v {
			parts[i] = messageValue(e.Key) + "=" + messageValue(MaskSecret(e))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	case amqp.List:
		parts := make([]string, len(v))
		for i, x := range v {
			parts[i] = messageValue(x)
		}
		return "[" + strings.Join(parts, ", ") + "]"
	}
	return fmt.Sprint(v)
}
