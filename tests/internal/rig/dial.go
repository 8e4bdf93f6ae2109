package rig

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

// dialLimit is the lifetime of the context that Dial returns.
const dialLimit = 30 * time.Second

// Dial connects with go-amqp and begins a session. The returned context expires after dialLimit. The connection is closed
// when the test ends.
func Dial(t testing.TB, url string, o *amqp.ConnOptions) (*amqp.Session, context.Context) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), dialLimit)
	t.Cleanup(cancel)
	conn, err := amqp.Dial(ctx, url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	s, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s, ctx
}

// DurableMessage returns a message that survives a broker's restart.
func DurableMessage(body string) *amqp.Message {
	return &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: body}
}

// SendAccepted sends durable messages with the bodies 0 to count-1, and resends each until it is accepted.
func SendAccepted(t testing.TB, url, address string, count int) {
	t.Helper()
	s, ctx := Dial(t, url, nil)
	sender, err := s.NewSender(ctx, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := range count {
		for accepted := false; !accepted; {
			receipt, err := sender.SendWithReceipt(ctx, DurableMessage(fmt.Sprint(i)), nil)
			if err != nil {
				t.Fatalf("message %d: %v", i, err)
			}
			state, err := receipt.Wait(ctx)
			if err != nil {
				t.Fatalf("message %d: %v", i, err)
			}
			_, accepted = state.(*amqp.StateAccepted)
		}
	}
}
