package feed

import (
	"fmt"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
)

// This file has the forms of lines and gaps that qdstat and the console share.

// Kind says in one word which step of a message's way a line describes.
func Kind(l *tap.Line) string {
	switch {
	case l.IsReply:
		return "reply"
	case l.ToQueue:
		return "enqueue"
	case l.FromQueue:
		return "dequeue"
	}
	return "message"
}

// Object returns a line as the JSON object of qdstat --json, whose keys are a stable interface.
func Object(l *tap.Line) client.Map {
	orNull := func(text string) any {
		if text == "" {
			return nil
		}
		return text
	}
	object := func(c tap.Client) client.Map {
		return client.Map{{Key: "router", Value: c.Router}, {Key: "container", Value: c.Container}, {Key: "user", Value: orNull(c.User)}, {Key: "host", Value: orNull(c.Host)}}
	}
	var sender any
	if l.Sender != nil {
		sender = object(*l.Sender)
	}
	var ttl any
	if l.TTL != nil {
		ttl = int64(*l.TTL)
	}
	consumers, via := []any{}, []any{}
	for _, c := range l.Consumers {
		consumers = append(consumers, object(c))
	}
	for _, id := range l.Onward {
		via = append(via, id)
	}
	return client.Map{
		{Key: "time", Value: l.Time.UTC().Format("2006-01-02T15:04:05.000Z")}, {Key: "kind", Value: Kind(l)}, {Key: "address", Value: l.Address},
		{Key: "sender", Value: sender}, {Key: "consumers", Value: consumers}, {Key: "via", Value: via},
		{Key: "messageId", Value: orNull(l.MessageID)}, {Key: "correlationId", Value: orNull(l.CorrelationID)},
		{Key: "replyTo", Value: orNull(l.ReplyTo)}, {Key: "subject", Value: orNull(l.Subject)},
		{Key: "ttlMilliseconds", Value: ttl}, {Key: "groupId", Value: orNull(l.Group)}, {Key: "durable", Value: l.Durable},
		{Key: "outcome", Value: l.Outcome}, {Key: "error", Value: orNull(l.Error)},
		{Key: "tookMicroseconds", Value: l.Took.Microseconds()}, {Key: "properties", Value: orNull(l.Properties)}, {Key: "body", Value: orNull(l.Body)},
	}
}

// String returns the gap as a sentence.
func (g Gap) String() string {
	switch {
	case g.Router == "":
		return fmt.Sprintf("Skipped %d lines: %s.", g.Skipped, g.Reason)
	case g.Skipped > 0:
		return fmt.Sprintf("Router %s has skipped %d lines: %s.", g.Router, g.Skipped, g.Reason)
	}
	return fmt.Sprintf("Lines of router %s are missing: %s.", g.Router, g.Reason)
}
