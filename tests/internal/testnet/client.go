package testnet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

// A GoClient is one run of a scenario with go-amqp.
type GoClient struct {
	T       *testing.T
	Ctx     context.Context
	URL     string
	Address string
}

// Must fails the test if err is not nil.
func (g *GoClient) Must(err error) {
	g.T.Helper()
	if err != nil {
		g.T.Fatal(err)
	}
}

// options enables TLS if the URL asks for it, with a client certificate unless the URL names a user.
func (g *GoClient) options() *amqp.ConnOptions {
	g.T.Helper()
	if !strings.HasPrefix(g.URL, "amqps:") {
		return &amqp.ConnOptions{}
	}
	folder := os.Getenv("TLS_FILES")
	text, err := os.ReadFile(folder + "/ca.pem")
	g.Must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	if strings.Contains(g.URL, "@") {
		return &amqp.ConnOptions{TLSConfig: &tls.Config{RootCAs: roots}}
	}
	own, err := tls.LoadX509KeyPair(folder+"/client.pem", folder+"/client.key")
	g.Must(err)
	return &amqp.ConnOptions{TLSConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}, SASLType: amqp.SASLTypeExternal("")}
}

// Session opens a connection, which closes with the test, and a session on it.
func (g *GoClient) Session() *amqp.Session {
	g.T.Helper()
	options := g.options()
	options.Properties = map[string]any{"product": "qdrouter client"} // our own programs get every outcome as it is (RT F54a)
	conn, err := amqp.Dial(g.Ctx, g.URL, options)
	g.Must(err)
	g.T.Cleanup(func() { conn.Close() })
	session, err := conn.NewSession(g.Ctx, nil)
	g.Must(err)
	return session
}

// Receiver attaches a receiver to address.
func (g *GoClient) Receiver(session *amqp.Session, address string, options *amqp.ReceiverOptions) *amqp.Receiver {
	g.T.Helper()
	receiver, err := session.NewReceiver(g.Ctx, address, options)
	g.Must(err)
	return receiver
}

// Sender attaches a sender to address.
func (g *GoClient) Sender(session *amqp.Session, address string) *amqp.Sender {
	g.T.Helper()
	sender, err := session.NewSender(g.Ctx, address, nil)
	g.Must(err)
	return sender
}

// TextMessage returns a message whose body is a string.
func TextMessage(body string) *amqp.Message { return &amqp.Message{Value: body} }

// OutcomeOf waits until the delivery is settled and returns its outcome and
// the outcome's name.
func (g *GoClient) OutcomeOf(receipt amqp.SendReceipt) (amqp.DeliveryState, string) {
	g.T.Helper()
	state, err := receipt.Wait(g.Ctx)
	g.Must(err)
	return state, OutcomeName(state)
}

// OutcomeName is the name of an outcome, such as accepted.
func OutcomeName(state amqp.DeliveryState) string {
	return strings.ToLower(strings.TrimPrefix(fmt.Sprintf("%T", state), "*encoding.State"))
}

// ExchangeUntil makes a client send messages to itself, one at a time, until stop is set.
func ExchangeUntil(ctx context.Context, conn *amqp.Conn, address string, passed *atomic.Int64, stop *atomic.Bool) error {
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	receiver, err := session.NewReceiver(ctx, address, nil)
	if err != nil {
		return err
	}
	sender, err := session.NewSender(ctx, address, nil)
	if err != nil {
		return err
	}
	for !stop.Load() {
		want := fmt.Sprint(passed.Load())
		receipt, err := sender.SendWithReceipt(ctx, amqp.NewMessage([]byte(want)), nil)
		if err != nil {
			return err
		}
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			return err
		}
		if got := string(m.GetData()); got != want {
			return fmt.Errorf("got the message %q, want %q", got, want)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			return err
		}
		if outcome, err := receipt.Wait(ctx); err != nil {
			return err
		} else if _, ok := outcome.(*amqp.StateAccepted); !ok {
			return fmt.Errorf("outcome %T", outcome)
		}
		passed.Add(1)
		time.Sleep(10 * time.Millisecond) // keep traffic flowing without using all CPUs
	}
	return nil
}
