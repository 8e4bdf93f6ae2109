// Appload sends the frames that applications with Qpid JMS or Spring send, in one of their common patterns. Messages are durable and have a
// body of 100 bytes.
//
//	appload -count 1000 -clients 50 synchronous 127.0.0.1:5672
//
// It prints "ready" when the pattern is set up, and "done" after the last operation and the receipt of its message. Each time it then waits
// for a line of input, so that the caller can read the servers' counters. It uses the queues "durable" and "other", and leaves them empty.
// The pattern retained instead prints the times that retainedValues describes.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

var (
	count    = flag.Int("count", 1000, "operations of each client")
	clients  = flag.Int("clients", 1, "connections that work at the same time, in the patterns synchronous and transaction")
	prefix   = flag.String("prefix", "", "of the address of a queue")
	deadline = flag.Duration("deadline", time.Minute, "give up after this long")
)

// prefetch is the default credit of a Qpid JMS consumer.
const prefetch = 1000

// A pattern sets itself up at a server, and calls measure with the operations to run at the same time.
type pattern func(at string, measure func(...func()))

var patterns = map[string]pattern{
	"synchronous": synchronous, "transaction": transaction, "link": linkForEachMessage, "connection": connectionForEachMessage,
	"consumer": consumerForEachMessage, "temporary": temporaryQueue,
}

func main() {
	flag.Parse()
	if flag.Arg(0) == "retained" && flag.NArg() == 2 {
		retainedValues(flag.Arg(1))
		return
	}
	run := patterns[flag.Arg(0)]
	if run == nil || flag.NArg() != 2 {
		log.Fatal("usage: appload [options] synchronous|transaction|link|connection|consumer|temporary|retained HOST:PORT")
	}
	input := bufio.NewScanner(os.Stdin)
	run(flag.Arg(1), func(operations ...func()) {
		fmt.Println("ready")
		input.Scan()
		var running sync.WaitGroup
		for _, f := range operations {
			running.Go(f)
		}
		running.Wait()
		fmt.Println("done")
		input.Scan()
	})
}

func message(p *amqp.Properties) []byte {
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, Properties: p, Body: make([]byte, 100)}).Append(nil)
}

var payload = message(nil)

// sink attaches a consumer, and returns the function that receives n messages with it.
func sink(at, queue string, n int) func() {
	l := connect(at).receiver(*prefix + queue)
	return func() {
		for i := range n {
			if i%(prefetch/2) == 0 {
				l.grant(prefetch, false)
			}
			l.receive(amqp.StateAccepted)
		}
		l.detach()
	}
}

// fill sends n messages to a queue.
func fill(at, queue string, n int) {
	l := connect(at).sender(*prefix + queue)
	for range n {
		l.send(payload, nil)
	}
	for id := range l.nextOutgoing {
		l.accepted(id)
	}
	l.close()
}

// repeat returns a function that calls f count times.
func repeat(f func()) func() {
	return func() {
		for range *count {
			f()
		}
	}
}

// synchronous sends each message after the previous one is accepted.
func synchronous(at string, measure func(...func())) {
	all := []func(){sink(at, "durable", *count**clients)}
	for range *clients {
		l := connect(at).sender(*prefix + "durable")
		all = append(all, repeat(func() { l.accepted(l.send(payload, nil)) }))
	}
	measure(all...)
}

// transaction consumes one message and produces one in each transaction.
func transaction(at string, measure func(...func())) {
	fill(at, "other", *count**clients)
	all := []func(){sink(at, "durable", *count**clients)}
	control := func(code uint64, fields ...any) []byte {
		return (&amqp.Message{Body: amqp.Described{Descriptor: code, Value: append(amqp.List{}, fields...)}}).Append(nil)
	}
	const declare, discharge = 0x31, 0x32
	for range *clients {
		c := connect(at)
		coordinator, in, out := c.attach(&amqp.Attach{Coordinator: &amqp.Coordinator{}}), c.receiver(*prefix+"other"), c.sender(*prefix+"durable")
		declared := coordinator.send(control(declare), nil)
		all = append(all, repeat(func() {
			in.grant(1, false)
			id := queuelink.ParseDeclared(c.outcome(declared))
			in.receive(queuelink.State(string(id), amqp.StateAccepted))
			c.accepted(out.send(payload, queuelink.State(string(id), nil)))
			commit := coordinator.send(control(discharge, id, false), nil)
			declared = coordinator.send(control(declare), nil) // Qpid JMS declares the next transaction at once
			c.accepted(commit)
		}))
	}
	measure(all...)
}

// sendOnce sends one message on a link of its own.
func sendOnce(c *client) {
	l := c.sender(*prefix + "durable")
	l.accepted(l.send(payload, nil))
	l.detach()
}

// linkForEachMessage is JmsTemplate.send with a shared connection.
func linkForEachMessage(at string, measure func(...func())) {
	c := connect(at)
	measure(sink(at, "durable", *count), repeat(func() { sendOnce(c) }))
}

// connectionForEachMessage is JmsTemplate.send without a caching connection factory.
func connectionForEachMessage(at string, measure func(...func())) {
	measure(sink(at, "durable", *count), repeat(func() {
		c := connect(at)
		sendOnce(c)
		c.close()
	}))
}

// consumerForEachMessage is JmsTemplate.receive at a deep queue: a new consumer prefetches, takes one message and returns the others.
func consumerForEachMessage(at string, measure func(...func())) {
	const backlog = 2 * prefetch
	fill(at, "other", *count+backlog)
	c := connect(at)
	measure(repeat(func() {
		l := c.receiver(*prefix + "other")
		l.grant(prefetch, false)
		l.receive(amqp.StateAccepted)
		l.grant(l.limit-l.count, true)
		l.until(func() bool { return l.count >= l.limit })
		if n := len(l.inbox); n > 0 {
			l.put(&amqp.Disposition{Role: amqp.RoleReceiver, First: l.inbox[0].id, Last: amqp.Some(l.inbox[n-1].id), Settled: true, State: amqp.StateReleased})
		}
		l.detach()
	}))
	sink(at, "other", backlog)()
}

// temporaryQueue is JmsTemplate.sendAndReceive: each request has a temporary queue for its reply.
func temporaryQueue(at string, measure func(...func())) {
	server, c := connect(at), connect(at)
	requests, replies, out := server.receiver(*prefix+"durable"), server.attach(&amqp.Attach{Target: &amqp.Target{}}), c.sender(*prefix+"durable")
	temporary := &amqp.Target{Dynamic: true, ExpiryPolicy: "link-detach", Capabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.TemporaryQueue}),
		DynamicNodeProperties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("lifetime-policy"), Value: amqp.Described{Descriptor: uint64(0x2b), Value: amqp.List{}}}})}
	serve := func() {
		for i := range *count {
			if i%(prefetch/2) == 0 {
				requests.grant(prefetch, false)
			}
			m, err := amqp.DecodeMessage(requests.receive(amqp.StateAccepted))
			check(err)
			server.accepted(replies.send((&amqp.Message{Properties: &amqp.Properties{To: m.Properties.ReplyTo}, Body: make([]byte, 100)}).Append(nil), nil))
		}
		requests.detach()
	}
	measure(serve, repeat(func() {
		owner := c.attach(&amqp.Attach{Target: temporary})
		in := c.receiver(owner.answer.Target.Address.V)
		in.grant(1, false)
		c.accepted(out.send(message(&amqp.Properties{ReplyTo: owner.answer.Target.Address}), nil))
		in.receive(amqp.StateAccepted)
		in.detach()
		owner.detach()
	}))
}
