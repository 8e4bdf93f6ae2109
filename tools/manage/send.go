package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"time"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/report"
)

// MessageOptions are the options of send and receive.
type MessageOptions struct {
	Count      int
	Durable    bool
	TTL        *cli.Seconds // nil if --ttl was not given
	Stdin      bool
	Body       *string // nil if --body was not given
	Properties string  // a JSON map, or ""
	JSON       bool
	Bus        string   // the value of -b, if given, for suggested commands
	Login      []string // their other connection arguments
}

// A MessageTask is a send or receive operation whose arguments have been checked.
type MessageTask func(ctx context.Context, conn *client.Conn, s cli.Streams) error

// splitAddress returns the first argument, which is the address, and the others.
func splitAddress(args []string) (address string, rest []string, err error) {
	for _, arg := range args {
		if unknownOption.MatchString(arg) {
			return "", nil, cli.UsageError("unknown option " + arg)
		}
	}
	if len(args) == 0 || args[0] == "" {
		return "", nil, cli.UsageError("No address specified")
	}
	return args[0], args[1:], nil
}

// ParseSend checks the arguments of send: an address and the bodies. Any error is a cli.UsageError.
func ParseSend(args []string, o MessageOptions) (MessageTask, error) {
	address, bodies, err := splitAddress(args)
	if err != nil {
		return nil, err
	}
	if o.Body != nil {
		bodies = append([]string{*o.Body}, bodies...)
	}
	switch {
	case o.Stdin && len(bodies) > 0:
		return nil, cli.UsageError("--stdin cannot be combined with a body on the command line")
	case !o.Stdin && len(bodies) == 0:
		return nil, cli.UsageError("No body specified: give it after the address, or use --stdin")
	case o.Count < 1:
		return nil, cli.UsageError("--count must be at least 1")
	}
	template, err := messageTemplate(o)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, conn *client.Conn, s cli.Streams) error {
		sender, err := conn.OpenSender(ctx, address)
		if err != nil {
			return err
		}
		tally, err := sender.SendAll(ctx, func(ctx context.Context) iter.Seq2[[]byte, error] {
			return encodeAll(template, bodiesOf(ctx, bodies, s.In), o.Count)
		})
		if err == nil || tally.Accepted() > 0 {
			fmt.Fprintf(s.Out, "sent %s to %s\n", problem.Messages(int64(tally.Accepted())), address)
		}
		switch {
		case err == nil:
		case o.Stdin:
			err = explainStop(err, tally, numbering{"line", o.Count})
		case len(bodies) > 1 || o.Count > 1:
			err = explainStop(err, tally, numbering{"body", o.Count})
		case len(tally.Unknown) > 0 && errors.Is(err, context.Canceled):
			err = errInterrupted
		}
		if failure, ok := errors.AsType[*client.Failure](err); ok && (failure.Kind == "Timeout" || failure.Kind == "SendException") {
			return fmt.Errorf("%w\nFor the cause, run: %s", err, report.WhyCommand(o.Bus, address, o.Login...))
		}
		return err
	}, nil
}

// errInterrupted replaces the silent error of Ctrl-C when an outcome is unknown.
var errInterrupted = client.Failf("KeyboardInterrupt", "interrupted before an outcome arrived, so the message may or may not have been delivered")

// explainStop adds to the error of a send the first message that was not accepted, and what has
// become of the others.
func explainStop(err error, t client.Tally, n numbering) error {
	first := t.Sent + 1
	switch {
	case len(t.Refused) > 0:
		first = t.Refused[0]
	case len(t.Unknown) > 0:
		first = t.Unknown[0]
		if errors.Is(err, context.Canceled) {
			err = errInterrupted
		}
	case !errors.As(err, new(*client.Failure)):
		return err // an error of the input follows the lines that the count covers
	}
	return fmt.Errorf("%s: %w%s", n.name(first), err, n.describe(t))
}

// messageTemplate returns a message with everything but the body.
func messageTemplate(o MessageOptions) (amqp.Message, error) {
	m := amqp.Message{Header: &amqp.Header{Durable: o.Durable}}
	if o.TTL != nil {
		ttl := o.TTL.Duration().Round(time.Millisecond).Milliseconds()
		if ttl < 1 || ttl > math.MaxUint32 {
			return m, cli.UsageError("--ttl must be between 1ms and 49 days; omit it for messages that do not expire")
		}
		m.Header.TTL = amqp.Some(uint32(ttl))
	}
	if o.Properties == "" {
		return m, nil
	}
	parsed, _ := client.ParseJSON([]byte(o.Properties))
	properties, ok := parsed.(client.Map)
	if !ok {
		return m, cli.UsageError(`--properties must be a JSON map, such as '{"colour": "red"}'`)
	}
	for _, e := range properties {
		switch e.Value.(type) {
		case client.Map, []any: // AMQP 1.0 part 3 §3.2.5
			return m, cli.UsageError(fmt.Sprintf("--properties: the value of '%s' must not be a map or a list", e.Key))
		}
		m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: e.Key, Value: e.Value})
	}
	return m, nil
}

// bodiesOf yields the given bodies or, if there are none, the lines of in.
func bodiesOf(ctx context.Context, given []string, in io.Reader) iter.Seq2[string, error] {
	if len(given) == 0 {
		return textfile.Lines(interruptibleReader{ctx, in}, safefile.Large)
	}
	return func(yield func(string, error) bool) {
		for _, body := range given {
			if !yield(body, nil) {
				return
			}
		}
	}
}

// An interruptibleReader lets Ctrl-C or a refusal end a wait for standard input. The abandoned read ends with the process.
type interruptibleReader struct {
	ctx context.Context
	in  io.Reader
}

func (r interruptibleReader) Read(p []byte) (int, error) {
	var n int
	buf, done := make([]byte, len(p)), make(chan error, 1)
	go func() {
		var err error
		n, err = r.in.Read(buf)
		done <- err
	}()
	select {
	case err := <-done:
		return copy(p, buf[:n]), err
	case <-r.ctx.Done():
		return 0, r.ctx.Err()
	}
}

// encodeAll yields count messages for each body.
func encodeAll(m amqp.Message, bodies iter.Seq2[string, error], count int) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for body, err := range bodies {
			if err != nil {
				yield(nil, err)
				return
			}
			m.BodyKind, m.Body = amqp.BodyValue, body
			if !utf8.ValidString(body) { // an AMQP string must be Unicode
				m.BodyKind, m.Body = amqp.BodyData, []byte(body)
			}
			encoded := m.Append(nil)
			for range count {
				if !yield(encoded, nil) {
					return
				}
			}
		}
	}
}
