package management

import (
	"cmp"
	"fmt"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/internal/base/safetext"
)

// Limits of BROWSE (docs/reference/details/limits.md).
const (
	maxBrowseCount = 1000     // messages
	maxBrowseBody  = 1000     // bytes of each body
	maxBrowseReply = 16 << 20 // bytes of memory of all the descriptions, whose properties are not truncated
)

// browseQueue answers BROWSE with a list of descriptions of the selected messages: up to the argument count (default 10, at most
// maxBrowseCount). It fails if they exceed maxBrowseReply.
func browseQueue(a *Agent, r messageRequest) (any, error) {
	count := min(cmp.Or(countArgument(r.args), 10), maxBrowseCount)
	list, size := amqp.List{}, int64(0)
	err := r.broker.BrowseSelected(r.queue, r.selection, func(m *broker.Browsed) bool {
		shown := describeMessage(a, m)
		n, _ := amqp.DecodedSize((&amqp.Message{Body: shown}).Append(nil))
		if size += n; size > maxBrowseReply {
			return false
		}
		list = append(list, shown)
		return len(list) < count
	})
	switch {
	case err != nil && len(list) > 0:
		return nil, badRequest("%s; count=%d returns the messages before that position", oneLine(err), len(list))
	case err != nil:
		return nil, badRequest("%s", oneLine(err))
	case size > maxBrowseReply:
		return nil, badRequest("the properties of these messages exceed the limit of %d bytes for a reply; %d of them fit, so lower count",
			maxBrowseReply, len(list))
	}
	return list, nil
}

// describeMessage returns a readable summary of a message. Absent fields are omitted. A message that cannot be decoded gets an
// "error" entry.
func describeMessage(a *Agent, m *broker.Browsed) amqp.Map {
	shown := amqp.Map{
		{Key: "position", Value: int64(m.Seq)},
		{Key: "fingerprint", Value: m.Fingerprint()},
		{Key: "size", Value: int64(m.Size)},
		{Key: "ageSeconds", Value: int64(secondsSince(a.now(), m.Arrived))},
		{Key: "durable", Value: m.Durable},
		{Key: "priority", Value: int32(m.Priority)},
		{Key: "deliveryCount", Value: int64(m.DeliveryCount)},
	}
	add := func(key string, value any) {
		if value != nil && value != "" {
			shown = append(shown, amqp.MapEntry{Key: key, Value: value})
		}
	}
	add("deliveryTime", timeText(m.Due()))
	message, err := amqp.DecodeCompactMessage(m.Payload)
	if err != nil {
		add("error", fmt.Sprintf("the message cannot be decoded: %v", err))
		// The properties are useful even if the body has too many values.
		s, _ := amqp.WalkMessage(m.Payload, amqp.DepthApplicationProperties, true)
		if message, err = amqp.DecodeCompactMessage(m.Payload[:s.End]); err != nil {
			return shown
		}
	}
	if p := message.Properties; p != nil {
		add("messageId", p.MessageID)
		add("correlationId", p.CorrelationID)
		add("subject", p.Subject.V)
		add("replyTo", p.ReplyTo.V)
		add("contentType", string(p.ContentType))
		add("groupId", p.GroupID.V)
	}
	for _, field := range deadLetterFields {
		value, _ := message.MessageAnnotations.Get(field.annotation)
		if t, ok := value.(amqp.Timestamp); ok {
			value = timeText(int64(t))
		}
		add(field.name, value)
	}
	if len(message.ApplicationProperties) > 0 {
		add("applicationProperties", message.ApplicationProperties)
	}
	add("body", bodyText(message))
	return shown
}

// deadLetterFields are the annotations of a dead letter, with the names that BROWSE gives them.
var deadLetterFields = []struct {
	name       string
	annotation amqp.Symbol
}{
	{"deadLetterQueue", broker.DeadLetterQueue}, {"deadLetterReason", broker.DeadLetterReason}, {"deadLetterDescription", broker.DeadLetterDescription},
	{"deadLetterTime", broker.DeadLetterTime}, {"deadLetterAttempts", broker.DeadLetterAttempts},
}

// timeText formats Unix milliseconds as RFC 3339 in UTC, and 0 as "".
func timeText(milliseconds int64) string {
	if milliseconds == 0 {
		return ""
	}
	return time.UnixMilli(milliseconds).UTC().Format("2006-01-02T15:04:05.000Z")
}

// bodyText returns the start of a message body as text.
func bodyText(m *amqp.Message) string {
	text := ""
	switch body := m.Body.(type) {
	case nil:
	case []byte:
		text = string(body[:min(len(body), 2*maxBrowseBody)])
	case string:
		text = body
	default:
		text = fmt.Sprint(fromAMQP(body))
	}
	if len(text) > maxBrowseBody {
		text = safetext.Truncate(text, maxBrowseBody) + "..."
	}
	return safetext.Valid(text)
}
