package manage

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
)

// ParseReceive checks the arguments of receive: an address. Any error is a cli.UsageError.
func ParseReceive(args []string, o MessageOptions) (MessageTask, error) {
	address, rest, err := splitAddress(args)
	switch {
	case err != nil:
		return nil, err
	case len(rest) > 0:
		return nil, cli.UsageError("Unexpected arguments: " + strings.Join(rest, " "))
	case o.Count < 0:
		return nil, cli.UsageError("--count must not be negative")
	}
	return func(ctx context.Context, conn *client.Conn, s cli.Streams) error {
		receiver, err := conn.OpenReceiver(ctx, address)
		if err != nil {
			return err
		}
		receiver.Patient = o.Count == 0
		for n := 0; o.Count == 0 || n < o.Count; n++ {
			err := receiver.Receive(ctx, func(message []byte) error { return printMessage(s, message, o.JSON) })
			switch {
			case err == nil:
			case o.Count == 0 && ctx.Err() != nil:
				return nil // an interrupt is the normal end
			case n > 0:
				return fmt.Errorf("after %s: %w", problem.Messages(int64(n)), err)
			default:
				return err
			}
		}
		return nil
	}, nil
}

// printMessage prints one message and flushes it, so that a message is accepted only after it has been written.
func printMessage(s cli.Streams, encoded []byte, asJSON bool) error {
	m, err := amqp.DecodeMessage(encoded)
	if err != nil {
		return client.Failf("ValueError", "the message cannot be decoded and was not accepted: %w", err)
	}
	line, isBytes := bodyBytes(m)
	switch {
	case asJSON:
		line = client.AppendJSON(nil, describeMessage(m), client.OneLine)
	case !isBytes:
		line = client.AppendJSON(nil, bodyValue(m), client.OneLine)
	}
	if _, err := s.Data().Write(append(line, '\n')); err != nil {
		return err
	}
	return s.Flush()
}

// bodyBytes returns a body that is text or binary. ok is false for other bodies.
func bodyBytes(m *amqp.Message) (data []byte, ok bool) {
	switch body := m.Body.(type) {
	case string:
		return []byte(body), true
	case []byte:
		return slices.Clone(body), true
	case [][]byte:
		return bytes.Join(body, nil), true
	}
	return nil, false
}

// bodyValue returns a structured body as a JSON value.
func bodyValue(m *amqp.Message) any {
	sections, ok := m.Body.([]amqp.List)
	if !ok {
		return client.FromAMQP(m.Body)
	}
	return client.FromAMQP(slices.Concat(sections...))
}

// describeMessage returns the fields that a message has, for --json. A body that is not valid UTF-8 is given in base64.
func describeMessage(m *amqp.Message) (fields client.Map) {
	add := func(name string, value any, present bool) {
		if present {
			fields = append(fields, client.Entry{Key: name, Value: client.FromAMQP(value)})
		}
	}
	if h := m.Header; h != nil {
		add("durable", h.Durable, h.Durable)
		add("priority", h.Priority.V, h.Priority.Set)
		add("ttl", h.TTL.V, h.TTL.Set)
		add("deliveryCount", h.DeliveryCount, h.DeliveryCount > 0)
	}
	if p := m.Properties; p != nil {
		add("messageId", p.MessageID, p.MessageID != nil)
		add("userId", p.UserID, len(p.UserID) > 0)
		add("to", p.To.V, p.To.Set)
		add("subject", p.Subject.V, p.Subject.Set)
		add("replyTo", p.ReplyTo.V, p.ReplyTo.Set)
		add("correlationId", p.CorrelationID, p.CorrelationID != nil)
		add("contentType", p.ContentType, p.ContentType != "")
		add("contentEncoding", p.ContentEncoding, p.ContentEncoding != "")
		add("absoluteExpiryTime", p.AbsoluteExpiryTime.V, p.AbsoluteExpiryTime.Set)
		add("creationTime", p.CreationTime.V, p.CreationTime.Set)
		add("groupId", p.GroupID.V, p.GroupID.Set)
		add("groupSequence", p.GroupSequence.V, p.GroupSequence.Set)
		add("replyToGroupId", p.ReplyToGroupID.V, p.ReplyToGroupID.Set)
	}
	add("annotations", m.MessageAnnotations, len(m.MessageAnnotations) > 0)
	add("properties", m.ApplicationProperties, len(m.ApplicationProperties) > 0)
	switch data, isBytes := bodyBytes(m); {
	case !isBytes:
		return fields.With("body", bodyValue(m))
	case utf8.Valid(data):
		return fields.With("body", string(data))
	default:
		return fields.With("bodyBase64", base64.StdEncoding.EncodeToString(data))
	}
}
