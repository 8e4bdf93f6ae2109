package examples

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The temporal decoupling example works as its README says, and qdstat shows what the Qpid Dispatch guide shows: ten messages out
// to the queue at phase 0, ten in from it at phase 1 that are forwarded to another router, and ten deliveries on each autolink (MG
// 13.7, 13.9).
func TestTemporalDecouplingExample(t *testing.T) {
	rig.NeedRabbit(t)
	t.Parallel()
	out := runDemo(t, "temporal-decoupling")
	checkTenMessages(t, out, 2)
	const (
		unused   = `mobile my_queue 1 balanced - 0 0 0 0 0 0`
		stored   = `mobile my_queue 0 balanced - 1 0 0 10 0 0`
		consumed = `mobile my_queue 1 balanced - 0 0 10 0 10 0`
		linkIn   = `endpoint in \d+ \d+ mobile my_queue 1 250 4 0 0 10 0 0 10 0 0 0 .*`
		linkOut  = `endpoint out \d+ \d+ mobile my_queue 0 250 4 0 0 10 0 0 10 0 0 0 .*`
	)
	wantRows(t, out, "my_queue",
		`my_queue in 1 /queue/my_queue \d+ active`, `my_queue out 0 /queue/my_queue \d+ active`, // Router.B
		unused, stored, consumed, stored, linkIn, linkOut,
		stored, unused, stored, consumed, linkIn, linkOut) // Router.C
}

// The examples also work with embedded queues instead of RabbitMQ: messages stored at Router.B survive a kill, and two brokers of
// one router share a queue.
func TestQueueExamples(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "temporal-decoupling/queue")
	checkTenMessages(t, out, 1)
	wantRows(t, out, "my_queue",
		`my_queue broker 10 \d+ 0 [0-9:]+ 0 0 10 0 0 no 0 disk`, // and after the restart
		`my_queue broker 10 \d+ 0 [0-9:]+ 0 0 10 0 0 no 0 disk`)
	out = runDemo(t, "sharded-queue/queue")
	checkTenMessages(t, out, 1)
	wantRows(t, out, "my_queue",
		`my_queue b1 5 \d+ 0 [0-9:]+ 0 0 5 0 0 no 0 disk`, `my_queue b2 5 \d+ 0 [0-9:]+ 0 0 5 0 0 no 0 disk`,
		`my_queue b1 0 0 [0-9:]+ 0 0 5 5 0 no 0 disk`, `my_queue b2 0 0 [0-9:]+ 0 0 5 5 0 no 0 disk`)
	out = runDemo(t, "link-route/queue")
	wantRows(t, out, "b2.event-queue", `b2.event-queue broker 3 127 0 [0-9:]+ 0 0 3 0 0 no 0 disk`)
	for text, times := range map[string]int{"committed: red green red\n": 1, "rolled back: red red\n": 1, "received: red\n": 2, `"body": "green"`: 1, "received:": 2} {
		if n := strings.Count(out, text); n != times {
			t.Errorf("%d times %q, want %d\n%s", n, text, times, out)
		}
	}
}

// An embedded queue moves to a RabbitMQ quorum queue while in use. Every confirmed message arrives, and the old queue is deleted.
func TestMoveQueueExample(t *testing.T) {
	rig.NeedRabbit(t)
	t.Parallel()
	out := runDemo(t, "move-queue")
	if want := "\n2000 messages confirmed, 2000 received\n"; !strings.Contains(out, want) {
		t.Errorf("no line %q\n%s", want, out)
	}
	const toRabbit, fromRabbit = `orders out 0 /amq/queue/orders \d+ active`, `orders in 1 /amq/queue/orders \d+ active`
	wantRows(t, out, "orders", `orders broker \d+ .* yes 1 disk`, `orders in 1 \d+ active`, toRabbit, fromRabbit,
		`mobile orders 0 balanced .*`, `mobile orders 1 balanced .*`, toRabbit, fromRabbit)
}

// In the sharded queue example, each broker stores five of ten messages, and all ten are received.
func TestShardedQueueExample(t *testing.T) {
	rig.NeedRabbit(t)
	t.Parallel()
	out := runDemo(t, "sharded-queue")
	checkTenMessages(t, out, 1)
	const (
		autoIn  = `my_queue in 1 /queue/my_queue \d+ active`
		autoOut = `my_queue out 0 /queue/my_queue \d+ active`
		empty   = `endpoint in \d+ \d+ mobile my_queue 1 250 4 0 0 0 0 0 0 0 0 0 .*`
		in      = `endpoint in \d+ \d+ mobile my_queue 1 250 4 0 0 5 0 0 5 0 0 0 .*`
		out5    = `endpoint out \d+ \d+ mobile my_queue 0 250 4 0 0 5 0 0 5 0 0 0 .*`
	)
	wantRows(t, out, "my_queue", autoIn, autoOut, autoIn, autoOut, empty, out5, empty, out5, in, out5, in, out5)
}

// In the link route example, clients on Router.A use the broker behind Router.C, and are refused until it has started.
func TestLinkRouteExample(t *testing.T) {
	rig.NeedRabbit(t)
	t.Parallel()
	out := runDemo(t, "link-route")
	checkTenMessages(t, out, 1)
	wantRows(t, out, "b2",
		`b2 in linkBalanced inactive /queue/`, `b2 out linkBalanced inactive /queue/`,
		`b2 in linkBalanced active /queue/`, `b2 out linkBalanced active /queue/`,
		`link-in b2 linkBalanced - 0 1 0 0 0 0`, `link-out b2 linkBalanced - 0 1 0 0 0 0`)
	if want := "refused: No route to the destination node"; !strings.Contains(out, "\n"+want+"\n") {
		t.Errorf("no line %q\n%s", want, out)
	}
}

// startExample starts an example's routers, with the broker b in place of RabbitMQ. It returns them and their configuration
// directory.
func startExample(t *testing.T, name string, b *rig.Broker) (a, b2, c *rig.Router, dir string) {
	t.Helper()
	dir = rig.CopyExample(t, name, map[string]string{"5772": fmt.Sprint(b.Port())})
	var routers []*rig.Router
	for _, r := range []string{"a", "b", "c"} {
		routers = append(routers, rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", filepath.Join(dir, "router-"+r, "qdrouterd.conf"))))
	}
	for _, r := range routers {
		r.Port(t, "clients")
	}
	return routers[0], routers[1], routers[2], dir
}

// receiveFrom receives the messages of rig.SendAccepted, in order.
func receiveFrom(t *testing.T, url, address string, count int) {
	t.Helper()
	s, ctx := rig.Dial(t, url, nil)
	receiver, err := s.NewReceiver(ctx, address, &goamqp.ReceiverOptions{Credit: int32(count)})
	if err != nil {
		t.Fatal(err)
	}
	for i := range count {
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("message %d: %v", i, err)
		}
		if m.Value != fmt.Sprint(i) {
			t.Errorf("received %v, want %d", m.Value, i)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
	}
}

// Messages sent through Router.B are received through Router.C, after B is killed and C is connected to the broker (RT A22).
func TestStoredMessagesOutliveTheRouter(t *testing.T) {
	t.Parallel()
	const queue = "/queue/my_queue"
	broker := rig.StartBroker(t, queue)
	a, b, c, dir := startExample(t, "temporal-decoupling", broker)
	const messages = 20
	rig.SendAccepted(t, a.URL(t), "my_queue", messages)
	if d := broker.Depth(t, queue); d != messages {
		t.Fatalf("the queue has %d messages, want %d", d, messages)
	}
	b.Kill()
	data, err := os.ReadFile(filepath.Join(dir, "broker.json"))
	if err != nil {
		t.Fatal(err)
	}
	c.Qdmanage(t, string(data), "create", "--stdin")
	receiveFrom(t, a.URL(t), "my_queue", messages)
	testnet.WaitUntil(t, "an empty queue", func() bool { return broker.Depth(t, queue) == 0 })
}

// Each client of the link route example has its own link to the broker two routers away, which closes with the client's link. Links
// are refused while the broker is down, and accepted again when it is back (RT 3, L16).
func TestLinkRouteExampleLinks(t *testing.T) {
	t.Parallel()
	const address, queue = "b2.event-queue", "/queue/b2.event-queue"
	broker := rig.StartBroker(t, queue)
	a, b, _, _ := startExample(t, "link-route", broker)
	// Router.B may learn the route later than Router.A, and refuses links until then.
	known := func(want bool) {
		t.Helper()
		testnet.WaitUntil(t, fmt.Sprintf("a route to the broker: %v", want), func() bool {
			n := 0
			for _, r := range []*rig.Router{a, b} {
				for _, row := range r.Query(t, "router.address", "key", "remoteCount") {
					if key := row["key"]; (key == "Cb2" || key == "Db2") && (rig.Number(row["remoteCount"]) > 0) == want {
						n++
					}
				}
			}
			return n == 4
		})
	}
	known(true)
	s, ctx := rig.Dial(t, a.URL(t), nil)
	links := func(want int) {
		t.Helper()
		testnet.WaitUntil(t, fmt.Sprint(want, " links at the broker"), func() bool { return broker.Links(t) == want })
	}
	links(0)
	var senders []*goamqp.Sender
	for range 3 {
		sender, err := s.NewSender(ctx, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		senders = append(senders, sender)
	}
	links(3)
	if err := senders[0].Close(ctx); err != nil {
		t.Fatal(err)
	}
	links(2)
	for _, sender := range senders[1:] {
		if err := sender.Close(ctx); err != nil {
			t.Fatal(err)
		}
	}
	rig.SendAccepted(t, a.URL(t), address, 10)
	if d := broker.Depth(t, queue); d != 10 {
		t.Errorf("the queue has %d messages, want 10", d)
	}
	broker.Kill()
	known(false)
	var refusal *goamqp.Error
	if _, err := s.NewReceiver(ctx, address, nil); !errors.As(err, &refusal) || refusal.Condition != "qd:no-route-to-dest" {
		t.Errorf("without the broker a receiver got %v, want qd:no-route-to-dest", err)
	}
	broker.Start(t)
	known(true)
	receiveFrom(t, a.URL(t), address, 10)
}

// The shop example works as its README says.
func TestShopExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "shop")
	for text, times := range map[string]int{
		"first sale of shop1\n": 1, "first sale of shop2\n": 1, "first sale of shop3\n": 1, "sale 2\nsale 3\nsale 4\n": 1,
		"price of tea: 3.20\nprice of milk: 1.10\n": 5, "that it cannot forward to sales": 1, "a broken teapot\n": 1,
		"admits   shop1, shop2, shop3\n": 1, "at 3 of 3 hubs and 2 of 3 affected sites. Offline: shop1\n": 1, "at 3 of 3 hubs and 3 of 3 sites.\n": 2,
		"REMOVES  queue ${router}.returns at shop1, shop2, shop3\n": 1, "sends returns, sales -> sales\n": 1,
		"admits   a new login of shop2\n": 1, "RETIRES  shop3, and DELETES prices::shop3": 1, "PRIVATE KEY": 0,
	} {
		if n := strings.Count(out, text); n != times {
			t.Errorf("%d times %q, want %d\n%s", n, text, times, out)
		}
	}
}
