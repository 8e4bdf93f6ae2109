package testnet

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/rawpeer"
)

// GoClient returns a go-amqp client of one of the network's routers.
func (n *Network) GoClient(t *testing.T, id string) *GoClient {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*Patience)
	t.Cleanup(cancel)
	return &GoClient{T: t, Ctx: ctx, URL: n.URL(id)}
}

// RawPeer connects a scripted peer to a router's listener, with a session on channel 0.
func (n *Network) RawPeer(t *testing.T, addr string) *rawpeer.Peer {
	t.Helper()
	nc, err := net.Dial("tcp", strings.TrimPrefix(addr, "amqp://"))
	if err != nil {
		t.Fatal(err)
	}
	p := rawpeer.New(t, nc)
	p.Timeout = Patience
	p.Open()
	p.Begin(0)
	return p
}

// A Consumer receives from an address at one router.
type Consumer struct {
	G  *GoClient
	At string
	R  *goamqp.Receiver
}

// Consumer attaches a consumer of address to the router id.
func (n *Network) Consumer(t *testing.T, id, address string) *Consumer {
	t.Helper()
	g := n.GoClient(t, id)
	return &Consumer{G: g, At: id, R: g.Receiver(g.Session(), address, &goamqp.ReceiverOptions{Credit: 200})}
}

// Next takes the next message and leaves it unsettled.
func (c *Consumer) Next() *goamqp.Message {
	c.G.T.Helper()
	m, err := c.R.Receive(c.G.Ctx, nil)
	if err != nil {
		c.G.T.Fatalf("receiving at %s: %v", c.At, err)
	}
	return m
}

// Take takes the next message and accepts it.
func (c *Consumer) Take() *goamqp.Message {
	c.G.T.Helper()
	m := c.Next()
	c.G.Must(c.R.AcceptMessage(c.G.Ctx, m))
	return m
}

// AcceptAll accepts all further messages.
func (c *Consumer) AcceptAll() {
	go func() {
		for {
			m, err := c.R.Receive(c.G.Ctx, nil)
			if err != nil || c.R.AcceptMessage(c.G.Ctx, m) != nil {
				return
			}
		}
	}()
}

// Close disconnects the consumer.
func (c *Consumer) Close() {
	c.G.T.Helper()
	c.G.Must(c.R.Close(c.G.Ctx))
}

// A Producer sends to an address at one router.
type Producer struct {
	G *GoClient
	S *goamqp.Sender
}

// Producer attaches a producer for address to the router id.
func (n *Network) Producer(t *testing.T, id, address string) *Producer {
	t.Helper()
	g := n.GoClient(t, id)
	return &Producer{g, g.Sender(g.Session(), address)}
}

// Send sends a message without waiting for its outcome.
func (p *Producer) Send(m *goamqp.Message) goamqp.SendReceipt {
	p.G.T.Helper()
	receipt, err := p.S.SendWithReceipt(p.G.Ctx, m, nil)
	p.G.Must(err)
	return receipt
}

// Outcome waits for the outcome and returns its name.
func (p *Producer) Outcome(receipt goamqp.SendReceipt) string {
	p.G.T.Helper()
	_, name := p.G.OutcomeOf(receipt)
	return name
}

// SendAccepted sends one message at a time until k are accepted, and counts the outcomes.
func (p *Producer) SendAccepted(k int) map[string]int {
	p.G.T.Helper()
	start, outcomes := time.Now(), map[string]int{}
	for outcomes["accepted"] < k {
		outcomes[p.Outcome(p.Send(TextMessage("x")))]++
		if took := time.Since(start); took > Patience {
			p.G.T.Fatalf("outcomes %v after %v", outcomes, took)
		}
	}
	p.G.T.Logf("outcomes %v within %v", outcomes, time.Since(start).Round(time.Millisecond))
	return outcomes
}

// CheckNothingReceived checks that no message is waiting at the consumers.
func CheckNothingReceived(t *testing.T, consumers ...*Consumer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Silence)
	defer cancel()
	for _, c := range consumers {
		if m, err := c.R.Receive(ctx, nil); err == nil {
			t.Errorf("%s got %v, and should have had nothing more", c.At, m.Value)
		} else if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("receiving at %s: %v", c.At, err)
		}
	}
}
