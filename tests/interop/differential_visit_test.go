//go:build interop

package interop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// A visit is one run of a program on one path, with a queue and a topic of its own.
type visit struct {
	*testing.T
	*comparison
	way          way
	path         int
	entrance     int    // if set, the port of a standard deployment, which takes the place of the path
	name         string // of the queue at the broker
	node         node
	queue, topic string // the client's addresses
}

func (v *visit) hostPort() string {
	port := cmp.Or(v.entrance, v.broker.Port())
	if v.path > 0 {
		port = v.routers[v.path-1].Port(v, "clients")
	}
	return fmt.Sprint("127.0.0.1:", port)
}

// commands runs commands of Client.java, in which Q and T stand for the queue and the topic, and returns the replies.
func (v *visit) commands(client *rig.Process, lines ...string) string {
	var replies []string
	for _, line := range lines {
		command, args, _ := strings.Cut(strings.NewReplacer("Q", v.queue, "T", v.topic).Replace(line), " ")
		replies = append(replies, client.Must(v, command, "amqp://"+v.hostPort(), args))
	}
	return fmt.Sprint(replies)
}

func (v *visit) must(err error) {
	v.Helper()
	if err != nil {
		v.Fatalf("%s: %v", v.queue, err)
	}
}

func (v *visit) within(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	v.Cleanup(cancel)
	return ctx
}

// A connection is one of go-amqp, with a session.
type connection struct {
	*amqp.Session
	conn   *amqp.Conn
	socket *crashingSocket
}

// A crashingSocket closes after its next write once it is armed.
type crashingSocket struct {
	net.Conn
	armed atomic.Bool
}

func (s *crashingSocket) Write(p []byte) (int, error) {
	if s.armed.Load() {
		defer s.Close()
	}
	return s.Conn.Write(p)
}

func (v *visit) connect(container string) connection {
	v.Helper()
	plain, err := net.Dial("tcp", v.hostPort())
	v.must(err)
	socket := &crashingSocket{Conn: plain}
	conn, err := amqp.NewConn(v.within(patience), socket, &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous(), ContainerID: container})
	v.must(err)
	v.Cleanup(func() { conn.Close() })
	s, err := conn.NewSession(v.within(patience), nil)
	v.must(err)
	return connection{s, conn, socket}
}

// awaitRoutes waits until the broker answers a receiver. No router grants the mode unsettled by itself.
func (v *visit) awaitRoutes() {
	if v.hasAutoLinks() {
		v.awaitAutoLinks()
		return
	}
	var err error
	rig.Eventually(v, 2*patience, func() bool {
		c := v.connect("")
		defer c.conn.Close()
		options := &amqp.ReceiverOptions{Credit: -1, RequestedSenderSettleMode: amqp.SenderSettleModeUnsettled.Ptr()}
		if _, err = c.NewReceiver(v.within(10*time.Second), v.queue, options); err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err == nil
	}, func() string { return fmt.Sprint("no route to ", v.queue, ": ", err) })
}

func (v *visit) produce(c connection, address string) *amqp.Sender {
	v.Helper()
	s, err := c.NewSender(v.within(patience), address, nil)
	v.must(err)
	return s
}

func (v *visit) consume(c connection, options *amqp.ReceiverOptions) *amqp.Receiver {
	v.Helper()
	r, err := c.NewReceiver(v.within(patience), v.queue, options)
	v.must(err)
	return r
}

func (v *visit) next(r *amqp.Receiver) *amqp.Message {
	v.Helper()
	m, err := r.Receive(v.within(patience), nil)
	v.must(err)
	return m
}

// send returns what the program sees of a durable message's fate.
func (v *visit) send(s *amqp.Sender, body string) string {
	return conditionOf(s.Send(v.within(patience), &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: body}, nil))
}

func (v *visit) fill(count int) {
	v.Helper()
	c := v.connect("")
	defer c.conn.Close()
	s := v.produce(c, v.queue)
	for i := range count {
		if got := v.send(s, fmt.Sprint(i)); got != "ok" {
			v.Fatalf("%s: %s", v.queue, got)
		}
	}
}

// take accepts messages, and returns their sorted bodies.
func (v *visit) take(count int) string {
	v.Helper()
	r := v.consume(v.connect(""), nil)
	bodies := v.accept(r, count)
	v.must(r.Close(v.within(patience)))
	return bodies
}

// accept is take for a receiver that stays.
func (v *visit) accept(r *amqp.Receiver, count int) string {
	v.Helper()
	var bodies []string
	for range count {
		m := v.next(r)
		bodies = append(bodies, fmt.Sprint(m.Value))
		v.must(r.AcceptMessage(v.within(patience), m))
	}
	slices.Sort(bodies)
	return fmt.Sprint(bodies)
}

// conditionOf returns the condition of an error, whether it has ended a delivery, a link or a session.
func conditionOf(err error) string {
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return string(e.Condition)
	} else if err != nil {
		return err.Error()
	}
	return "ok"
}
