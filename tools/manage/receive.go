package manage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/base/safetext"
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
		defer receiver.Close()
		receiver.Patient = o.Count == 0
		p := &printer{receiver: receiver, out: s.Unbuffered(), asJSON: o.JSON, escapes: s.Terminal}
		p.mayPrefetch = receiver.IsStored() && (o.Count > 0 || isRegularFile(p.out))
		switch err := p.run(ctx, cmp.Or(o.Count, math.MaxInt)); {
		case err == nil:
			return nil
		case o.Count == 0 && errors.Is(err, context.Canceled):
			return nil // an interrupt is the normal end
		case p.printed > 0:
			return fmt.Errorf("after %s: %w", problem.Messages(int64(p.printed)), err)
		default:
			return err
		}
	}, nil
}

const (
	// maxPrefetch is the most messages that receive asks for ahead of its output.
	maxPrefetch = 250
	// writeSize is the most bytes in a write of several lines. A pipe on Linux takes such a write
	// whole or not at all, and has space for it as soon as for a single line. So a slow reader
	// delays an acknowledgement no longer than it would without prefetch.
	writeSize = 4096
	// slowWrite is the duration from which a write shows that the output does not keep up.
	slowWrite = 10 * time.Millisecond
)

// A printer writes a receiver's messages as lines, and accepts each after its line is written.
//
// It asks ahead for no more messages than it has written since the output was last slow, so that a
// slow reader leaves the messages to other consumers.
type printer struct {
	receiver *client.Receiver
	out      io.Writer // without a buffer
	asJSON   bool
	escapes  bool // of control characters, for a terminal

	// mayPrefetch needs a queue or topic, which takes unwritten messages back. It also needs a count or
	// a file, because a pipe's reader that ends the run, such as head, discards what the pipe holds.
	mayPrefetch bool

	printed int // the messages written and accepted
	streak  int // the messages written since the last slow write
}

// run prints count messages, or fewer if ctx ends or an error occurs.
func (p *printer) run(ctx context.Context, count int) error {
	finishing, cancel := client.WithGrace(ctx)
	defer cancel()
	for p.printed < count && ctx.Err() == nil {
		p.receiver.AskUpTo(p.printed + min(p.prefetch(), count-p.printed))
		messages, err := p.receiver.Await(ctx)
		if err == nil {
			err = p.printSome(finishing, messages)
		}
		if err != nil && (ctx.Err() == nil || len(messages) > 0) {
			return err
		}
	}
	if p.printed < count && !p.receiver.IsStored() { // a message in flight could not be returned
		if err := p.printSome(finishing, p.receiver.Withdraw(finishing)); err != nil {
			return err
		}
	}
	if p.printed < count {
		return ctx.Err()
	}
	return nil
}

// prefetch returns how many messages may be asked for beyond those that are printed.
func (p *printer) prefetch() int {
	if !p.mayPrefetch {
		return 1
	}
	return min(max(p.streak, 1), maxPrefetch)
}

func isRegularFile(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

// printSome prints as many of the messages as fit into one write, and accepts those whose lines
// are written completely.
func (p *printer) printSome(ctx context.Context, messages [][]byte) error {
	var text []byte
	var ends []int // of each line in text
	for _, message := range messages {
		if len(ends) > 0 && len(text)+len(message) > writeSize {
			break // spares decoding a large message twice
		}
		line, err := p.format(message)
		if len(ends) > 0 && (err != nil || len(text)+len(line) >= writeSize) {
			break
		}
		if err != nil {
			return err
		}
		text = append(append(text, line...), '\n')
		ends = append(ends, len(text))
	}
	if len(ends) == 0 {
		return nil
	}
	start := time.Now()
	written, err := writeInterruptibly(ctx, p.out, text)
	complete, _ := slices.BinarySearch(ends, written+1)
	p.receiver.Accept(complete)
	p.printed += complete
	p.streak += complete
	if time.Since(start) >= slowWrite {
		p.streak = 0
	}
	if errors.Is(err, context.Canceled) && !p.receiver.IsStored() {
		return errUnwritten
	}
	return err
}

// errUnwritten replaces the silent error of Ctrl-C when a message may be lost.
var errUnwritten = client.Failf("KeyboardInterrupt", "interrupted while the output was blocked: one message was not written, and is lost if it was presettled or multicast")

// writeInterruptibly lets Ctrl-C end a wait for the reader of standard output. The abandoned write
// counts as not written, and ends with the process.
func writeInterruptibly(ctx context.Context, out io.Writer, text []byte) (int, error) {
	var n int
	done := make(chan error, 1)
	go func() {
		var err error
		n, err = out.Write(text)
		done <- err
	}()
	select {
	case err := <-done:
		return n, err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// format returns the line for a message, without its line break.
func (p *printer) format(encoded []byte) ([]byte, error) {
	m, err := amqp.DecodeMessage(encoded)
	if err != nil {
		return nil, client.Failf("ValueError", "the message cannot be decoded and was not accepted: %w", err)
	}
	line, isBytes := bodyBytes(m)
	switch {
	case p.asJSON:
		line = client.AppendJSON(nil, describeMessage(m), client.OneLine)
	case !isBytes:
		line = client.AppendJSON(nil, bodyValue(m), client.OneLine)
	}
	if p.escapes {
		line = []byte(safetext.EscapeLines(string(line)))
	}
	return line, nil
}

// bodyBytes returns a body that is text or binary. ok is false for other bodies.
func bodyBytes(m *amqp.Message) (data []byte, ok bool) {
	switch body := m.Body.(type) {
	case string:
		return []byte(body), true
	case []byte:
		return body, true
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
