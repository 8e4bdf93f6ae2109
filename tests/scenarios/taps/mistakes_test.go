package taps

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/tap"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file make mistakes of applications, whose cause a tap must show.

func TestWrongCorrelationID(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		service, client := n.consumer("service", "prices"), n.session(n.senders, "client")
		replies := client.DynamicReceiver()
		replies.Grant(1)
		run := n.tap(tap.Selection{Address: "prices", Replies: true})
		request := deliver(client.Sender(Named, "prices"), service, message(uint64(7), nil, replies.Address), amqp.StateAccepted)
		deliver(service.Session.Sender(Anonymous, request.Properties.ReplyTo.V), replies, message(nil, "7", ""), amqp.StateAccepted)
		run.Expect(`message  prices  from=client@\w  to=service@\w  id=ulong:7  correlation-id=-  reply-to=amqp:/\S+temp\S+  accepted`,
			`reply    \S+temp\S+  from=service@\w  to=client@\w  id=-  correlation-id=7  `)
	})
}

func TestMissingReplyAddress(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		service := n.consumer("service", "prices")
		run := n.tap(tap.Selection{Address: "prices", Replies: true})
		deliver(n.sender("good", "prices"), service, message("1", nil, "answers"), amqp.StateAccepted)
		deliver(n.sender("bad", "prices"), service, message("2", nil, ""), amqp.StateAccepted)
		run.Expect(`from=good@.* reply-to=answers `, `from=bad@.* reply-to=- `)
	})
}

func TestSenderThatResends(t *testing.T) {
	forNetworks(t, []string{multicast, QueueSection("orders")}, func(n *network) {
		run := n.tap(tap.Selection{Address: "orders"})
		n.sender("till", "orders").Put(message("1", nil, ""), message("1", nil, ""))
		const sent, received = `enqueue  orders  from=till@\w  to=\(queue\)  id=1 .* accepted`, `dequeue  orders  from=till@\w  to=store@\w  id=1 .* accepted`
		run.Expect(sent, sent)
		Accept(n.consumer("store", "orders").Receive(2)...)
		run.Expect(sent, sent, received, received)
	})
}

func TestOccasionalRejections(t *testing.T) {
	forNetworks(t, []string{multicast, QueueSection("queue")}, func(n *network) {
		for _, address := range []string{"direct", "queue"} {
			store, till := n.consumer("store", address), n.sender("till", address)
			run := n.tap(tap.Selection{Address: address, Outcomes: []string{"rejected"}})
			for i := range 40 {
				outcome := amqp.StateAccepted
				if i%20 == 13 {
					outcome = outOfStock
				}
				deliver(till, store, message(fmt.Sprint(i), nil, ""), outcome)
			}
			const line = `from=till@\w  to=store@\w  id=%d .* rejected  1\d\.\dms  error="shop:stock: none left"`
			run.Expect(fmt.Sprintf(line, 13), fmt.Sprintf(line, 33))
		}
	})
}

func TestForgottenSecondConsumer(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		n.consumer("worker", "jobs").AcceptAll()
		n.consumer("old-laptop", "jobs").AcceptAll()
		run := n.tap(tap.Selection{Address: "jobs"})
		n.sender("boss", "jobs").Put(Numbered(10)...)
		lines := strings.Join(run.Lines(), "\n")
		if worker, other := strings.Count(lines, "to=worker@"), strings.Count(lines, "to=old-laptop@"); other == 0 || worker+other != 10 {
			n.Errorf("the tap shows\n%s", lines)
		}
	})
}

func TestTimeToLiveInTheWrongUnit(t *testing.T) {
	forNetworks(t, []string{multicast, QueueSection("orders")}, func(n *network) {
		run, m := n.tap(tap.Selection{Address: "orders"}), Text("order")
		m.Header = &amqp.Header{Durable: true, TTL: amqp.Some[uint32](60)}
		n.sender("till", "orders").Put(m)
		run.Expect(`enqueue .* durable=yes  ttl=60ms$`)
	})
}

func withProperty(name string, value any) *amqp.Message {
	m := Text("text")
	m.ApplicationProperties = amqp.Map{{Key: name, Value: value}}
	return m
}

func TestOneLastValueKeyForAll(t *testing.T) {
	forNetworks(t, []string{multicast, Section("queue", Attributes{"name": "prices", "lastValueKey": "article"})}, func(n *network) {
		plain, full := n.tap(tap.Selection{Address: "prices"}), n.tap(tap.Selection{Address: "prices", Bodies: true})
		n.sender("pricing", "prices").Put(withProperty("article", "undefined"))
		full.Expect(`properties=\{"article": "undefined"\}  body=text$`)
		plain.Expect(`durable=no$`)
	})
}

func TestSelectorOfAnotherType(t *testing.T) {
	forNetworks(t, []string{multicast, QueueSection("sales")}, func(n *network) {
		n.consumer("ledger", "sales", WithSelector("shop = 7"))
		run := n.tap(tap.Selection{Address: "sales", Bodies: true, Outcomes: []string{"accepted"}})
		n.sender("new", "sales").Put(withProperty("shop", "7"))
		n.sender("old", "sales").Put(withProperty("shop", int32(8)))
		run.Expect(`from=new@.* properties=\{"shop": "7"\}`, `from=old@.* properties=\{"shop": 8\}`)
		n.ExpectReport(n.operator, "sales", `(?m)receiver .* ledger at \S+ +0 +shop = 7$`, `sender .* shop = 7`)
	})
}

func TestOneGroupForAll(t *testing.T) {
	forNetworks(t, []string{multicast, QueueSection("jobs")}, func(n *network) {
		first, m := n.consumer("first", "jobs"), message("1", nil, "")
		m.Properties.GroupID = amqp.Some("default")
		run := n.tap(tap.Selection{Address: "jobs"})
		n.sender("boss", "jobs").Put(m)
		first.Receive(1)
		n.consumer("second", "jobs")
		run.Expect(`enqueue .* group=default$`)
		n.ExpectReport(n.operator, "jobs", `(?s) first at \S+ +1 +-\n.* second at \S+ +0 +-\n`, `Not known`)
	})
}
