package tests

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// brokerWait bounds every wait for a broker.
const brokerWait = 30 * time.Second

// until waits until cond holds.
func until(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(brokerWait); !cond(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s", brokerWait, what)
		}
	}
}

// brokerScenarios is what tests/clients/python/broker.py has, and its reports. A
// router with a link route to the broker must not change them.
var brokerScenarios = []scenario{
	{name: "selector", want: `{"filters": {"selector": "colour = 'blue'"}, "received": [1, 3, 5]}`},
	{name: "drain", want: `{"received": 3, "drained": 7, "credit": 0}`},
	{name: "transactions", want: `{"log": ["aborted", "committed", "a", "b", "aborted", "a", "b", "committed"]}`},
	{name: "dynamic", want: `{"dynamic": true, "named": true, "properties": {"x-opt-qd.address": "broker/dynamic"}}`},
}

// An ownBroker is the broker of this repository in the process of a test, with a port of its own.
type ownBroker struct {
	*broker.Broker
	t    testing.TB
	port string
	sent atomic.Int64 // octets, to all its peers
	away func()       // closes the port and cuts all connections, until listen
}

// startOwnBroker starts a broker that makes the queues it is asked for, if their names begin with prefix.
func startOwnBroker(t testing.TB, prefix string) *ownBroker {
	t.Helper()
	inner, err := broker.New(broker.Options{Name: "broker", LinkCapacity: 100, Logf: t.Logf})
	if err != nil {
		t.Fatal(err)
	}
	inner.SetTemplates([]broker.Template{{Prefix: prefix}})
	b := &ownBroker{Broker: inner, t: t, port: fmt.Sprint(freeport.Get(t))}
	b.listen()
	t.Cleanup(func() {
		b.away()
		b.Close()
	})
	return b
}

func (b *ownBroker) url() string { return "amqp://127.0.0.1:" + b.port }

func (b *ownBroker) listen() {
	b.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:"+b.port)
	if err != nil {
		b.t.Fatal(err)
	}
	ctx, cut := context.WithCancel(context.Background())
	b.away = func() {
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
			go b.Serve(context.Background(), countedConn{nc, &b.sent}, nil)
		}
	}()
}

// depth is how many messages a queue has.
func (b *ownBroker) depth(name string) int {
	q, _ := b.Queue(name)
	return int(q.Count)
}

// sender returns what puts a message into a queue.
func (b *ownBroker) sender(name string) (put func(*amqp.Message)) {
	b.t.Helper()
	session, ctx := rig.Dial(b.t, b.url(), nil)
	s, err := session.NewSender(ctx, name, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	return func(m *amqp.Message) {
		b.t.Helper()
		ctx, cancel := context.WithTimeout(b.t.Context(), patience)
		defer cancel()
		if err := s.Send(ctx, m, nil); err != nil {
			b.t.Fatal(err)
		}
	}
}

// A countedConn counts the octets that were written to it.
type countedConn struct {
	net.Conn
	written *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.written.Add(int64(n))
	return n, err
}
