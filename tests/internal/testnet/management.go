package testnet

import (
	"context"
	"reflect"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
)

// A ManagementClient sends requests to $management.
type ManagementClient struct {
	T        *testing.T
	Ctx      context.Context
	Session  *amqp.Session
	Requests *amqp.Sender
	Replies  *amqp.Receiver
}

// NewManagementClient connects to the management node of the router at url.
func NewManagementClient(t *testing.T, ctx context.Context, url string, o *amqp.ConnOptions) *ManagementClient {
	t.Helper()
	conn, err := amqp.Dial(ctx, url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	a := &ManagementClient{T: t, Ctx: ctx}
	if a.Session, err = conn.NewSession(ctx, nil); err == nil {
		if a.Replies, err = a.Session.NewReceiver(ctx, "", &amqp.ReceiverOptions{DynamicAddress: true, Credit: 200}); err == nil {
			a.Requests, err = a.Session.NewSender(ctx, "$management", nil)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Send sends a request without waiting for its reply.
func (a *ManagementClient) Send(replyTo string, correlation any, properties map[string]any, body any) error {
	m := &amqp.Message{Properties: &amqp.MessageProperties{CorrelationID: correlation}, ApplicationProperties: properties, Value: body}
	if replyTo != "" {
		m.Properties.ReplyTo = &replyTo
	}
	return a.Requests.Send(a.Ctx, m, nil)
}

// Receive takes the next reply.
func (a *ManagementClient) Receive() (*amqp.Message, error) {
	reply, err := a.Replies.Receive(a.Ctx, nil)
	if err != nil {
		return nil, err
	}
	return reply, a.Replies.AcceptMessage(a.Ctx, reply)
}

// Request sends a request and returns the reply, which must have the given status and the request's correlation-id, with the same
// type.
func (a *ManagementClient) Request(correlation any, properties map[string]any, body any, status int32) *amqp.Message {
	a.T.Helper()
	if err := a.Send(a.Replies.Address(), correlation, properties, body); err != nil {
		a.T.Fatalf("%v: %v", properties, err)
	}
	reply, err := a.Receive()
	if err != nil {
		a.T.Fatalf("%v: %v", properties, err)
	}
	if code := reply.ApplicationProperties["statusCode"]; code != status || reply.ApplicationProperties["statusDescription"] == "" {
		a.T.Errorf("%v: status %v %q, want %d and a text", properties, code, reply.ApplicationProperties["statusDescription"], status)
	}
	if got := reply.Properties.CorrelationID; !reflect.DeepEqual(got, correlation) {
		a.T.Errorf("%v: correlation-id %T %v, want %T %v", properties, got, got, correlation, correlation)
	}
	return reply
}

// RowsWith returns the table rows in a demo's output that contain text, with their cells separated by single spaces.
func RowsWith(out, text string) (rows []string) {
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); strings.HasPrefix(line, "  ") && strings.Contains(line, " "+text+" ") {
			rows = append(rows, strings.Join(fields, " "))
		}
	}
	return rows
}
