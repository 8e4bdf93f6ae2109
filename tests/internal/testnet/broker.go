package testnet

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// An Broker is this repository's broker, running in the test's process on its own port.
type Broker struct {
	*broker.Broker
	t          testing.TB
	Port       string
	Sent       atomic.Int64 // bytes sent to all peers
	Disconnect func()       // closes the port and all connections; listen reopens the port
}

// StartBroker starts a broker that creates queues on demand if their names start with prefix.
func StartBroker(t testing.TB, prefix string) *Broker {
	t.Helper()
	inner, err := broker.New(broker.Options{Name: "broker", LinkCapacity: 100, Logf: t.Logf})
	if err != nil {
		t.Fatal(err)
	}
	inner.SetTemplates([]broker.Template{{Prefix: prefix}})
	b := &Broker{Broker: inner, t: t, Port: fmt.Sprint(freeport.Get(t))}
	b.Listen()
	t.Cleanup(func() {
		b.Disconnect()
		b.Close()
	})
	return b
}

// URL returns the broker's URL for clients.
func (b *Broker) URL() string { return "amqp://127.0.0.1:" + b.Port }

// Listen starts to accept connections.
func (b *Broker) Listen() {
	b.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:"+b.Port)
	if err != nil {
		b.t.Fatal(err)
	}
	ctx, cut := context.WithCancel(context.Background())
	b.Disconnect = func() {
		listener.Close()
		cut()
	}
	go func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(ctx, func() { nc.Close() })
			go b.Serve(context.Background(), countedConn{nc, &b.Sent}, nil)
		}
	}()
}

// Depth returns the number of messages in a queue.
func (b *Broker) Depth(name string) int {
	q, _ := b.Queue(name)
	return int(q.Count)
}

// Sender returns a function that sends a message to a queue.
func (b *Broker) Sender(name string) (put func(*amqp.Message)) {
	b.t.Helper()
	session, ctx := rig.Dial(b.t, b.URL(), nil)
	s, err := session.NewSender(ctx, name, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	return func(m *amqp.Message) {
		b.t.Helper()
		ctx, cancel := context.WithTimeout(b.t.Context(), Patience)
		defer cancel()
		if err := s.Send(ctx, m, nil); err != nil {
			b.t.Fatal(err)
		}
	}
}

// A countedConn counts the bytes written to it.
type countedConn struct {
	net.Conn
	written *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.written.Add(int64(n))
	return n, err
}
